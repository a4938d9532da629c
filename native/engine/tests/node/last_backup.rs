//! Every member knows when its cluster was last backed up.

use quorate_engine::Code;
use quorate_engine::datadir::order_recovery;
use quorate_engine::node::Node;

use crate::support::fleet::{Fleet, await_node, pass, put, run};

fn metric(node: &Node) -> String {
    let metrics = node.metrics();
    metrics.lines().find_map(|line| line.strip_prefix("quorate_last_backup_timestamp_seconds ")).unwrap().into()
}

async fn all_know(fleet: &Fleet, time_ms: u64) {
    for node in fleet.nodes.values() {
        await_node(node, |node| node.report().last_backup_ms == Some(time_ms)).await;
        assert_eq!(metric(node), (time_ms / 1000).to_string());
    }
}

#[test]
fn the_latest_time_reaches_members_that_were_down_or_are_new() {
    run(async |fleet| {
        fleet.start_voters().await;
        let [leader, follower, absent] = fleet.roles();
        assert_eq!((fleet.node(leader).report().last_backup_ms, metric(fleet.node(leader))), (None, "0".into()));
        fleet.close(absent).await;
        fleet.node(follower).record_backup(7_000).unwrap();
        all_know(fleet, 7_000).await;

        fleet.kill(leader).await;
        fleet.start_each(absent).await;
        all_know(fleet, 7_000).await;
        fleet.start_each("d").await;
        all_know(fleet, 7_000).await;

        // A slow download may finish after a later one.
        fleet.node(absent).record_backup(5_000).unwrap();
        pass(10).await;
        assert!(fleet.nodes.values().all(|node| node.report().last_backup_ms == Some(7_000)));
    });
}

#[test]
fn the_time_survives_a_restart_but_not_a_recovery() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.node("b").record_backup(7_000).unwrap();
        pass(1).await;
        fleet.close_each("abc").await;
        fleet.start_each("a").await;
        all_know(fleet, 7_000).await;

        fleet.close("a").await;
        order_recovery(&fleet.dir("a"), [9; 16], None).unwrap();
        fleet.start_each("a").await;
        put(fleet.node("a")).await;
        assert_eq!(metric(fleet.node("a")), "0");
        fleet.node("a").record_backup(5_000).unwrap();
        all_know(fleet, 5_000).await;
    });
}

#[test]
fn neither_a_wrong_clock_nor_a_damaged_file_hides_later_backups() {
    run(async |fleet| {
        fleet.start_voters().await;
        assert_eq!(fleet.node("a").record_backup(u64::MAX / 2).unwrap_err().code, Code::Invalid);
        fleet.close("c").await;
        std::fs::write(fleet.dir("c").join("last-backup"), "damaged").unwrap();
        fleet.start_each("c").await;
        fleet.node("a").record_backup(7_000).unwrap();
        all_know(fleet, 7_000).await;
    });
}
