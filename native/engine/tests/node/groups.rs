//! Named groups: independent Raft groups that share the servers and ports of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::support::status::mentions;
use crate::support::{Cluster, Events, LONG, block_on, code, eventually};
use bytes::Bytes;
use quorate_engine::config::MachineKind;
use quorate_engine::error::{Code, Failure};
use quorate_engine::kv::op::{GetAnswer, Read, Txn, TxnOutcome};
use quorate_engine::node::{Node, Reply, Role};
use quorate_engine::offline::Offline;
use quorate_engine::session::Consistency;
use quorate_engine::{NodeConfig, limits};

const NAMES: [&str; 3] = ["a", "b", "c"];

fn group(name: &str) -> NodeConfig {
    let mut config = NodeConfig::new("", BTreeMap::new(), "");
    config.group = Some(name.into());
    config
}

fn start(node: &Node, name: &str) -> Result<Node, Failure> {
    node.start_group(group(name), Arc::new(Events::default()))
}

/// The group `name` on all running nodes of `cluster`.
fn everywhere(cluster: &Cluster, name: &str) -> BTreeMap<String, Node> {
    cluster.nodes.iter().map(|(server, node)| (server.clone(), start(node, name).unwrap())).collect()
}

fn put(node: &Node, key: &str, value: &str) -> Result<TxnOutcome, Failure> {
    let command = Txn::put(key.to_string(), value.to_string()).encode()?;
    TxnOutcome::decode(block_on(node.write(command.into(), LONG))?)
}

fn get(node: &Node, key: &str) -> Option<String> {
    let read = Read::Get { key: Bytes::from(key.to_string()) }.encode();
    let answer = block_on(node.read(Consistency::Linearizable, read.into(), LONG)).unwrap();
    GetAnswer::decode(answer).unwrap().found.map(|entry| String::from_utf8(entry.value.to_vec()).unwrap())
}

#[test]
fn each_group_has_its_own_keys_and_index_on_all_servers_and_keeps_them_over_a_restart() {
    let mut cluster = Cluster::start_all(&NAMES);
    let orders = everywhere(&cluster, "orders");
    let stock = everywhere(&cluster, "stock");
    cluster.put("a", "k", "the node's").unwrap();
    for (number, name) in NAMES.iter().enumerate() {
        assert_eq!(put(&orders[*name], name, "an order").unwrap().revision, 1 + number as u64);
    }
    put(&stock["b"], "k", "the stock's").unwrap();
    for name in NAMES {
        assert_eq!(cluster.get(name, "k").unwrap().as_deref(), Some("the node's"));
        assert_eq!(get(&stock[name], "k").as_deref(), Some("the stock's"));
        assert_eq!((get(&orders[name], "k"), get(&orders[name], "c").as_deref()), (None, Some("an order")));
        assert_eq!(cluster.node(name).report().groups, ["orders", "stock"]);
        assert_eq!(orders[name].report().group.as_deref(), Some("orders"));
    }
    let metrics = cluster.node("a").metrics();
    assert!(metrics.contains("quorate_applied_index{group=\"orders\"} 3\n"), "{metrics}");
    assert_eq!(metrics.matches("# HELP quorate_applied_index ").count(), 1);
    // Closing the nodes closes the groups, whose handles are still there.
    NAMES.iter().for_each(|name| cluster.stop(name));
    assert_eq!(code(put(&orders["a"], "k", "late")), Code::Closed);
    NAMES.iter().for_each(|name| cluster.start(name));
    let orders = everywhere(&cluster, "orders");
    assert_eq!(get(&orders["c"], "a").as_deref(), Some("an order"));
    assert_eq!(put(&orders["c"], "d", "another").unwrap().revision, 4);
}

#[test]
fn a_server_that_lacks_a_group_is_asked_again_until_it_has_it_and_gets_everything() {
    let cluster = Cluster::start_all(&NAMES);
    let first = start(cluster.node("a"), "orders").unwrap();
    eventually("a sentence that says who lacks the group", || {
        let status = first.report();
        status.role == Role::Waiting && mentions(&status, "no answer from b, c")
    });
    // A survey that timed out also counts as no answer, so the refusals may come later.
    eventually("a refusal from a server that lacks the group", || {
        let error: String = first.report().peers.into_iter().filter_map(|peer| peer.last_error).collect();
        error.contains("does not run the group \"orders\". Start it there, too.")
    });
    let second = start(cluster.node("b"), "orders").unwrap();
    eventually("a wait for the last one", || mentions(&second.report(), "no answer from c."));
    cluster.put("c", "k", "c works").unwrap();
    let third = start(cluster.node("c"), "orders").unwrap();
    put(&second, "k", "all have answered").unwrap();
    assert_eq!(get(&third, "k").as_deref(), Some("all have answered"));
    eventually("three votes", || first.report().voters == 3);
}

#[test]
fn a_group_closes_and_starts_again_while_its_node_and_the_others_go_on() {
    let cluster = Cluster::start_all(&["a"]);
    let node = cluster.node("a");
    let orders = start(node, "orders").unwrap();
    let stock = start(node, "stock").unwrap();
    put(&orders, "k", "1").unwrap();
    assert_eq!(code(start(node, "orders").map(drop)), Code::Locked);
    orders.close();
    assert_eq!(node.report().groups, ["stock"]);
    put(&stock, "k", "2").unwrap();
    cluster.put("a", "k", "3").unwrap();
    assert_eq!(get(&start(node, "orders").unwrap(), "k").as_deref(), Some("1"));
}

#[test]
fn a_group_that_is_stuck_or_lost_its_log_stops_no_other() {
    let mut cluster = Cluster::start_all(&["a"]);
    let mut config = group("stuck");
    config.machine = MachineKind::Hosted;
    // Nobody polls it, so its applying thread waits once the window is full.
    let stuck = cluster.node("a").start_group(config, Arc::new(Events::default())).unwrap();
    let orders = start(cluster.node("a"), "orders").unwrap();
    put(&orders, "k", "v").unwrap();
    let (told, answers) = std::sync::mpsc::channel();
    for _ in 0..limits::APPLY_WINDOW_COMMANDS + 10 {
        let told = told.clone();
        let reply = Reply::Call(Box::new(move |outcome| drop(told.send(outcome))));
        stuck.submit(Bytes::from_static(b"x"), LONG, reply).unwrap();
    }
    let lag = || stuck.report().apply_lag as usize;
    eventually("a full window", || lag() >= limits::APPLY_WINDOW_COMMANDS);
    put(&orders, "k", "while the other is stuck").unwrap();
    cluster.put("a", "k", "here, too").unwrap();
    assert!(answers.try_recv().is_err(), "the stuck one answers nothing");
    cluster.stop("a");
    std::fs::remove_dir_all(cluster.data_dir("a").join("group-orders/group-0/log")).unwrap();
    cluster.start("a");
    let orders = start(cluster.node("a"), "orders").unwrap();
    eventually("the problem", || mentions(&orders.report(), "The log of this node is gone"));
    assert_eq!(cluster.get("a", "k").unwrap().as_deref(), Some("here, too"));
    assert!(cluster.node("a").report().problem.is_none());
}

#[test]
fn what_cannot_be_a_group_is_refused() {
    let mut cluster = Cluster::start_all(&["a"]);
    let node = cluster.node("a");
    assert_eq!(code(start(node, "../b").map(drop)), Code::Invalid);
    let orders = start(node, "orders").unwrap();
    assert!(start(&orders, "inner").err().unwrap().message.contains("Start this one on the node"));
    let config = cluster.config("a");
    assert_eq!(code(node.start_group(config, Arc::new(Events::default())).map(drop)), Code::Invalid, "it has no name");
    assert_eq!(code(Node::start(group("alone"), Arc::new(Events::default())).map(drop)), Code::Invalid);
    let node = cluster.nodes.remove("a").unwrap();
    node.close();
    assert_eq!(code(start(&node, "stock").map(drop)), Code::Closed);
}

#[test]
fn groups_are_checked_with_their_node_s_directory_and_alone() {
    let mut cluster = Cluster::start_all(&["a"]);
    let orders = start(cluster.node("a"), "orders").unwrap();
    put(&orders, "k", "v").unwrap();
    cluster.stop("a");
    let found = |directory: std::path::PathBuf| {
        let scratch = tempfile::tempdir().unwrap();
        let parts = Offline::open(&directory).unwrap().verify(scratch.path());
        parts
            .into_iter()
            .map(|part| (part.name, part.found.map_err(|failure| failure.message)))
            .collect::<BTreeMap<_, _>>()
    };
    let whole = found(cluster.data_dir("a"));
    assert!(whole.values().all(Result::is_ok), "{whole:?}");
    let directory = cluster.data_dir("a").join("group-orders");
    let alone = found(directory.clone());
    assert_eq!(alone["log"], whole["orders/log"]);
    assert!(alone["log"].as_ref().unwrap().contains("with 1 commands"), "{alone:?}");
    std::fs::write(directory.join("node"), "rubbish").unwrap();
    let damaged = found(cluster.data_dir("a"));
    assert!(damaged["orders/node"].is_err() && damaged["node"].is_ok(), "{damaged:?}");
}

#[test]
fn the_leaders_of_groups_are_chosen_apart_and_a_dead_server_s_groups_go_on() {
    let mut cluster = Cluster::start_all(&NAMES);
    let orders = everywhere(&cluster, "orders");
    put(&orders["a"], "k", "v").unwrap();
    eventually("three votes", || orders["a"].report().voters == 3);
    let leader = cluster.leader();
    let other = NAMES.iter().find(|name| **name != leader).unwrap();
    block_on(orders[*other].transfer_leader(other, LONG)).unwrap();
    eventually("a leader of its own", || orders[&leader].leader().as_deref() == Some(*other));
    assert_eq!(cluster.leader(), leader);
    cluster.stop(other);
    let left = NAMES.iter().find(|name| **name != leader && *name != other).unwrap();
    put(&orders[*left], "k", "without its leader").unwrap();
    assert_eq!(get(&orders[&leader], "k").as_deref(), Some("without its leader"));
}

fn voters(node: &Node) -> usize {
    node.report().voters
}

#[test]
fn a_server_that_is_removed_leaves_the_groups_too_and_one_that_cannot_follow_is_named() {
    let mut cluster = Cluster::start_all(&NAMES);
    let orders = everywhere(&cluster, "orders");
    let stock = everywhere(&cluster, "stock");
    for name in NAMES {
        put(&orders[name], "k", "v").unwrap();
        put(&stock[name], "k", "v").unwrap();
        eventually("three votes", || [cluster.node(name), &orders[name], &stock[name]].map(voters) == [3; 3]);
    }
    cluster.stop("c");
    stock["b"].close();
    eventually("a group without a leader", || stock["a"].leader().is_none());
    let remove = || block_on(cluster.node("a").remove_member("c", LONG));

    let failure = remove().unwrap_err();
    assert!(failure.message.contains("remove it again. Group \"stock\": "), "{failure}");
    eventually("the others go on without c", || [cluster.node("a"), &orders["a"]].map(voters) == [2; 2]);
    assert_eq!(voters(&stock["a"]), 3);

    let _back = start(cluster.node("b"), "stock").unwrap();
    put(&stock["a"], "k", "a majority again").unwrap();
    eventually("the rest of the removal", || remove().is_ok());
    eventually("two votes", || voters(&stock["a"]) == 2);
    for name in ["a", "b"] {
        let refusal = block_on(cluster.node(name).remove_member("c", LONG)).unwrap_err();
        assert_eq!(refusal.message, "There is no member \"c\".");
    }

    block_on(orders["a"].remove_member("b", LONG)).unwrap();
    assert_eq!([cluster.node("a"), &stock["a"]].map(voters), [2; 2], "a group's removal is its own");
}

/// The others' connections stayed with the closed group, so the new one never got a request for a vote, nor a forwarded
/// write.
#[test]
fn a_group_that_is_started_again_is_reached_by_the_other_servers() {
    let cluster = Cluster::start_all(&["a", "b"]);
    let mut orders = everywhere(&cluster, "orders");
    for (name, other) in [("a", "b"), ("b", "a")] {
        put(&orders[other], "k", name).unwrap();
        orders[name].close();
        orders.insert(name.into(), start(cluster.node(name), "orders").unwrap());
        eventually("its lead", || block_on(orders[name].transfer_leader(name, LONG)).is_ok());
        put(&orders[other], "k", "forwarded").unwrap();
    }
}
