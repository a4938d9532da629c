//! A few seeds in which the cluster runs out of space. `make sim SPACE=1` runs more.

use quorate_simulation::driver::Report;
use quorate_simulation::liveness::Scarce;
use quorate_simulation::plan::{Plan, SPACE};
use quorate_simulation::runner;

fn run(plan: &Plan) -> Report {
    let report = runner::run_one(plan, &runner::base(), &format!("space-{}", plan.seed)).unwrap();
    assert_eq!(report.violation, None, "{plan}");
    report
}

/// Runs the first seed with faults and remote clients in which what `is_scarce` runs out.
fn hold(is_scarce: impl Fn(Scarce) -> bool, partitioned: bool) -> Report {
    let fits = |plan: &Plan| {
        let filling = plan.filling().unwrap();
        let is_busy = !plan.faults.is_empty() && plan.fleet.is_some();
        is_busy && is_scarce(filling.scarce) && plan.partitioning.is_some() == partitioned
    };
    let report = run(&SPACE.map(Plan::new).find(fits).unwrap());
    assert!(report.probes.contains_key("member") && report.probes.contains_key("client"), "the probes did not run");
    report
}

fn refuses_and_resumes(scarce: Scarce, partitioned: bool) {
    let probes = hold(|drawn| drawn == scarce, partitioned).probes;
    assert!(["refused write", "dead letter", "backup"].iter().all(|case| probes[case] > 0), "{probes:?}");
}

#[test]
fn a_cluster_fills_all_disks_and_gets_out_again() {
    refuses_and_resumes(Scarce::Disks, false);
}

#[test]
fn a_partitioned_cluster_fills_all_disks_and_gets_out_again() {
    refuses_and_resumes(Scarce::Disks, true);
}

#[test]
fn a_cluster_reaches_its_quota_and_gets_out_again() {
    refuses_and_resumes(Scarce::Quota, false);
}

#[test]
fn a_partitioned_cluster_reaches_its_quota_splits_and_gets_out_again() {
    refuses_and_resumes(Scarce::Quota, true);
}

#[test]
fn one_small_disk_does_not_stop_the_majority() {
    assert!(hold(|scarce| matches!(scarce, Scarce::OneDisk(_)), false).harm.no_space > 0);
}

/// In this seed, the slowest of three equal disks runs over.
#[test]
fn the_majority_gets_out_although_a_follower_has_no_room_for_a_snapshot() {
    assert!(run(&Plan::new(300_000_037)).probes["refused write"] > 0);
}

/// Each server takes a turn, which covers the leader and the holder of the lock.
#[test]
fn the_majority_gets_out_although_a_disk_runs_over_late() {
    let fits = |plan: &Plan| {
        let is_plain = plan.faults.is_empty() && plan.fleet.is_none() && plan.partitioning.is_none();
        is_plain && plan.hosts.len() == 3 && plan.filling().unwrap().scarce == Scarce::Disks
    };
    let mut plan = SPACE.map(Plan::new).find(fits).unwrap();
    for host in 0..3 {
        plan.liveness.as_mut().unwrap().filling.as_mut().unwrap().filled_late = Some(host);
        assert_eq!(run(&plan).faults.get("disk ran over"), Some(&1), "host {host}");
    }
}
