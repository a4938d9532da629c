//! Which servers a new cluster or group waits for. Durations are in virtual time.

use std::sync::Arc;
use std::time::Duration;

use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, NodeConfig};

use crate::support::Events;
use crate::support::fleet::{Fleet, address, await_node, pass, pause, put, run};
use crate::support::inline::{NAMES, TIMEOUT};
use crate::support::status::mentions;
use crate::support::store::command;

fn alone(fleet: &Fleet, name: &str) -> NodeConfig {
    NodeConfig { servers: [(name.to_string(), address(name))].into(), ..fleet.config(name) }
}

/// Leaves `name` with the data of a cluster of its own, and returns that cluster's id.
async fn run_alone(fleet: &mut Fleet, name: &str) -> Option<[u8; 16]> {
    put(fleet.start(alone(fleet, name)).await).await;
    let cluster = fleet.node(name).inspect().cluster;
    fleet.close(name).await;
    cluster
}

fn start_group(fleet: &Fleet, name: &str) -> Node {
    let config = NodeConfig { group: Some("orders".into()), ..NodeConfig::new("", [].into(), "") };
    fleet.node(name).start_group(config, Arc::new(Events::default())).unwrap()
}

/// Two new servers took the silence of the only old one for emptiness, and founded a second cluster.
#[test]
fn new_servers_wait_for_a_listed_one_that_is_down_and_join_its_cluster() {
    run(async |fleet| {
        let cluster = run_alone(fleet, "a").await;
        fleet.start_each("bc").await;
        pass(30).await;
        for name in ["b", "c"] {
            assert_eq!(fleet.node(name).inspect().cluster, None);
            fleet.await_status(name, "Waiting for all of a, b, c: no answer from a.").await;
        }
        fleet.start_each("a").await;
        fleet.await_members("a b c").await;
        assert_eq!(NAMES.map(|name| fleet.node(name).inspect().cluster), [cluster; 3]);
    });
}

#[test]
fn a_majority_is_enough_for_a_state_machine() {
    run(async |fleet| {
        fleet.tune = |config| config.machine_name = Some("state machine".into());
        fleet.start_each("ab").await;
        put(fleet.node("a")).await;
    });
}

#[test]
fn a_server_that_only_joins_is_named_if_it_keeps_the_others_from_founding() {
    run(async |fleet| {
        fleet.tune = |config| config.join_only = config.name != "a";
        fleet.start_each("abc").await;
        fleet.await_status("a", "Waiting for b to agree to a new cluster: This node only joins").await;
    });
}

#[test]
fn a_cluster_forms_although_one_founder_crashes_and_another_is_wiped_at_any_step() {
    for ms in (0..120).step_by(15) {
        run(async |fleet| {
            fleet.network.set_latency(|_| Duration::from_millis(5));
            fleet.start_each("abc").await;
            pause(ms).await;
            fleet.kill("c").await;
            pause(1_100).await;
            fleet.kill("b").await;
            fleet.wipe("b");
            fleet.start_each("bc").await;
            for name in NAMES {
                await_node(fleet.node(name), |node| node.leader().is_some()).await;
                put(fleet.node(name)).await;
            }
        });
    }
}

/// After a restore, most servers only join. Their groups inherited that, so a new one never started.
#[test]
fn a_new_group_starts_once_all_its_servers_are_empty_although_they_only_join() {
    run(async |fleet| {
        run_alone(fleet, "a").await;
        fleet.tune = |config| config.join_only = true;
        fleet.start_voters().await;
        fleet.await_members("a b c").await;
        let early = ["a", "b"].map(|name| start_group(fleet, name));
        pass(10).await;
        assert!(early.iter().all(|group| mentions(&group.report(), "no answer from c.")), "{}", early[0].status());
        put(&start_group(fleet, "c")).await;
    });
}

#[test]
fn the_group_of_an_invited_server_that_lists_only_itself_founds_nothing() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.start(alone(fleet, "d")).await;
        let group = start_group(fleet, "d");
        fleet.node("a").add_member("d", &address("d"), true, TIMEOUT).await.unwrap();
        pass(10).await;
        assert_eq!(group.inspect().cluster, None);
    });
}

/// A restart made a server forget the other cluster, so it took writes until that answered a probe.
#[test]
fn a_lone_server_remembers_a_foreign_one_until_that_is_emptied() {
    run(async |fleet| {
        run_alone(fleet, "a").await;
        run_alone(fleet, "b").await;
        fleet.start_each("ab").await;
        fleet.await_status("a", "belongs to another cluster").await;
        pass(2).await;
        fleet.close_each("ab").await;
        fleet.start_each("a").await;
        for _ in 0..2 {
            let write = command(&Txn::put("k", "split"));
            let refusal = fleet.node("a").write(write, TIMEOUT).await.unwrap_err();
            assert!(refusal.code == Code::Unavailable && refusal.message.contains("another cluster"), "{refusal}");
            pass(15).await;
        }
        fleet.wipe("b");
        fleet.start_each("b").await;
        fleet.await_members("a b").await;
        pass(2).await;
        fleet.close_each("ab").await;
        fleet.start_each("a").await;
        assert!(fleet.node("a").report().foreign_peers.is_empty());
    });
}

#[test]
fn a_server_that_lists_only_itself_joins_the_group_of_the_cluster_that_has_grown() {
    run(async |fleet| {
        run_alone(fleet, "a").await;
        fleet.start(alone(fleet, "a")).await;
        fleet.start_each("bc").await;
        fleet.await_members("a b c").await;
        let first = start_group(fleet, "a");
        pass(10).await;
        assert!(mentions(&first.report(), "no answer from b, c."), "{}", first.status());
        let others = ["b", "c"].map(|name| start_group(fleet, name));
        put(&others[0]).await;
        put(&first).await;
        assert_eq!(first.inspect().cluster, others[0].inspect().cluster);
    });
}

/// The callers got a bare timeout, and only the status named the missing server.
#[test]
fn requests_name_the_server_that_a_new_cluster_waits_for() {
    run(async |fleet| {
        fleet.start_each("ab").await;
        pass(5).await;
        let node = fleet.node("a");
        let written = node.write(command(&Txn::put("k", "v")), TIMEOUT).await.unwrap_err();
        let read = node.barrier(Consistency::Linearizable, TIMEOUT).await.unwrap_err();
        for refusal in [written, read] {
            assert!(refusal.code == Code::Unavailable && refusal.message.contains("no answer from c."), "{refusal}");
        }
    });
}
