//! Online recoveries that are delayed or overtaken.

use quorate_engine::kv::op::Txn;
use quorate_engine::partitions::{Layout, RecoverFrom, Survivors};
use quorate_engine::{Code, Failure};

use super::support::{LONG, assert_refused, layout, stopped};
use crate::support::fleet::{Fleet, pause, simulate, until};
use crate::support::store::command;

const ELECTION_MS: u64 = 1_000;

/// "b" leads the cluster, and `holder` has the only replica of the only partition.
async fn one_replica_on(holder: &str) -> Fleet {
    let mut fleet = stopped("abcde", layout(&[]).map(|layout| Layout { replicas: 1, ..layout }));
    fleet.tune = |config| {
        (config.election_timeout_ms, config.heartbeat_ms) = (ELECTION_MS, ELECTION_MS / 4);
        // The races need single links to stay broken.
        config.relay = false;
    };
    fleet.start_each("abcde").await;
    fleet.settle().await;
    fleet.a().transfer_leader("b", LONG).await.unwrap();
    fleet.pin(1, holder).await;
    fleet.put("k", "kept").await;
    fleet
}

/// "e" has failed. "d" begins to reset its partition, and then cannot reach `unreachable`.
async fn delayed_reset(unreachable: &str) -> (Fleet, impl Future<Output = Result<Survivors, Failure>> + use<>) {
    let mut fleet = one_replica_on("e").await;
    fleet.close_each("e").await;
    let reset = fleet.node("d").recover_partition(1, RecoverFrom::Empty, None, LONG * 5);
    pause(ELECTION_MS * 3).await;
    fleet.network.hold("d", unreachable);
    (fleet, reset)
}

fn has_staged(fleet: &Fleet) -> bool {
    let mut files = std::fs::read_dir(fleet.dir("a")).unwrap();
    files.any(|file| file.unwrap().file_name().to_string_lossy().contains("staged-"))
}

/// Waits until the reset is staged and has passed its last check for a leader.
async fn proposed(fleet: &Fleet) {
    until(|| has_staged(fleet)).await;
    pause(ELECTION_MS * 9).await;
}

#[test]
fn a_partition_that_gets_a_leader_during_staging_is_not_replaced() {
    simulate(async {
        let (mut fleet, reset) = delayed_reset("c").await;
        // The first survey has given up on "e", and waits for "c".
        pause(ELECTION_MS * 2).await;
        fleet.start_each("e").await;
        assert_refused(reset.await, "has a leader, e");
        assert_eq!(fleet.get("k").await.as_deref(), Some("kept"));
    });
}

#[test]
fn staged_files_are_removed_once_there_is_a_leader_and_their_late_proposal_has_no_effect() {
    simulate(async {
        let (mut fleet, reset) = delayed_reset("b").await;
        proposed(&fleet).await;
        std::fs::create_dir(fleet.dir("a").join(format!("deleted-staged-partition-1-{:032x}", 7))).unwrap();
        fleet.start_each("e").await;
        until(|| !has_staged(&fleet)).await;
        fleet.network.heal();
        assert_refused(reset.await, "has a leader, e");
        assert_eq!(fleet.get("k").await.as_deref(), Some("kept"));
    });
}

#[test]
fn a_late_recovery_does_not_replace_the_group_of_another() {
    simulate(async {
        let (fleet, reset) = delayed_reset("b").await;
        proposed(&fleet).await;
        fleet.a().recover_partition(1, RecoverFrom::Empty, None, LONG).await.unwrap();
        fleet.put("k", "new").await;
        fleet.network.heal();
        assert_refused(reset.await, "Another request");
        assert_eq!((fleet.get("k").await.as_deref(), has_staged(&fleet)), (Some("new"), false));
    });
}

#[test]
fn a_recovery_starts_over_if_the_partition_is_reassigned_meanwhile() {
    simulate(async {
        let (fleet, reset) = delayed_reset("b").await;
        proposed(&fleet).await;
        drop(fleet.a().move_partition(1, vec!["c".into()], LONG));
        until(|| fleet.a().partitions()[0].servers == ["c"]).await;
        fleet.network.heal();
        reset.await.unwrap();
        assert_eq!((fleet.get("k").await, has_staged(&fleet)), (None, false));
    });
}

#[test]
fn the_new_group_refuses_the_commands_of_a_server_that_has_missed_the_recovery() {
    simulate(async {
        let mut fleet = one_replica_on("a").await;
        fleet.network.hold("b", "d");
        fleet.lose(&[1]).await;
        fleet.a().recover_partition(1, RecoverFrom::Empty, None, LONG).await.unwrap();
        let written = fleet.node("d").write(command(&Txn::put("k", "stale")), LONG / 24).await;
        assert_eq!((written.unwrap_err().code, fleet.get("k").await), (Code::Timeout, None));
    });
}
