//! Servers that list each other but belong to different clusters.

use std::sync::Arc;

use quorate_engine::node::Node;
use quorate_engine::partitions::Layout;
use quorate_engine::{Code, NodeConfig};

use crate::support::status::{has_problem, shows};
use crate::support::{Cluster, Events, says};

/// Leaves `name` with the data of a cluster of its own.
fn run_alone(cluster: &mut Cluster, name: &str) {
    let mut config = cluster.config(name);
    config.servers.retain(|server, _| server == name);
    cluster.nodes.insert(name.into(), Node::start(config, Arc::new(Events::default())).unwrap());
    cluster.put(name, "k", name).unwrap();
    cluster.stop(name);
}

fn refuses_writes(cluster: &Cluster, name: &str) {
    let refused = cluster.put(name, "k", "split").unwrap_err();
    assert!(refused.code == Code::Unavailable && refused.message.contains("belongs to another cluster"), "{refused}");
    assert_eq!(cluster.get(name, "k").unwrap().as_deref(), Some(name));
}

fn lone_servers_refuse_writes_until_one_cluster_is_left(tune: fn(&mut NodeConfig)) {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    cluster.tune = tune;
    ["a", "b", "c"].iter().for_each(|name| run_alone(&mut cluster, name));
    cluster.start("a");
    for name in ["b", "c"] {
        cluster.start(name);
        // From its very first write on.
        refuses_writes(&cluster, name);
    }
    says(cluster.node("a"), &format!("and c at {} belongs to another cluster", cluster.servers["c"]));
    shows(cluster.node("a"), |status| {
        status.writes_refused.as_ref().is_some_and(|why| why.starts_with("This server belongs"))
    });
    assert!(cluster.node("a").metrics().contains("\nquorate_foreign_peers 2\n"));
    ["b", "c"].iter().for_each(|name| cluster.stop(name));
    refuses_writes(&cluster, "a");
    for name in ["b", "c"] {
        cluster.wipe(name);
        cluster.start(name);
    }
    shows(cluster.node("a"), |status| status.foreign_peers.is_empty() && status.writes_refused.is_none());
    cluster.settle();
    cluster.put("b", "after", "v").unwrap();
    assert_eq!(cluster.get("c", "k").unwrap().as_deref(), Some("a"));
}

#[test]
fn lone_servers_refuse_writes() {
    lone_servers_refuse_writes_until_one_cluster_is_left(|_| {});
}

#[test]
fn lone_servers_refuse_writes_to_partitions() {
    lone_servers_refuse_writes_until_one_cluster_is_left(|config| {
        config.partitions = Some(Layout { replicas: 1, split_keys: Vec::new(), everywhere: Vec::new() });
    });
}

#[test]
fn a_majority_reports_a_stray_server_and_keeps_writing() {
    let mut cluster = Cluster::start_all(&["a", "b", "c"]);
    cluster.stop("c");
    cluster.wipe("c");
    // At another address, so that the others do not reach it while it is empty.
    let address = cluster.servers.insert("c".into(), crate::support::free_address()).unwrap();
    run_alone(&mut cluster, "c");
    cluster.servers.insert("c".into(), address);
    cluster.start("c");
    refuses_writes(&cluster, "c");
    for name in ["a", "b"] {
        shows(cluster.node(name), |status| status.foreign_peers.first().is_some_and(|peer| peer.name == "c"));
        shows(cluster.node(name), |status| has_problem(status, "This server belongs to cluster"));
        cluster.put(name, "k", "v").unwrap();
    }
}
