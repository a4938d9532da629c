//! The effective version rises only when every member is ready, and older code stops before it.

use std::time::Duration;

use quorate_engine::session::Consistency::{Linearizable, Local};
use quorate_engine::session::Op;
use quorate_engine::snapshot::SnapshotDir;
use quorate_engine::{Code, archive, recovery};
use tokio::time::Instant;

use super::counter::{Migration, Release, blockers, effective, run, version};
use crate::support::fleet::{await_node, members, pass};
use crate::support::inline::TIMEOUT;

#[test]
fn the_version_rises_after_the_last_server_is_upgraded_and_any_can_be_rolled_back_until_then() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        assert_eq!(fleet.add("a").await, 1);
        fleet.deploy("ab", version(3)).await;
        pass(5).await;
        assert_eq!(blockers(fleet.node("b")), ["c: Its code has machine version 1. Upgrade it."]);
        assert_eq!(fleet.add("b").await, 2);
        fleet.deploy("a", version(1)).await;
        fleet.deploy("c", version(3)).await;
        pass(5).await;
        assert_eq!((fleet.add("a").await, effective(fleet.node("a"))), (3, 1));

        fleet.deploy("a", version(3)).await;
        fleet.await_version(3).await;
        assert_eq!(fleet.add("c").await, 301, "one migration of two steps");
        assert!(blockers(fleet.node("b")).is_empty());
        // From the log, and then from a snapshot.
        for count in [302, 303] {
            fleet.deploy("b", version(3)).await;
            assert_eq!(fleet.add("b").await, count);
            fleet.node("b").snapshot(TIMEOUT).await.unwrap();
        }
        pass(15).await;
        assert!(
            fleet.nodes.values().all(|node| node.report().last_problems.iter().all(|(it, _)| !it.contains("differ")))
        );
    });
}

#[test]
fn code_without_a_machine_version_keeps_the_version_at_zero_and_holds_up_no_command() {
    run(async |fleet| {
        fleet.deploy("abc", version(0)).await;
        assert_eq!(fleet.add("a").await, 1);
        fleet.deploy("ab", version(1)).await;
        pass(5).await;
        assert_eq!(fleet.add("a").await, 2);
        assert_eq!(blockers(fleet.node("a")), ["c: Its code has machine version 0. Upgrade it."]);
        fleet.deploy("c", version(1)).await;
        fleet.await_version(1).await;
        assert_eq!(fleet.add("a").await, 21, "it has data, so it migrates");
        assert!(fleet.nodes.values().all(|node| node.report().snapshot_term.is_some()), "before its first raise");
    });
}

#[test]
fn a_migration_that_fails_its_dry_run_holds_the_version_back_and_stops_nobody() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.deploy("ab", version(2)).await;
        fleet.deploy("c", Release { migration: Migration::Fails, ..version(2) }).await;
        await_node(fleet.node("a"), |node| blockers(node).concat().starts_with("c: The migration fails")).await;
        pass(30).await;
        assert_eq!((fleet.add("c").await, effective(fleet.node("c"))), (2, 1));
        assert!(fleet.nodes.values().all(|node| !node.status().contains("secret")));
        fleet.deploy("c", version(2)).await;
        fleet.await_version(2).await;
        assert_eq!(fleet.add("c").await, 21);
    });
}

#[test]
fn the_first_upgraded_server_tries_the_migration_at_once() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.deploy("c", Release { migration: Migration::Fails, ..version(2) }).await;
        await_node(fleet.node("c"), |node| blockers(node).concat().contains("c: The migration fails")).await;
        assert_eq!(fleet.add("c").await, 2);
    });
}

#[test]
fn a_snapshot_follows_a_migration_and_without_one_code_that_cannot_migrate_stops() {
    for failing_snapshots in [0, u32::MAX] {
        run(async |fleet| {
            fleet.deploy("abc", version(1)).await;
            fleet.add("c").await;
            fleet.deploy("abc", Release { failing_snapshots, ..version(2) }).await;
            fleet.await_version(2).await;
            pass(2).await;
            fleet.kill("c").await;
            fleet.deploy("c", Release { migration: Migration::Absent, ..version(3) }).await;
            if failing_snapshots > 0 {
                let cause = fleet.await_out_of_service("c").await;
                assert!(cause.contains("from machine version 1 to 2, but its code has no :migrate"), "{cause}");
                fleet.deploy("c", version(3)).await;
            }
            assert_eq!(fleet.add("c").await, 11);
        });
    }
}

#[test]
fn a_migration_that_fails_at_its_entry_stops_that_server_until_it_gets_corrected_code() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.deploy("ab", version(2)).await;
        fleet.deploy("c", Release { migration: Migration::FailsOnlyForReal, ..version(2) }).await;
        let cause = fleet.await_out_of_service("c").await;
        assert!(cause.contains("The migration from machine version 1 to 2 failed"), "{cause}");
        assert!(!fleet.node("c").status().contains("secret"));
        assert_eq!(fleet.add("a").await, 11);
        fleet.deploy("c", version(2)).await;
        assert_eq!(fleet.add("c").await, 12);
    });
}

#[test]
fn old_code_stops_before_a_newer_entry_or_snapshot_but_still_votes_and_resumes_when_upgraded() {
    for from_snapshot in [false, true] {
        run(async |fleet| {
            fleet.deploy("abc", version(1)).await;
            fleet.add("a").await;
            let failing_snapshots = if from_snapshot { 0 } else { u32::MAX };
            fleet.deploy("abc", Release { failing_snapshots, ..version(2) }).await;
            fleet.await_version(2).await;
            pass(2).await;
            fleet.deploy("c", version(1)).await;
            let cause = fleet.await_out_of_service("c").await;
            assert!(cause.contains("needs machine version 2, but its code has version 1"), "{cause}");

            let asked = Instant::now();
            let old = fleet.node("c");
            let refusals = [
                fleet.try_add("c").await.unwrap_err(),
                old.barrier(Linearizable, TIMEOUT).await.unwrap_err(),
                old.snapshot(TIMEOUT).await.unwrap_err(),
                old.rebuild(TIMEOUT).await.unwrap_err(),
            ];
            assert!(refusals.iter().all(|it| it.code == Code::Unavailable && it.message == cause), "{refusals:?}");
            assert!(asked.elapsed() < Duration::from_secs(1), "they fail at once");
            old.barrier(Local, TIMEOUT).await.unwrap();

            fleet.kill("b").await;
            assert_eq!(fleet.add("a").await, 11, "the stopped server completes the quorum");
            fleet.deploy("c", version(2)).await;
            assert_eq!(fleet.add("c").await, 12);
        });
    }
}

#[test]
fn a_restored_cluster_keeps_its_version_and_old_code_refuses_it_at_once() {
    run(async |fleet| {
        fleet.deploy("abc", version(2)).await;
        fleet.add("a").await;
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        fleet.close_each("abc").await;
        let snapshots = SnapshotDir::open(&fleet.dir("a").join("group-0/snapshots")).unwrap();
        recovery::restore(&snapshots.latest().unwrap().unwrap().file.path, &fleet.dir("r"), None).unwrap();
        fleet.tune = |config| {
            config.servers.retain(|name, _| name == "r");
            config.join_only = false;
        };
        fleet.deploy("r", version(1)).await;
        let asked = Instant::now();
        let refusal = fleet.try_add("r").await.unwrap_err();
        assert!(refusal.message.contains("needs machine version 2") && asked.elapsed() < TIMEOUT / 4, "{refusal}");
        fleet.deploy("r", version(3)).await;
        fleet.await_version(3).await;
        assert_eq!(fleet.add("r").await, 11);
    });
}

#[test]
fn old_code_cannot_join() {
    run(async |fleet| {
        fleet.deploy("abc", version(2)).await;
        fleet.add("a").await;
        fleet.deploy("d", version(1)).await;
        fleet.await_status("d", "the cluster uses machine version 2, but its code has version 1").await;
        assert_eq!(members(fleet.node("a")), "a b c");
        fleet.deploy("d", version(2)).await;
        fleet.await_members("a b c d").await;
        assert_eq!(fleet.add("d").await, 2);
    });
}

#[test]
fn a_stopped_leader_hands_over_and_leads_only_if_no_other_server_can() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.lead("a").await;
        fleet.network.separate("a", &["b", "c"]);
        let sent = fleet.node("a").write("".into(), TIMEOUT);
        crate::support::fleet::pause(50).await;
        fleet.node("a").stop_applying("A class is missing.");
        let unknown = sent.await.unwrap_err();
        assert!(unknown.code == Code::Timeout && unknown.message.ends_with("A class is missing."), "{unknown}");
        fleet.network.heal();
        await_node(fleet.node("b"), |node| node.leader().is_some_and(|leader| leader != "a")).await;

        ["b", "c"].into_iter().for_each(|name| fleet.node(name).stop_applying("A class is missing."));
        pass(10).await;
        let term = fleet.node("a").report().term;
        pass(30).await;
        assert_eq!(fleet.node("a").report().term, term, "leadership does not go round");
        fleet.deploy("c", version(1)).await;
        await_node(fleet.node("c"), |node| node.leader().as_deref() == Some("c")).await;
        fleet.add("c").await;
    });
}

/// It blamed the disk, and gave the real cause twice.
#[test]
fn a_recovery_with_old_code_reports_only_that() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.deploy("abc", version(2)).await;
        fleet.await_version(2).await;
        fleet.add("a").await;
        fleet.close_each("abc").await;
        let directory = archive::open(&fleet.dir("a"));
        directory.control(Op::Recover, vec![1].into()).unwrap();
        directory.close();
        fleet.deploy("a", version(1)).await;
        let cause = fleet.await_out_of_service("a").await;
        pass(10).await;
        assert_eq!(fleet.node("a").report().problem, Some(cause));
    });
}
