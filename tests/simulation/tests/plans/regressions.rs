//! Defects that the simulation has found. Each test has the plan that led to the defect, and runs it with a few seeds, because
//! every change of the engine shifts the exact times.

use quorate_simulation::plan::{Fault, HostShape, Kind, Plan, Shape, Who};
use quorate_simulation::runner;

/// Seeds that each plan is run with.
const SEEDS: u64 = 12;

fn hold(name: &str, shape: impl Fn(&mut Plan)) {
    for seed in 1..=SEEDS {
        let mut plan = Plan::calm(seed);
        shape(&mut plan);
        plan.faults.sort_by_key(|fault| fault.at);
        let report = runner::run_one(&plan, &runner::base(), name).unwrap();
        assert_eq!(report.violation, None, "seed {seed} of {plan}");
        assert!(report.counts.acknowledged > 0, "seed {seed}: nothing was acknowledged");
    }
}

fn fault(at: u64, kind: Kind) -> Fault {
    Fault { at, kind }
}

/// Members were removed and added again while they had commands in flight. A command submitted by a removed node was answered
/// with "no longer a member of the cluster; the command has no effect". But another copy of it, sent through another leader, was
/// committed after the node had been added again, and took effect. `SessionTable::refuse` records the refusal, so that no later
/// copy takes effect.
#[test]
fn a_command_that_was_refused_for_want_of_membership_never_takes_effect() {
    hold("refused", |plan| {
        (plan.clients, plan.think_ms) = (10, 0);
        for round in 0..6 {
            let at = 700 + round * 800;
            plan.faults.push(fault(at, Kind::Remove { who: Who::Leader, ms: 120 }));
            plan.faults.push(fault(at + 60, Kind::Part { shape: Shape::Alone(Who::Leader), ms: 200 }));
        }
    });
}

/// The power failed after a new log file had got its name, but before its header was on the disk. The node started, raft-engine
/// continued in this file with its older format, and the next start refused the file as damaged at offset 0. Such a file is
/// removed when the log is opened (`scan::remove_empty`).
#[test]
fn a_log_file_without_its_header_costs_nothing() {
    hold("headless", |plan| {
        (plan.padding, plan.duration_ms) = (4_000, 9_000);
        for round in 0..8 {
            let changes = 5 + 6 * round;
            plan.faults.push(fault(600 + round * 900, Kind::CutInside { who: Who::Any(round), changes, down_ms: 50 }));
            plan.faults
                .push(fault(1_100 + round * 900, Kind::Crash { who: Who::Any(round), power: false, down_ms: 20 }));
        }
    });
}

/// After a failed sync the log was opened again in place. It read entries that were only in the page cache, and that the kernel
/// no longer intended to write. They counted as durable, a power cut lost them, and the node refused its log as damaged.
/// Therefore the contents of the newest files are written again when the log is opened (`scan::write_again`).
#[test]
fn what_a_failed_sync_left_in_memory_is_written_again() {
    hold("forgotten", |plan| {
        for round in 0..5 {
            let (who, at) = (Who::Any(round), 800 + round * 1_000);
            plan.faults.push(fault(at, Kind::SyncErrors { who, count: 1 + round as u32 % 2, cut_after_ms: None }));
            plan.faults.push(fault(at + 700, Kind::Crash { who, power: true, down_ms: 30 }));
            let all = Kind::CrashMany { all: true, power: true, down_ms: 30 };
            plan.faults.push(fault(at + 850, all));
        }
        plan.duration_ms = 7_000;
    });
}

/// With openraft's default leader ids, which are ordered by term and node, a node could lead in a term that already had another
/// leader. Quorate uses the leader ids of standard Raft, with one vote and so one leader in each term.
#[test]
fn a_term_has_one_leader() {
    hold("terms", |plan| {
        plan.founders = 5;
        plan.hosts = (0..5).map(|host| HostShape { start_ms: 10 * host, ..plan.hosts[0] }).collect();
        (plan.election_ms, plan.heartbeat_ms, plan.weather.jitter_ms) = (60, 20, 30);
        for round in 0..12 {
            plan.faults
                .push(fault(600 + round * 400, Kind::Part { shape: Shape::Loose(plan.seed * 100 + round), ms: 250 }));
        }
    });
}

/// The leader was asked to transfer the leadership to an unreachable member, another one was elected, and later the first
/// leader led again. It still waited for the old transfer, which blocked all membership changes, so a wiped node could never
/// join again. A transfer ends as soon as any node leads in a later term (`membership::transfer`). Seed 1043.
#[test]
fn a_handover_to_a_member_out_of_reach_ends() {
    hold("handover", |plan| {
        plan.founders = 5;
        plan.hosts = (0..5).map(|host| HostShape { start_ms: 50 * host, ..plan.hosts[0] }).collect();
        let heir = Who::Any(1);
        plan.faults.push(fault(1_000, Kind::Part { shape: Shape::Alone(heir), ms: 2_500 }));
        plan.faults.push(fault(1_010, Kind::Transfer { to: heir }));
        plan.faults.push(fault(2_600, Kind::Wipe { who: Who::Leader, down_ms: 20 }));
        plan.duration_ms = 3_200;
    });
}

/// One of four founders had lost its disk, so the other three all had to vote. A message took up to 33 ms each way, and the
/// election timeout was 60 ms. openraft waits for votes for the shortest time between two elections, 36 ms. Only 30 of 1,501
/// rounds of pre-votes led to an election, and none was won in 30 s. Therefore votes have a whole election timeout, and a node
/// that lost a round leaves the others more time (`node::leadership::elections`). Such a network is slower than supported (the election
/// timeout must be twice the round trip), and the status says so. Seeds 2792 and 5115. The leader seldom has a lease
/// there, so one attempt a second did not finish the replacement of a server (`membership::continue_change`).
#[test]
fn a_leader_is_found_where_a_vote_takes_almost_an_election_timeout() {
    hold("slow-votes", |plan| {
        plan.founders = 4;
        plan.hosts = (0..4).map(|host| HostShape { start_ms: 50 * host, ..plan.hosts[0] }).collect();
        (plan.election_ms, plan.heartbeat_ms, plan.keep_entries) = (60, 20, 1_000);
        (plan.weather.delay_ms, plan.weather.jitter_ms) = (3, 30);
        plan.duration_ms = 2_500;
        plan.faults.push(fault(1_500, Kind::CrashMany { all: true, power: false, down_ms: 10 }));
        plan.faults.push(fault(1_700, Kind::Wipe { who: Who::Exactly(0), down_ms: 20 }));
    });
}

/// Kills a leader with default timing. Another node must lead within two election timeouts plus the time for the votes.
/// Sometimes both remaining nodes become candidates within a few milliseconds. Then neither is elected, and the next round
/// follows one to two election timeouts later.
#[test]
fn a_leader_that_is_killed_is_replaced_within_two_election_timeouts() {
    let mut took = Vec::new();
    for seed in 1..=SEEDS {
        let mut plan = Plan::calm(seed);
        (plan.election_ms, plan.heartbeat_ms) = (500, 100);
        plan.faults.push(fault(3_000, Kind::Crash { who: Who::Leader, power: false, down_ms: 2_500 }));
        let report = runner::run_one(&plan, &runner::base(), "killed").unwrap();
        assert_eq!(report.violation, None, "seed {seed} of {plan}");
        let mut lines = report.log.lines().skip_while(|line| !line.contains("fault Crash"));
        let at = |line: &str| line.trim_start().split(' ').next().unwrap().parse::<u64>().unwrap();
        let killed = at(lines.next().unwrap());
        let elected = at(lines.find(|line| line.contains(" is leader in term")).unwrap());
        took.push(elected - killed);
    }
    took.sort_unstable();
    println!("{took:?} ms");
    let split = took.iter().filter(|took| **took >= 1_000).count();
    assert!(took[took.len() / 2] < 900 && split <= 2 && took[took.len() - 1] < 2_000, "{took:?} ms");
}

/// The leader's machine was suspended, and another leader was elected. Then the first one continued: its clock had stopped, and
/// it answered reads with a lease that had long expired.
#[test]
fn a_lease_runs_out_while_the_machine_is_suspended() {
    hold("suspended", |plan| {
        (plan.clients, plan.think_ms) = (12, 0);
        for round in 0..6 {
            plan.faults.push(fault(800 + round * 900, Kind::Suspend { who: Who::Leader, ms: 800 }));
        }
    });
}

/// The leader's messages were lost, and another leader was elected. Old answers of the followers reached the first leader late,
/// after reads had begun. openraft took them for answers to its latest requests, which had never arrived, and so confirmed the
/// leader for these reads.
#[test]
fn an_answer_that_comes_late_confirms_no_read_that_came_after_it_was_given() {
    hold("belated", |plan| {
        (plan.clients, plan.think_ms, plan.leased) = (20, 0, 0);
        for round in 0..2 {
            plan.faults.push(fault(800 + round * 1_500, Kind::Belated { by_ms: 1_200, ms: 1_200 }));
        }
        plan.duration_ms = 4_000;
    });
}

/// A server whose disk was wiped came back under a new id, and the leader failed before it had replaced the old one. The newcomer was a
/// learner by then and no longer asked. Nobody took the old id out, which never answered, so the cluster never raised its level.
#[test]
fn a_replacement_that_its_leader_did_not_finish_is_finished_by_the_next_one() {
    hold("replacement", |plan| {
        (plan.founders, plan.duration_ms) = (5, 4_000);
        plan.hosts.resize(5, plan.hosts[0]);
        let at = 1_000;
        plan.faults.push(fault(at, Kind::Wipe { who: Who::Follower(plan.seed), down_ms: 20 }));
        let crash = Kind::Crash { who: Who::Leader, power: true, down_ms: 300 };
        plan.faults.push(fault(at + 300 + plan.seed * 60, crash));
    });
}

/// A leader failed after it had sent a newcomer the entry that adds it, and before that entry was committed. The next leader
/// removed the entry, and the newcomer, which had stopped asking, reported for ever that it had been removed from the cluster.
#[test]
fn a_newcomer_whose_admission_is_lost_asks_again() {
    hold("admission", |plan| {
        (plan.founders, plan.duration_ms) = (3, 9_000);
        plan.hosts.resize(7, plan.hosts[0]);
        for newcomer in 3..7 {
            let at = 1_000 + (newcomer as u64 - 3) * 2_000;
            plan.faults.push(fault(at - 400, Kind::Transfer { to: Who::Exactly(0) }));
            plan.faults.push(fault(at, Kind::Grow { host: newcomer }));
            // The leader reaches the newcomer only.
            let (cut, sides) = (at + plan.seed * 4 + newcomer as u64 - 3, 1 | 1 << newcomer);
            plan.faults.push(fault(cut, Kind::Part { shape: Shape::Halves(sides), ms: 900 }));
        }
    });
}

/// A request to add a member waited behind the leader's own removal, and was carried out before that leader had stepped
/// down. openraft asserts that this never happens.
#[test]
fn a_leader_that_has_removed_itself_changes_no_membership() {
    hold("removed", |plan| {
        plan.faults.push(fault(800, Kind::Remove { who: Who::Leader, ms: plan.seed * 2 }));
        plan.duration_ms = 1_500;
    });
}

/// A new cluster needs an answer from every founder, so it must still form if they fail at any step of that.
#[test]
fn founders_that_crash_or_are_wiped_while_the_cluster_forms_only_delay_it() {
    hold("forming", |plan| {
        // The last founder starts at 100 ms.
        let at = 100 + plan.seed * 4;
        plan.faults.push(fault(at, Kind::Crash { who: Who::Any(plan.seed), power: true, down_ms: 1_300 }));
        plan.faults.push(fault(at + plan.seed % 2 * 1_050, Kind::Wipe { who: Who::Any(plan.seed / 2), down_ms: 20 }));
        (plan.clients, plan.duration_ms) = (2, 2_000);
    });
}
