//! Defects that an operator could run into, and a few seeds with an operator. `make sim OPERATOR=1` runs more.

use quorate_simulation::chance::Slow;
use quorate_simulation::driver::Report;
use quorate_simulation::partitioned::Partitioning;
use quorate_simulation::plan::{Data, Fault, Kind, OPERATED, Outage, Plan, Procedure, Servers, Starts, Who};
use quorate_simulation::{runner, store};

const STARTS: Starts = Starts { order: 0, apart_ms: 600, pause_ms: 0 };

/// A quiet cluster of `founders` with one of `kinds` every second.
fn plan(seed: u64, founders: usize, kinds: &[Kind]) -> Plan {
    let faults = kinds.iter().zip(1..).map(|(kind, second)| Fault { at: second * 1_000, kind: *kind }).collect();
    let calm = Plan::calm(seed);
    let hosts = vec![calm.hosts[0]; founders + 1];
    let duration_ms = kinds.len() as u64 * 1_000 + 100;
    Plan { founders, hosts, faults, duration_ms, clients: 3, think_ms: 200, heartbeat_ms: 100, tick_ms: 15, ..calm }
}

/// `plan` with the key-value store; in two partitions if it has `replicas`.
fn stored(plan: Plan, replicas: Option<usize>) -> Plan {
    let partitioning =
        replicas.map(|replicas| Partitioning { partitions: 2, replicas, replace_after_ms: 600_000, think_ms: 300 });
    Plan { store: Some(store::Shape { session_ms: 2_000, owners: 0, think_ms: 0, lost: 0 }), partitioning, ..plan }
}

fn relocate_all(data: Data, readdress: bool, starts: Starts) -> Kind {
    Kind::Operate(Procedure::Relocate { servers: Servers::All, data, readdress, starts })
}

fn hold(name: &str, plan: &Plan) -> Report {
    let report = runner::run_one(plan, &runner::base(), name).unwrap();
    assert_eq!(report.violation, None, "{plan}");
    assert!(plan.faults.iter().all(|fault| report.faults.contains_key(fault.kind.name())), "skipped a step: {plan}");
    report
}

#[test]
fn seeds_with_an_operator_hold() {
    for plan in OPERATED.take(8).map(Plan::new) {
        assert_eq!(runner::run_one(&plan, &runner::base(), "operated").unwrap().violation, None, "{plan}");
    }
}

#[test]
fn a_read_replica_returns_without_a_vote_before_and_after_its_ttl() {
    for outage in Outage::ALL {
        for ms in [300, 6_000] {
            hold("read-replicas", &plan(ms, 3, &[Kind::Operate(Procedure::ReadReplicas { outage, ms })]));
        }
    }
}

/// The server that started last made itself the only voter, while the others resumed with the old membership. If it
/// paused just then, both sides acknowledged writes.
#[test]
fn clean_copies_resume_with_all_voters_in_every_start_order() {
    for order in 0..12 {
        let starts = Starts { order, pause_ms: order / 6 * 3_000, ..STARTS };
        hold("orders", &plan(order, 3, &[relocate_all(Data::Clean, false, starts)]));
    }
}

/// Copies waited forever for a server that had been removed.
#[test]
fn copies_do_not_wait_for_a_former_member() {
    let retire = Kind::Operate(Procedure::Retire { who: Who::Exactly(3) });
    hold("former-member", &plan(1, 4, &[retire, relocate_all(Data::Clean, false, STARTS)]));
}

/// The same for the server that a partition had moved away from.
#[test]
fn copies_do_not_wait_for_a_former_replica() {
    for replicas in [1, 3] {
        let moves = (1..=4).map(|choice| Kind::Move { via: Who::Exactly(0), choice });
        let copies = [Servers::One(Who::Leader), Servers::All].map(|servers| {
            Kind::Operate(Procedure::Relocate { servers, data: Data::Clean, readdress: false, starts: STARTS })
        });
        let kinds: Vec<Kind> = moves.chain(copies).collect();
        let report = hold("former-replica", &stored(plan(1, 4, &kinds), Some(replicas)));
        assert!(report.log.contains("moved: done"));
    }
}

/// The servers kept calling the stored addresses, which only a quorum can change. Partitions that had only just started
/// looked up their members' cluster versions under those addresses, and so never took a write.
#[test]
fn a_whole_cluster_moves_to_new_addresses() {
    for data in [Data::Original, Data::Clean] {
        let plan = plan(1, 3, &[relocate_all(data, true, STARTS)]);
        hold("addresses", &plan);
        let mut plan = stored(plan, Some(3));
        for at in [1_000, 3_000] {
            plan.faults[0].at = at;
            hold("addresses", &plan);
        }
    }
}

/// Nobody can prove that such copies are current, so they wait and name the command.
#[test]
fn copies_of_killed_servers_resume_once_confirmed() {
    let report = hold("confirmed", &plan(1, 3, &[relocate_all(Data::Killed, false, STARTS)]));
    assert!(report.faults.contains_key("operator: confirm-copy"));
}

/// A restored cluster counted on from the backup's revision, and servers restored side by side all took writes.
#[test]
fn a_backup_that_is_restored_twice_repeats_no_revision() {
    let restore = |extra| Kind::Operate(Procedure::Restore { extra, starts: STARTS });
    for replicas in [None, Some(3)] {
        hold("restored", &stored(plan(1, 3, &[Kind::Operate(Procedure::Backup), restore(0), restore(2)]), replicas));
    }
}

/// The survivor counted on from its own last revision, which the lost majority had passed.
#[test]
fn a_recovered_cluster_repeats_no_revision() {
    for who in [Who::Leader, Who::Follower(0)] {
        hold("recovered", &stored(plan(1, 3, &[Kind::Operate(Procedure::Recover { who, starts: STARTS })]), None));
    }
}

/// After one disk error during its bootstrap, a node waited for a restart.
#[test]
fn a_bootstrap_is_retried_after_a_disk_error() {
    for host in [0, 3] {
        let full = Kind::Full { who: Who::Exactly(host), strict: true, ms: 1_500 };
        let faults = [Kind::Grow { host }, full].map(|kind| Fault { at: 20, kind }).into();
        let report = hold("bootstrap", &Plan { faults, duration_ms: 2_000, ..plan(1, 3, &[]) });
        assert!(report.harm.no_space > 0);
    }
}

/// A learner was wiped while it caught up. The leader waited 20 s for it, and made no other change of members.
#[test]
fn a_wiped_learner_does_not_block_its_successor() {
    let who = Who::Exactly(3);
    let mut plan = plan(1, 3, &[Kind::Grow { host: 3 }, Kind::Wipe { who, down_ms: 20 }]);
    let slow = Slow { hung: true, ..Slow::default() };
    plan.faults.insert(1, Fault { at: 1_000, kind: Kind::SlowDisk { who, slow, ms: 1_000 } });
    let report = hold("learner", &plan);
    assert!(report.virtual_ms < 10_000, "it joined after {} simulated ms", report.virtual_ms);
}

/// A server was lost just after a partition's first election. The partition waited forever to learn that server's
/// cluster version, so it took no write and could not replace it.
#[test]
fn a_new_partition_outlives_one_of_its_first_servers() {
    for seed in 1..=4 {
        let replace = Kind::Operate(Procedure::Replace { who: Who::Any(seed), dead: true });
        hold("first-servers", &stored(plan(seed, 3, &[replace]), Some(3)));
    }
}

/// The cluster was stopped when a partition had just got a learner. Its log was still empty, which counted as an
/// unclean copy, so all replicas waited for a confirmation.
#[test]
fn clean_copies_resume_in_the_middle_of_a_move() {
    for step in 0..6 {
        let kinds = [Kind::Grow { host: 3 }, relocate_all(Data::Clean, false, STARTS)];
        let mut plan = stored(plan(step, 3, &kinds), Some(3));
        (plan.faults[0].at, plan.faults[1].at) = (2_500, 2_900 + 120 * step);
        hold("moving", &plan);
    }
}
