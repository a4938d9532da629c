//! Every replica applies the log to the cluster's initial state, whatever that of its own code is.

use quorate_engine::Code;
use quorate_engine::node::Hidden;
use quorate_engine::session::Consistency::Linearizable;

use super::counter::{Release, effective, run, version};
use crate::support::fleet::{Fleet, await_node, pass};
use crate::support::inline::TIMEOUT;
use crate::support::status::purged_index;

#[test]
fn an_empty_cluster_waits_until_its_founders_have_the_same_version_and_initial_state() {
    run(async |fleet| {
        let release = Release { initial: 700, ..version(3) };
        fleet.deploy("ab", release).await;
        fleet.lose_at_bootstrap("c").await;
        let refusal = fleet.try_add("a").await.unwrap_err();
        assert!(refusal.message.contains("Waiting for c: It does not answer"), "{refusal}");
        for (other, reason) in [(version(2), "Its code has machine version 2"), (version(3), "Its :initial-state")] {
            fleet.deploy("c", other).await;
            let refusal = fleet.try_add("a").await.unwrap_err();
            assert_eq!(refusal.code, Code::Unavailable);
            assert!(refusal.message.contains(&format!("Waiting for c: {reason}")), "{refusal}");
            let refusal = fleet.node("c").barrier(Linearizable, TIMEOUT).await.unwrap_err();
            assert!(refusal.message.contains("Waiting for a"), "its state is not the cluster's: {refusal}");
            assert_eq!(fleet.node("c").visibility(0).hidden.unwrap().0, Hidden::Waiting);
        }
        fleet.deploy("c", release).await;
        assert_eq!((fleet.add("a").await, effective(fleet.node("a"))), (701, 3), "without migrating");
        assert_eq!((fleet.add("c").await, fleet.node("c").visibility(2).hidden), (702, None));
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

async fn close_and_lose_snapshots(fleet: &mut Fleet, names: &str) {
    fleet.close_each(names).await;
    for name in names.chars() {
        std::fs::remove_dir_all(fleet.dir(&name.to_string()).join("group-0/snapshots")).unwrap();
    }
}

/// Without a snapshot, they used to go out of service, or to wait for the wiped server, which could not join.
#[test]
fn an_upgrade_before_the_first_command_migrates_a_stored_initial_state_and_otherwise_starts_again() {
    for (has_snapshots, is_wiped) in [(true, false), (false, false), (false, true)] {
        run(async |fleet| {
            fleet.deploy("abc", Release { initial: 5, ..version(1) }).await;
            fleet.await_version(1).await;
            pass(1).await;
            if has_snapshots {
                fleet.close_each("abc").await;
            } else {
                close_and_lose_snapshots(fleet, "abc").await;
            }
            if is_wiped {
                fleet.wipe("c");
            }
            fleet.deploy("abc", Release { initial: 80, ..version(2) }).await;
            fleet.await_version(2).await;
            let initial = if has_snapshots { 50 } else { 80 };
            assert_eq!((fleet.add("a").await, fleet.add("c").await), (initial + 1, initial + 2));
        });
    }
}

#[test]
fn no_command_or_barrier_passes_while_only_a_minority_has_the_initial_state() {
    run(async |fleet| {
        fleet.deploy("abc", Release { initial: 5, failing_snapshots: u32::MAX, ..version(1) }).await;
        fleet.await_version(1).await;
        fleet.close_each("abc").await;
        fleet.deploy("ab", Release { initial: 700, ..version(2) }).await;
        fleet.deploy("c", Release { initial: 5, failing_snapshots: u32::MAX, ..version(1) }).await;
        fleet.await_version(1).await;
        let refusals =
            [fleet.try_add("c").await.map(drop), fleet.node("c").barrier(Linearizable, TIMEOUT).await.map(drop)];
        for refusal in refusals.map(Result::unwrap_err) {
            assert!(refusal.message.contains("a majority of its servers has stored the initial state"), "{refusal}");
        }
        fleet.deploy("c", Release { initial: 5, ..version(1) }).await;
        assert_eq!((fleet.add("c").await, fleet.add("a").await), (6, 7));
    });
}

#[test]
fn no_command_or_barrier_passes_while_nobody_has_the_initial_state() {
    run(async |fleet| {
        fleet.deploy("abc", Release { initial: 5, ..version(1) }).await;
        fleet.await_version(1).await;
        pass(1).await;
        close_and_lose_snapshots(fleet, "abc").await;
        fleet.deploy("ab", Release { initial: 700, ..version(2) }).await;
        let refusal = fleet.try_add("a").await.unwrap_err();
        assert!(refusal.message.contains("has not received the cluster's initial state"), "{refusal}");
        assert!(refusal.message.contains("Waiting for c"), "{refusal}");
        let refusal = fleet.node("a").barrier(Linearizable, TIMEOUT).await.unwrap_err();
        assert!(refusal.message.contains("has not received the cluster's initial state"), "{refusal}");
        fleet.deploy("c", Release { initial: 5, ..version(1) }).await;
        assert_eq!((fleet.add("c").await, fleet.add("a").await), (6, 7));
    });
}

#[test]
fn a_failed_snapshot_of_the_initial_state_is_retried() {
    run(async |fleet| {
        fleet.deploy("abc", Release { initial: 5, failing_snapshots: 3, ..version(1) }).await;
        fleet.add("a").await;
        pass(10).await;
        fleet.close_each("abc").await;
        fleet.deploy("abc", Release { initial: 700, ..version(2) }).await;
        fleet.await_version(2).await;
        assert_eq!(fleet.add("a").await, 61);
    });
}

/// It used to become a voter, so that every server could be replaced with one that has no state.
#[test]
fn a_newcomer_that_cannot_load_the_snapshot_is_out_of_service_and_has_no_vote_until_it_can() {
    run(async |fleet| {
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.deploy("d", Release { failing_loads: 6, ..version(1) }).await;
        let cause = fleet.await_out_of_service("d").await;
        assert!(cause.contains("fails while installing a snapshot") && !cause.contains("secret"), "{cause}");
        pass(10).await;
        fleet.await_members("a b c (d)").await;
        assert_eq!(fleet.try_add("d").await.unwrap_err().message, cause);
        await_node(fleet.node("d"), |node| node.report().out_of_service.is_none()).await;
        fleet.await_members("a b c d").await;
        assert_eq!(fleet.add("d").await, 2);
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
            close_and_lose_snapshots(fleet, names).await;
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
        fleet.deploy("abc", version(1)).await;
        fleet.add("a").await;
        fleet.lead("a").await;
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        fleet.deploy("d", version(1)).await;
        fleet.await_members("a b c d").await;
        assert_eq!((fleet.add("d").await, fleet.node("d").report().snapshot_index), (2, 0));
    });
}

#[test]
fn removing_the_founder_that_differs_ends_the_wait() {
    run(async |fleet| {
        fleet.deploy("ab", version(1)).await;
        fleet.deploy("c", Release { initial: 5, ..version(1) }).await;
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
            pass(5).await;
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
fn a_server_that_keeps_history_gets_the_whole_log_and_the_state_before_it() {
    run(async |fleet| {
        fleet.tune = |config| config.keep_history = 1_000;
        fleet.deploy("abc", Release { initial: 5, ..version(1) }).await;
        fleet.add("a").await;
        for node in fleet.nodes.values() {
            node.barrier(Linearizable, TIMEOUT).await.unwrap();
            node.snapshot(TIMEOUT).await.unwrap();
        }
        fleet.deploy("d", Release { initial: 700, ..version(1) }).await;
        fleet.await_members("a b c d").await;
        assert_eq!(fleet.add("d").await, 7);
        let status = fleet.node("d").report();
        assert_eq!((status.snapshot_index, status.snapshot_term.is_some()), (0, true));
    });
}

#[test]
fn another_initial_state_of_the_same_version_does_not_replace_a_lost_snapshot() {
    run(async |fleet| {
        fleet.deploy("abc", Release { initial: 5, ..version(1) }).await;
        assert_eq!(fleet.add("c").await, 6);
        close_and_lose_snapshots(fleet, "c").await;
        fleet.deploy("c", Release { initial: 700, ..version(1) }).await;
        assert_eq!(fleet.add("c").await, 7);
    });
}

/// The leader gave up on the snapshot, and let the newcomer replay the log from its own initial state.
#[test]
fn a_newcomer_waits_for_a_leader_that_has_a_snapshot_for_it() {
    run(async |fleet| {
        let release = Release { initial: 5, ..version(0) };
        fleet.deploy("a", Release { failing_snapshots: u32::MAX, ..release }).await;
        fleet.deploy("bc", release).await;
        fleet.add("b").await;
        fleet.node("b").snapshot(TIMEOUT).await.unwrap();
        fleet.deploy("b", release).await;
        fleet.lead("a").await;
        fleet.deploy("d", Release { initial: 700, ..release }).await;
        pass(10).await;
        fleet.await_members("a b c").await;
        fleet.lead("b").await;
        fleet.await_members("a b c d").await;
        assert_eq!(fleet.add("d").await, 7);
    });
}
