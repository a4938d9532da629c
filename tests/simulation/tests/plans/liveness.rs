//! Each permanent fault, flood and kind of cluster, and a few liveness seeds. `make sim LIVENESS=1` runs more.

use quorate_simulation::driver::Report;
use quorate_simulation::liveness::{Flood, LastingFault, Liveness};
use quorate_simulation::plan::{LIVENESS, Plan};
use quorate_simulation::runner;

fn hold(plan: &Plan) -> Report {
    let report = runner::run_one(plan, &runner::base(), &format!("liveness-{}", plan.seed)).unwrap();
    assert_eq!(report.violation, None, "{plan}");
    assert!(report.outage.is_some(), "the probes did not run");
    report
}

fn lasting(faults: &[LastingFault], hits_leader: bool) -> Liveness {
    Liveness { faults: faults.into(), hits_leader, ..Liveness::default() }
}

fn on_leader(fault: LastingFault, servers: usize) -> Report {
    let seed = fault as u64;
    hold(&Plan { datagrams: seed.is_multiple_of(2), ..Plan::lasting(seed, servers, lasting(&[fault], true)) })
}

macro_rules! leader_is_replaced {
    ($($name:ident: $fault:ident of $servers:literal,)*) => {$(
        #[test]
        fn $name() {
            assert!(on_leader(LastingFault::$fault, $servers).elections >= 2, "the leader stayed");
        }
    )*};
}

leader_is_replaced! {
    a_crashed_leader_is_replaced: Crashed of 3,
    a_paused_leader_is_replaced: Paused of 3,
    an_isolated_leader_is_replaced: Isolated of 3,
    a_deaf_leader_is_replaced: Deaf of 3,
    a_mute_leader_is_replaced: Mute of 3,
    a_leader_that_reaches_one_follower_is_replaced: ReachesOne of 4,
    a_leader_with_a_stalled_disk_is_replaced: StalledDisk of 3,
    a_leader_with_a_full_disk_is_replaced: FullDisk of 3,
    a_leader_with_a_stuck_state_machine_is_replaced: StuckMachine of 3,
    a_leader_with_a_failing_state_machine_is_replaced: FailingMachine of 3,
}

#[test]
fn the_majority_is_served_when_the_leader_has_a_stalled_log() {
    on_leader(LastingFault::StalledLog, 3);
}

#[test]
fn the_majority_is_served_when_the_leader_has_a_slow_disk() {
    on_leader(LastingFault::SlowDisk, 3);
}

#[test]
fn the_majority_is_served_when_the_leader_has_slow_links() {
    on_leader(LastingFault::SlowLinks, 3);
}

#[test]
fn a_follower_that_is_cut_off_from_one_server_disturbs_nobody() {
    for fault in [LastingFault::Bridged, LastingFault::OneWay] {
        hold(&Plan::lasting(100, 3, lasting(&[fault], false)));
    }
}

#[test]
fn clients_leave_gateways_that_cannot_serve_them() {
    let faults = [LastingFault::Isolated, LastingFault::StuckMachine];
    let report = hold(&Plan::lasting(101, 5, lasting(&faults, false)).with_clients());
    assert!(report.faults.contains_key("lasting: at a client's gateway") && report.probes.contains_key("client"));
}

fn flood(seed: u64, flood: Flood) {
    let plan = Plan::lasting(seed, 3, Liveness { flood: Some(flood), ..Liveness::default() });
    assert!(hold(&if flood == Flood::Backlog { plan } else { plan.with_clients() }).probes.contains_key("flood"));
}

#[test]
fn a_client_keeps_its_lock_while_it_uploads_over_a_thin_link() {
    flood(102, Flood::Upload);
}

#[test]
fn a_client_keeps_its_lock_while_it_watches_a_busy_prefix_over_a_thin_link() {
    flood(103, Flood::Download);
}

#[test]
fn a_greedy_client_disturbs_nobody() {
    flood(104, Flood::Greedy);
}

#[test]
fn timers_are_punctual_beside_a_backlog() {
    flood(105, Flood::Backlog);
}

#[test]
fn a_dead_partition_disturbs_no_other() {
    let liveness = Liveness { partition: Some(1), ..lasting(&[LastingFault::Crashed, LastingFault::Paused], true) };
    let report = hold(&Plan::lasting(106, 5, liveness).with_partitions().with_clients());
    assert!(report.faults.contains_key("lasting: in a partition's majority"));
    assert!(report.probes.contains_key("member, partition") && report.probes.contains_key("client, partition"));
}

// The engine gives a hosted machine a minute, because it may be a JVM that is merely paused.
#[test]
fn a_leader_whose_hosted_machine_is_stuck_keeps_serving_the_others() {
    let report = hold(&Plan::lasting(107, 3, lasting(&[LastingFault::StuckMachine], true)).with_host().with_clients());
    assert_eq!(report.elections, 1);
}

#[test]
fn a_named_group_outlives_a_stalled_disk() {
    let report = hold(&Plan { groups: 1, ..Plan::lasting(108, 3, lasting(&[LastingFault::StalledDisk], true)) });
    assert!(report.probes.contains_key("member, named group"));
}

// The leader commits quickly through one follower, while the other fills its link with forwarded writes.
#[test]
fn a_leader_makes_way_when_one_follower_finds_its_link_congested() {
    assert!(hold(&Plan::new(LIVENESS.start - 1 + 148)).elections >= 2, "the leader stayed");
}

// Each round of the connection waits for the lease on the tokens, and ends with something to send.
#[test]
fn a_client_leaves_a_gateway_that_stays_behind_but_never_falls_silent() {
    hold(&Plan::new(LIVENESS.start - 1 + 741));
}

// Two of the partition's three replicas are faulty, so it answers each gateway only now and then.
#[test]
fn a_client_keeps_its_gateway_while_a_partition_keeps_losing_its_quorum() {
    hold(&Plan::new(LIVENESS.start - 1 + 669));
}

#[test]
fn a_leader_with_slow_links_is_not_succeeded_by_another() {
    hold(&Plan::new(LIVENESS.start - 1 + 73));
}

#[test]
fn liveness_seeds_hold() {
    for number in [4, 24] {
        hold(&Plan::new(LIVENESS.start - 1 + number));
    }
}
