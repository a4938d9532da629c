//! Each permanent fault, and a few liveness seeds. `make sim LIVENESS=1` runs more.

use quorate_simulation::driver::Report;
use quorate_simulation::liveness::{LastingFault, Liveness};
use quorate_simulation::plan::{LIVENESS, Plan};
use quorate_simulation::runner;

fn hold(plan: &Plan) -> Report {
    let report = runner::run_one(plan, &runner::base(), &format!("liveness-{}", plan.seed)).unwrap();
    assert_eq!(report.violation, None, "{plan}");
    assert!(report.outage.is_some(), "the probes did not run");
    report
}

fn on_leader(fault: LastingFault, servers: usize) -> Report {
    let seed = fault as u64;
    let plan = Plan::lasting(seed, servers, Liveness { faults: vec![fault], hits_leader: true });
    hold(&Plan { datagrams: seed.is_multiple_of(2), ..plan })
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

// On the leader, these two faults leave a healthy server unserved; see "Known failures" in the README.
#[test]
fn a_follower_that_is_cut_off_from_one_server_disturbs_nobody() {
    for fault in [LastingFault::Bridged, LastingFault::OneWay] {
        hold(&Plan::lasting(100, 3, Liveness { faults: vec![fault], hits_leader: false }));
    }
}

#[test]
fn liveness_seeds_hold() {
    for number in [4, 10, 38] {
        hold(&Plan::new(LIVENESS.start - 1 + number));
    }
}
