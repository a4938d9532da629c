//! Every replica applies the log to the cluster's initial state, whatever that of its own code is.

use quorate_engine::Code;

use super::counter::{Release, effective, run, version};
use crate::support::inline::TIMEOUT;
use crate::support::status::purged_index;

#[test]
fn an_empty_cluster_waits_for_every_founder_and_starts_at_their_lowest_version_without_migrating() {
    run(async |fleet| {
        fleet.deploy("ab", Release { initial: 5, ..version(3) }).await;
        let refusal = fleet.try_add("a").await.unwrap_err();
        assert_eq!(refusal.code, Code::Unavailable);
        assert!(refusal.message.contains("Waiting for c: It does not answer"), "{refusal}");
        fleet.deploy("c", Release { initial: 5, ..version(2) }).await;
        assert_eq!((fleet.add("a").await, effective(fleet.node("a"))), (6, 2));
    });
}

#[test]
fn removing_the_missing_founder_ends_the_wait() {
    run(async |fleet| {
        fleet.deploy("ab", version(1)).await;
        fleet.try_add("a").await.unwrap_err();
        let waiting = fleet.node("b").write("".into(), TIMEOUT);
        fleet.node("a").remove_member("c", TIMEOUT).await.unwrap();
        waiting.await.unwrap();
        assert_eq!(effective(fleet.node("b")), 1);
    });
}

#[test]
fn with_a_version_a_restart_with_another_initial_state_changes_nothing() {
    run(async |fleet| {
        fleet.deploy("abc", Release { initial: 5, ..version(1) }).await;
        assert_eq!(fleet.add("c").await, 6);
        fleet.kill("c").await;
        fleet.deploy("c", Release { initial: 700, ..version(1) }).await;
        assert_eq!(fleet.add("c").await, 7);
    });
}

/// It used to replay the log from its own initial state, and diverged.
#[test]
fn a_server_that_joins_gets_the_clusters_snapshot_although_the_whole_log_is_there() {
    for with_snapshot in ["a", "b"] {
        run(async |fleet| {
            fleet.deploy("abc", Release { initial: 5, ..version(0) }).await;
            fleet.add(with_snapshot).await;
            fleet.node(with_snapshot).snapshot(TIMEOUT).await.unwrap();
            fleet.deploy(with_snapshot, Release { initial: 700, ..version(0) }).await;
            fleet.add("a").await;
            fleet.lead("a").await;
            fleet.close("c").await;
            fleet.wipe("c");
            fleet.deploy("c", Release { initial: 700, ..version(0) }).await;
            fleet.await_members("a b c").await;
            crate::support::fleet::pass(5).await;
            assert_eq!(fleet.add("c").await, 8);
            assert_eq!(purged_index(fleet.node("a")), None);
        });
    }
}

#[test]
fn a_server_that_keeps_history_gets_the_whole_log_and_with_a_version_the_state_before_it() {
    for (number, initial) in [(0, 5), (1, 700)] {
        run(async |fleet| {
            fleet.tune = |config| config.keep_history = 1_000;
            fleet.deploy("abc", Release { initial: 5, ..version(number) }).await;
            fleet.add("a").await;
            for node in fleet.nodes.values() {
                node.barrier(quorate_engine::session::Consistency::Linearizable, TIMEOUT).await.unwrap();
                node.snapshot(TIMEOUT).await.unwrap();
            }
            fleet.deploy("d", Release { initial, ..version(number) }).await;
            fleet.await_members("a b c d").await;
            assert_eq!(fleet.add("d").await, 7);
            let status = fleet.node("d").report();
            assert_eq!((status.snapshot_index, status.snapshot_term.is_some()), (0, number > 0));
        });
    }
}
