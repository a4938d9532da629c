//! Online recoveries that are delayed or overtaken.

use quorate_engine::kv::op::Txn;
use quorate_engine::partitions::{Layout, RecoverFrom, Survivors};
use quorate_engine::{Code, Failure};

use super::site::{LONG, Site, assert_refused, layout, simulate};
use crate::clients::world::{command, pause, until};

const ELECTION_MS: u64 = 1_000;

/// "b" leads the cluster, and `holder` has the only replica of the only partition.
async fn one_replica_on(holder: &str) -> Site {
    let mut site = Site::new("abcde", layout(&[]).map(|layout| Layout { replicas: 1, ..layout }));
    site.tune = |config| (config.election_timeout_ms, config.heartbeat_ms) = (ELECTION_MS, ELECTION_MS / 4);
    site.start("abcde").await;
    site.settle().await;
    site.a().transfer_leader("b", LONG).await.unwrap();
    site.pin(1, holder).await;
    site.put("k", "kept").await;
    site
}

/// "e" has failed. "d" begins to reset its partition, and then cannot reach `unreachable`.
async fn delayed_reset(unreachable: &str) -> (Site, impl Future<Output = Result<Survivors, Failure>> + use<>) {
    let mut site = one_replica_on("e").await;
    site.stop("e").await;
    let reset = site.nodes[&'d'].recover_partition(1, RecoverFrom::Empty, None, LONG * 5);
    pause(ELECTION_MS * 3).await;
    site.network.hold("d", unreachable);
    (site, reset)
}

fn has_staged(site: &Site) -> bool {
    let mut files = std::fs::read_dir(site.dir('a')).unwrap();
    files.any(|file| file.unwrap().file_name().to_string_lossy().contains("staged-"))
}

/// Waits until the reset is staged and has passed its last check for a leader.
async fn proposed(site: &Site) {
    until(|| has_staged(site)).await;
    pause(ELECTION_MS * 9).await;
}

#[test]
fn a_partition_that_gets_a_leader_during_staging_is_not_replaced() {
    simulate(async {
        let (mut site, reset) = delayed_reset("c").await;
        // The first survey has given up on "e", and waits for "c".
        pause(ELECTION_MS * 2).await;
        site.start("e").await;
        assert_refused(reset.await, "has a leader, e");
        assert_eq!(site.get("k").await.as_deref(), Some("kept"));
    });
}

#[test]
fn staged_files_are_removed_once_there_is_a_leader_and_their_late_proposal_has_no_effect() {
    simulate(async {
        let (mut site, reset) = delayed_reset("b").await;
        proposed(&site).await;
        std::fs::create_dir(site.dir('a').join(format!("deleted-staged-partition-1-{:032x}", 7))).unwrap();
        site.start("e").await;
        until(|| !has_staged(&site)).await;
        site.network.heal();
        assert_refused(reset.await, "has a leader, e");
        assert_eq!(site.get("k").await.as_deref(), Some("kept"));
    });
}

#[test]
fn a_late_recovery_does_not_replace_the_group_of_another() {
    simulate(async {
        let (site, reset) = delayed_reset("b").await;
        proposed(&site).await;
        site.a().recover_partition(1, RecoverFrom::Empty, None, LONG).await.unwrap();
        site.put("k", "new").await;
        site.network.heal();
        assert_refused(reset.await, "Another request");
        assert_eq!((site.get("k").await.as_deref(), has_staged(&site)), (Some("new"), false));
    });
}

#[test]
fn a_recovery_starts_over_if_the_partition_is_reassigned_meanwhile() {
    simulate(async {
        let (site, reset) = delayed_reset("b").await;
        proposed(&site).await;
        drop(site.a().move_partition(1, vec!["c".into()], LONG));
        until(|| site.a().partitions()[0].servers == ["c"]).await;
        site.network.heal();
        reset.await.unwrap();
        assert_eq!((site.get("k").await, has_staged(&site)), (None, false));
    });
}

#[test]
fn the_new_group_refuses_the_commands_of_a_server_that_has_missed_the_recovery() {
    simulate(async {
        let mut site = one_replica_on("a").await;
        site.network.hold("b", "d");
        site.lose(&[1]).await;
        site.a().recover_partition(1, RecoverFrom::Empty, None, LONG).await.unwrap();
        let written = site.nodes[&'d'].write(command(&Txn::put("k", "stale")), LONG / 24).await;
        assert_eq!((written.unwrap_err().code, site.get("k").await), (Code::Timeout, None));
    });
}
