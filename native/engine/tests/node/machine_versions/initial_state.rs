//! Every replica applies the log to the cluster's initial state, whatever that of its own code is.

use quorate_engine::Code;
use quorate_engine::session::Consistency::Linearizable;

use super::counter::{Release, effective, run, version};
use crate::support::inline::TIMEOUT;
use crate::support::status::purged_index;

#[test]
fn an_empty_cluster_waits_for_every_founder_and_starts_at_their_lowest_version_without_migrating() {
    run(async |fleet| {
        fleet.deploy("ab", Release { initial: 700, ..version(3) }).await;
        let refusal = fleet.try_add("a").await.unwrap_err();
        assert_eq!(refusal.code, Code::Unavailable);
        assert!(refusal.message.contains("Waiting for c: It does not answer"), "{refusal}");
        fleet.deploy("c", Release { initial: 5, ..version(2) }).await;
        assert_eq!((fleet.add("a").await, effective(fleet.node("a"))), (6, 2), "the initial state of version 2");
        assert_eq!(fleet.add("b").await, 7);
    });
}

#[test]
fn a_snapshot_of_an_empty_cluster_without_a_version_does_not_become_its_first_versions_state() {
    run(async |fleet| {
        fleet.deploy("abc", Release { initial: 5, ..version(0) }).await;
        fleet.node("a").barrier(Linearizable, TIMEOUT).await.unwrap();
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        fleet.deploy("abc", Release { initial: 700, ..version(1) }).await;
        fleet.await_version(1).await;
        assert_eq!((fleet.add("a").await, fleet.add("b").await), (701, 702));
    });
}

/// The log used to be replayed on the new code's initial state, which was then migrated a second time.
#[test]
fn newer_code_that_has_lost_its_snapshots_gets_another_members_state_or_stops() {
    run(async |fleet| {
        let newer = Release { initial: 50, ..version(2) };
        fleet.deploy("abc", Release { initial: 5, ..version(1) }).await;
        fleet.add("a").await;
        fleet.deploy("abc", newer).await;
        fleet.await_version(2).await;
        for names in ["c", "abc"] {
            fleet.close_each(names).await;
            for name in names.chars() {
                std::fs::remove_dir_all(fleet.dir(&name.to_string()).join("group-0/snapshots")).unwrap();
            }
            fleet.deploy(names, newer).await;
            if names == "c" {
                assert_eq!(fleet.add("c").await, 61);
            }
        }
        for name in ["a", "b", "c"] {
            let cause = fleet.await_out_of_service(name).await;
            assert!(cause.contains("Start it once with the code of version 1"), "{cause}");
        }
    });
}

#[test]
fn a_server_that_retains_history_for_a_time_gets_the_whole_log() {
    run(async |fleet| {
        fleet.tune = |config| config.history_retention_ms = 3_600_000;
        fleet.deploy("abc", version(0)).await;
        fleet.add("a").await;
        fleet.lead("a").await;
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        fleet.deploy("d", version(0)).await;
        fleet.await_members("a b c d").await;
        assert_eq!((fleet.add("d").await, purged_index(fleet.node("d"))), (2, None));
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
fn a_read_replica_also_needs_current_code_and_gets_the_clusters_state() {
    run(async |fleet| {
        fleet.tune = |config| config.read_replica = config.name == "r";
        fleet.deploy("abc", Release { initial: 5, ..version(2) }).await;
        fleet.add("a").await;
        fleet.deploy("r", version(1)).await;
        fleet.await_status("r", "the cluster uses machine version 2").await;
        fleet.deploy("r", Release { initial: 700, ..version(2) }).await;
        fleet.await_members("a b c (r)").await;
        assert_eq!(fleet.add("r").await, 7);
    });
}

#[test]
fn a_server_that_keeps_history_gets_the_whole_log_and_with_a_version_the_state_before_it() {
    for (number, initial) in [(0, 5), (1, 700)] {
        run(async |fleet| {
            fleet.tune = |config| config.keep_history = 1_000;
            fleet.deploy("abc", Release { initial: 5, ..version(number) }).await;
            fleet.add("a").await;
            for node in fleet.nodes.values() {
                node.barrier(Linearizable, TIMEOUT).await.unwrap();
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
