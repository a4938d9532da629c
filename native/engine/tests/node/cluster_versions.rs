//! How a cluster gets its version. Nodes stand in for other releases by claiming theirs.

use std::fs;
use std::sync::Arc;

use quorate_engine::cluster_version::{BASELINE, CLUSTER_VERSION};
use quorate_engine::command::Batch;
use quorate_engine::kv::op::{Lifetime, Txn};
use quorate_engine::node::{EntryKind, Node};
use quorate_engine::{Code, NodeConfig};

use crate::support::Events;
use crate::support::fleet::{Fleet, address, await_node, pass, put, run};
use crate::support::inline::TIMEOUT;
use crate::support::store::command;

/// A release after this one, as long as nothing makes the cluster use it.
const NEXT: u16 = CLUSTER_VERSION + 1;
const TOO_OLD: &str = "runs a release before 0.6.0";

fn format_of(fleet: &Fleet, name: &str) -> String {
    fs::read_to_string(fleet.dir(name).join("node")).unwrap().lines().next().unwrap().to_owned()
}

/// What each batch in the log raises the version to; 0 for those with commands.
fn raises(node: &Node) -> Vec<u16> {
    let entries = node.log_entries(0, 100).unwrap().into_iter();
    let batches = entries.filter_map(|entry| match entry.kind {
        EntryKind::Commands => Some(Batch(entry.content)),
        _ => None,
    });
    batches.map(|batch| batch.decode().unwrap().cluster_version).collect()
}

/// A cluster used to stay at version 0 until its last founder had started, and refused TTLs and clients meanwhile.
#[test]
fn a_late_founder_costs_a_new_cluster_no_feature() {
    run(async |fleet| {
        fleet.start_each("ab").await;
        fleet.lose_at_bootstrap("c").await;
        let with_ttl = command(&Txn::put_for("k", "v", Lifetime::Ttl(1_000)));
        fleet.node("b").write(with_ttl, TIMEOUT).await.unwrap();
        await_node(fleet.node("a"), |node| node.report().cluster_version == CLUSTER_VERSION).await;
        assert_eq!(fleet.node("a").report().problem, None);
    });
}

#[test]
fn no_command_precedes_the_entry_that_raises_the_version() {
    run(async |fleet| {
        fleet.start_each("abc").await;
        futures_util::future::join_all(fleet.nodes.values().map(put)).await;
        assert_eq!(raises(fleet.node("a"))[..2], [CLUSTER_VERSION, 0]);
    });
}

#[test]
fn a_directory_has_the_format_of_its_version_however_soon_it_is_closed() {
    run(async |fleet| {
        fleet.start_each("abc").await;
        put(fleet.node("a")).await;
        fleet.close("a").await;
        assert_eq!(format_of(fleet, "a"), format!("quorate-node {}", 2 + CLUSTER_VERSION));
        pass(1).await;
        assert_eq!(format_of(fleet, "b"), format_of(fleet, "a"), "also while it runs");
    });
}

#[test]
fn a_server_that_is_alone_knows_the_version_from_its_state_or_its_snapshot() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        fleet.close_each("abc").await;
        for loses_state in [false, true] {
            if loses_state {
                fs::remove_dir_all(fleet.dir("a").join("group-0/state")).unwrap();
            }
            fleet.start_each("a").await;
            await_node(fleet.node("a"), |node| node.report().cluster_version == CLUSTER_VERSION).await;
            fleet.close("a").await;
        }
    });
}

#[test]
fn a_release_below_the_baseline_founds_nothing_with_this_one() {
    run(async |fleet| {
        fleet.start(NodeConfig { cluster_version: BASELINE - 1, ..fleet.config("b") }).await;
        fleet.start_each("a").await;
        fleet.await_status("b", TOO_OLD).await;
        fleet.await_status("b", "Upgrade all servers to 0.6.0 first, or stop them all").await;
        assert_eq!(fleet.node("a").report().cluster_id, None);
    });
}

#[test]
fn new_servers_found_no_second_cluster_beside_one_below_the_baseline() {
    run(async |fleet| {
        let alone = [("a".to_string(), address("a"))].into();
        put(fleet.start(NodeConfig { servers: alone, cluster_version: BASELINE - 1, ..fleet.config("a") }).await).await;
        fleet.start_each("bc").await;
        pass(10).await;
        fleet.await_status("b", "a, which already belongs to a cluster").await;
        fleet.await_status("b", TOO_OLD).await;
        assert_eq!(["b", "c"].map(|name| fleet.node(name).leader()), [None, None]);
    });
}

#[test]
fn a_release_below_the_baseline_is_refused_by_name_as_a_newcomer() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.start(NodeConfig { cluster_version: BASELINE - 1, ..fleet.config("d") }).await;
        fleet.await_status("d", TOO_OLD).await;
        let refusal = fleet.node("a").add_member("d", &address("d"), true, TIMEOUT).await.unwrap_err();
        assert!(refusal.code == Code::Refused && refusal.message.contains(&format!("\"d\" {TOO_OLD}")), "{refusal}");
        fleet.close("d").await;
        fleet.start_each("d").await;
        fleet.await_members("a b c d").await;
    });
}

#[test]
fn a_founder_of_an_earlier_release_holds_the_version_back_and_is_named() {
    run(async |fleet| {
        fleet.tune = |config| config.cluster_version = if config.name == "c" { CLUSTER_VERSION } else { NEXT };
        fleet.start_each("abc").await;
        put(fleet.node("a")).await;
        fleet.lead("a").await;
        await_node(fleet.node("a"), |node| node.report().members_behind == ["c"]).await;
        fleet.close("c").await;
        pass(5).await;
        assert_eq!(fleet.node("a").report().cluster_version, CLUSTER_VERSION, "it may come back on its old release");
    });
}

#[test]
fn a_group_that_is_founded_during_an_upgrade_stays_at_the_version_of_the_root_group() {
    run(async |fleet| {
        fleet.tune = |config| config.cluster_version = if config.name == "c" { CLUSTER_VERSION } else { NEXT };
        fleet.start_each("abc").await;
        put(fleet.node("a")).await;
        let groups = ["a", "b"].map(|name| {
            let mut config = NodeConfig { group: Some("orders".into()), ..fleet.config(name) };
            config.servers.remove("c");
            fleet.node(name).start_group(config, Arc::new(Events::default())).unwrap()
        });
        put(&groups[0]).await;
        pass(5).await;
        assert_eq!(groups[0].report().cluster_version, CLUSTER_VERSION);
    });
}
