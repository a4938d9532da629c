//! A fixed plan for each mishap of a rolling upgrade, and a few seeds. `make sim UPGRADES=1` runs more.

use quorate_simulation::plan::{Fault, Kind, Plan, Procedure, Starts, UPGRADED, Who};
use quorate_simulation::process::Hosting;
use quorate_simulation::runner;
use quorate_simulation::upgrades::{Build, Flaw, Upgrades};

const HOSTING: Hosting = Hosting {
    window: 16,
    most: 20,
    pauses: 0,
    pause_ms: 0,
    snapshot_ms: 20,
    refused: 0,
    forgotten: 0,
    timeout_ms: 1_000,
};
const STARTS: Starts = Starts { order: 0, apart_ms: 100, pause_ms: 0 };
/// The time between two steps of a plan, in ms. It is enough for a raise, and for the operator to correct a server.
const STEP_MS: u64 = 3_000;

/// Three servers that start at version `first`, take `steps`, and are upgraded to version 2 in the end. Their log is
/// never purged.
fn plan(first: u32, steps: &[&[Kind]]) -> Plan {
    let times = (1..).map(|step| step * STEP_MS);
    let faults = times.zip(steps).flat_map(|(at, kinds)| kinds.iter().map(move |kind| Fault { at, kind: *kind }));
    Plan {
        upgrades: Some(Upgrades { first: vec![first; 3], newest: 2, notice_ms: 1_000 }),
        faults: faults.collect(),
        duration_ms: (steps.len() as u64 + 1) * STEP_MS,
        keep_entries: 1_000_000,
        think_ms: 200,
        tick_ms: 15,
        ..Plan::calm(1)
    }
}

fn deploy(host: usize, build: Build) -> Kind {
    Kind::Deploy { host, build, kill: host == 1, down_ms: 100 }
}

fn deploy_all(version: u32, flaw: Option<Flaw>) -> [Kind; 3] {
    [0, 1, 2].map(|host| deploy(host, Build { version, flaw }))
}

fn hold(name: &str, plan: &Plan, cases: &[&str]) {
    let report = runner::run_one(plan, &runner::base(), name).unwrap();
    assert_eq!(report.violation, None, "{plan}");
    for case in cases {
        assert!(report.upgrade_cases.contains_key(case), "{case} is not among {:?}: {plan}", report.upgrade_cases);
    }
}

/// Runs `plan` with the state machine inside the engine, and then in host processes.
fn hold_both(name: &str, plan: Plan, cases: &[&str]) {
    hold(name, &plan, cases);
    hold(name, &Plan { hosting: Some(HOSTING), ..plan }, cases);
}

#[test]
fn seeds_with_upgrades_hold() {
    UPGRADED.take(4).for_each(|seed| hold("upgraded", &Plan::new(seed), &[]));
}

#[test]
fn a_new_leader_that_is_still_migrating_does_not_admit_old_code() {
    hold("migrating-leader", &Plan::new(200_000_450), &[]);
}

#[test]
fn founders_may_be_upgraded_before_any_has_a_snapshot() {
    for seed in [200_000_040, 200_000_052, 200_000_224] {
        hold("started-again", &Plan::new(seed), &[]);
    }
}

#[test]
fn a_new_cluster_survives_the_loss_of_the_only_founder_with_the_first_version() {
    for seed in [200_000_292, 200_000_426, 200_000_772, 200_000_984] {
        hold("only-holder", &Plan::new(seed), &[]);
    }
}

#[test]
fn a_server_that_was_no_member_during_the_dry_run_takes_a_snapshot_at_the_raise() {
    hold("missed-dry-run", &Plan::new(200_000_256), &["raised from no version"]);
}

#[test]
fn a_founder_with_newer_code_waits_for_a_member_whose_snapshot_has_failed() {
    hold("failed-snapshot", &Plan::new(200_000_024), &[]);
}

#[test]
fn a_server_is_rolled_back_before_the_raise_and_the_next_upgrade_skips_a_version() {
    let plan = plan(0, &[&[deploy(0, Build::sound(1))], &[deploy(0, Build::sound(0))]]);
    hold_both("early-rollback", plan, &["rolled back before the raise", "raised by several steps"]);
}

#[test]
fn a_server_that_is_rolled_back_after_the_raise_stops_but_still_votes() {
    let rollback = Kind::Operate(Procedure::RollBack { who: Who::Leader, kill: false });
    let plan = plan(1, &[&deploy_all(2, None), &[rollback]]);
    // It has a snapshot of the migrated state, although no other was due.
    hold_both("late-rollback", Plan { snapshot_commands: 1_000_000, ..plan }, &["stopped before a snapshot"]);
}

#[test]
fn corrected_code_finishes_a_migration_that_failed() {
    hold_both("dry-run", plan(1, &[&deploy_all(2, Some(Flaw::Migration))]), &["dry run failed"]);
    hold_both("migration", plan(1, &[&deploy_all(2, Some(Flaw::MigrationAtEntry))]), &["stopped at a migration"]);
}

#[test]
fn founders_with_different_initial_states_wait_until_they_agree() {
    let kind = deploy(1, Build { version: 1, flaw: Some(Flaw::OtherInitialState) });
    let plan = Plan { faults: vec![Fault { at: 0, kind }], ..plan(1, &[&[]]) };
    hold_both("founders", plan, &["empty cluster got its version"]);
}

#[test]
fn code_without_the_migration_holds_the_version_back() {
    let [a, b, _] = deploy_all(2, None);
    let c = deploy(2, Build { version: 2, flaw: Some(Flaw::NoMigration) });
    hold_both("no-migration", plan(1, &[&[a, b, c], &[]]), &["raised by one step"]);
}

#[test]
fn a_host_that_lacks_a_class_takes_its_server_out_of_service() {
    let plan = plan(1, &[&[deploy(0, Build { version: 1, flaw: Some(Flaw::MissingClass) })]]);
    hold("missing-class", &Plan { hosting: Some(HOSTING), ..plan }, &["stopped by its host"]);
}

#[test]
fn a_wiped_server_joins_only_with_new_code_and_starts_from_a_snapshot() {
    let wipe = [deploy(2, Build::sound(1)), Kind::Wipe { who: Who::Exactly(2), down_ms: 100 }];
    let cases = ["newcomer with old code", "newcomer to a cluster with snapshots", "version taken from a snapshot"];
    hold_both("newcomer", plan(1, &[&deploy_all(2, None), &wipe]), &cases);
}

#[test]
fn a_restored_cluster_migrates_again_and_a_recovered_one_finishes_its_upgrade() {
    let restore = Kind::Operate(Procedure::Restore { extra: 0, starts: STARTS });
    let steps: [&[Kind]; 3] = [&[Kind::Operate(Procedure::Backup)], &deploy_all(2, None), &[restore]];
    hold_both("restore", plan(1, &steps), &["raised by one step"]);
    let recover = Kind::Operate(Procedure::Recover { who: Who::Exactly(0), starts: STARTS });
    // The survivor may raise the version alone, before the others have joined.
    hold_both("recover", plan(0, &[&[deploy(0, Build::sound(1))], &[recover]]), &[]);
}

#[test]
fn a_divergence_takes_a_server_out_of_service_only_with_a_version() {
    let diverge = [Kind::Operate(Procedure::Diverge { who: Who::Leader, ms: 500 })];
    hold_both("divergence", plan(0, &[&diverge]), &["divergence only reported"]);
    hold_both("divergence", plan(1, &[&diverge]), &["divergence confirmed"]);
}
