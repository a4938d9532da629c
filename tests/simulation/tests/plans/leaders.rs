//! Leaders with broken or thin links, on both transports, and troubles that must cause no election.

use quorate_simulation::driver::Report;
use quorate_simulation::liveness::{Flood, LastingFault, Liveness};
use quorate_simulation::network::Bandwidth;
use quorate_simulation::plan::Plan;
use quorate_simulation::process::Hosting;
use quorate_simulation::runner;

fn hold(plan: &Plan) -> Report {
    let report = runner::run_one(plan, &runner::base(), &format!("leaders-{}", plan.seed)).unwrap();
    assert_eq!(report.violation, None, "{plan}");
    report
}

fn on_leader(seed: u64, servers: usize, fault: LastingFault, datagrams: bool) -> Report {
    let liveness = Liveness { faults: vec![fault], hits_leader: true, ..Liveness::default() };
    hold(&Plan { datagrams, ..Plan::lasting(seed, servers, liveness) })
}

/// The member on the other side was never served.
#[test]
fn a_leader_with_one_broken_link_stays_and_serves_everyone() {
    for (seed, fault, datagrams) in [(1, LastingFault::Bridged, true), (2, LastingFault::OneWay, false)] {
        assert_eq!(on_leader(seed, 3, fault, datagrams).elections, 1);
    }
}

#[test]
fn a_leader_steps_down_on_the_host_transport() {
    for (seed, servers, fault) in [(3, 4, LastingFault::ReachesOne), (4, 3, LastingFault::StalledDisk)] {
        assert_eq!(on_leader(seed, servers, fault, true).elections, 2);
    }
}

/// The appends that were queued on its links kept the followers from voting, long after the leader had fallen silent.
#[test]
fn followers_depose_a_leader_whose_links_are_congested() {
    let faults = vec![LastingFault::SlowLinks];
    let flood = Some(Flood::Download);
    let liveness = Liveness { faults, hits_leader: true, flood, ..Liveness::default() };
    assert_eq!(hold(&Plan::lasting(73, 3, liveness).with_clients()).elections, 2);
}

#[test]
fn thin_links_everywhere_cause_no_election() {
    for (seed, datagrams) in [(5, false), (6, true)] {
        let bandwidth = Some(Bandwidth { bytes_per_second: 60_000, queue_bytes: 4_000 });
        let plan = Plan { datagrams, bandwidth, padding: 20_000, duration_ms: 12_000, ..Plan::calm(seed) };
        let report = hold(&Plan { heartbeat_ms: 100, election_ms: 500, tick_ms: 20, patience_ms: 10_000, ..plan });
        assert!(report.elections == 1 && report.counts.acknowledged > 0, "{report:?}");
    }
}

#[test]
fn pauses_of_the_hosts_cause_no_election() {
    let window = 4;
    let most = 20;
    let snapshot_ms = 20;
    let timeout_ms = 10_000;
    let hosting =
        Hosting { window, most, pauses: 10, pause_ms: 6_000, snapshot_ms, refused: 0, forgotten: 0, timeout_ms };
    let report = hold(&Plan { hosting: Some(hosting), think_ms: 200, duration_ms: 12_000, ..Plan::calm(7) });
    assert!(report.elections == 1 && report.counts.acknowledged > 0, "{report:?}");
}

fn stays_stable(seed: u64, fault: LastingFault) {
    let liveness = Liveness { faults: vec![fault], hits_leader: true, stability: true, ..Liveness::default() };
    let report = hold(&Plan::lasting(seed, 3, liveness).with_partitions().with_clients());
    assert!(report.faults.contains_key("stability checked"), "{report:?}");
}

/// The partition was transferred back whenever the slow server's cool-down had ended.
#[test]
fn a_slow_disk_causes_no_election_storm_in_its_partition() {
    stays_stable(8, LastingFault::SlowDisk);
}

#[test]
fn leaders_and_clients_stay_away_from_a_server_with_slow_links() {
    stays_stable(9, LastingFault::SlowLinks);
}

/// The leader was left as the only voter in the middle of a transfer, and refused everything until a restart.
#[test]
fn a_leader_whose_successor_is_removed_leads_again() {
    let reports = Vec::from_iter((1..=4).map(|seed| hold(&Plan::removed_successor(seed))));
    let has_met_the_race = |report: &Report| report.faults.contains_key("failed transfer ended");
    assert!(reports.iter().any(has_met_the_race), "no seed has met the race");
}
