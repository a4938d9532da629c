//! Clusters in which some nodes report an earlier cluster version.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::cluster_version::CLUSTER_VERSION;
use quorate_base::error::Code;
use quorate_base::machine::Outcome;
use quorate_fixtures::{await_value, free_address};
use quorate_session::config::NodeConfig;
use quorate_session::session::Consistency;
use quorate_store::kv::op::{GetAnswer, Read, Txn};
use tempfile::TempDir;

use crate::node::{LeaderEvent, Node, Observer};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Silent;

impl Observer for Silent {
    fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}
    fn leader(&self, _event: &LeaderEvent) {}
}

struct Cluster {
    root: TempDir,
    servers: BTreeMap<String, String>,
    nodes: BTreeMap<String, Node>,
    runtime: tokio::runtime::Runtime,
}

impl Cluster {
    fn start(names: &[&str], version: u16) -> Cluster {
        let servers = names.iter().map(|name| (name.to_string(), free_address()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let root = tempfile::tempdir().unwrap();
        let servers = servers.collect();
        let mut cluster = Cluster { root, servers, nodes: BTreeMap::new(), runtime };
        names.iter().for_each(|name| cluster.run(name, version));
        cluster.eventually("three votes", |nodes| nodes.values().all(|node| node.report().voters == 3));
        cluster
    }

    /// Starts `name` with a release of `cluster_version`, in place of the one that runs.
    fn run(&mut self, name: &str, version: u16) {
        drop(self.nodes.remove(name));
        let mut config = NodeConfig::new(name, self.servers.clone(), self.root.path().join(name));
        config.level = version;
        self.nodes.insert(name.into(), Node::start(config, Arc::new(Silent)).unwrap());
    }

    fn eventually(&self, what: &str, mut holds: impl FnMut(&BTreeMap<String, Node>) -> bool) {
        await_value(what, || Vec::from_iter(self.nodes.values().map(Node::status)), |_| holds(&self.nodes));
    }

    fn add(&self, node: &str, key: &str) {
        let put = Txn::put(key.to_string(), "here").encode().unwrap().into();
        self.runtime.block_on(self.nodes[node].write(put, TIMEOUT)).unwrap();
    }

    fn count_up(&self, node: &str, time_limit: Duration) -> Outcome {
        let add = Txn::add("n", 1).encode().unwrap().into();
        self.runtime.block_on(self.nodes[node].write(add, time_limit))
    }

    fn has(&self, node: &str, key: &str) -> bool {
        let read = Read::Get { key: key.as_bytes().to_vec().into() }.encode().into();
        let answer = self.runtime.block_on(self.nodes[node].read(Consistency::Linearizable, read, TIMEOUT)).unwrap();
        GetAnswer::decode(answer).unwrap().found.is_some()
    }
}

/// Whether `node` uses the cluster version `level`, and the members `behind` hold back the next.
fn is_at(node: &Node, level: u16, behind: &str) -> bool {
    let status = node.report();
    status.level == level && status.level_behind.join(", ") == behind
}

fn says(node: &Node, what: &str) -> bool {
    let status = node.report();
    let errors = status.peers.into_iter().map(|peer| peer.last_error);
    let past = status.last_problems.into_iter().map(|(problem, _)| problem);
    errors.chain([status.problem, status.waiting_for]).flatten().chain(past).any(|text| text.contains(what))
}

#[test]
fn a_cluster_uses_a_level_when_its_last_member_knows_it_and_keeps_it() {
    let mut cluster = Cluster::start(&["a", "b", "c"], 0);
    for (name, behind) in [("a", "b, c"), ("b", "c")] {
        cluster.run(name, CLUSTER_VERSION);
        cluster.eventually(behind, |nodes| is_at(&nodes[name], 0, behind));
        let refused = cluster.nodes[name].core().require(CLUSTER_VERSION, "Counting backwards").unwrap_err();
        assert_eq!(refused.code, Code::Unavailable);
        assert!(refused.message.starts_with("Counting backwards needs cluster version 4"), "{refused}");
        assert!(refused.message.contains(&format!("(not yet {behind})")), "{refused}");
        // Members of the old release would refuse it, and end with another state.
        cluster.eventually("the refusal to count", |_| {
            let refused = cluster.count_up(name, Duration::from_millis(100)).unwrap_err();
            refused.code == Code::Unavailable && refused.message.contains(&format!("(not yet {behind})"))
        });
        cluster.add(name, name);
    }
    cluster.run("c", CLUSTER_VERSION);
    cluster.eventually("level 4", |nodes| nodes.values().all(|node| is_at(node, 4, "")));
    assert_eq!(cluster.nodes["c"].core().require(CLUSTER_VERSION, "Counting backwards"), Ok(()));
    assert!(cluster.has("c", "a") && cluster.has("c", "b") && !cluster.has("c", "n"));
    cluster.count_up("c", TIMEOUT).unwrap();
    assert!(cluster.has("a", "n"));
    let marked = |name: &str| fs::read_to_string(cluster.root.path().join(name).join("node")).unwrap();
    cluster.eventually("the mark that earlier releases refuse", |_| {
        ["a", "b", "c"].iter().all(|name| marked(name).starts_with("quorate-node 6\n"))
    });

    // An isolated node can learn the version only from its disk: first from its state, then from a snapshot.
    cluster.runtime.block_on(cluster.nodes["a"].snapshot(TIMEOUT)).unwrap();
    cluster.nodes.clear();
    for lost in ["nothing", "group-0/state"] {
        let _absent = fs::remove_dir_all(cluster.root.path().join("a").join(lost));
        cluster.run("a", CLUSTER_VERSION);
        cluster.eventually("level 4 of a node that is alone", |nodes| nodes["a"].report().level == 4);
        cluster.nodes.clear();
    }
}

#[test]
fn an_older_release_is_refused_by_name_as_newcomer_and_as_member() {
    let mut cluster = Cluster::start(&["a", "b", "c"], CLUSTER_VERSION);
    cluster.eventually("level 4", |nodes| nodes.values().all(|node| node.report().level == 4));
    let address = free_address();
    cluster.servers.insert("d".into(), address.clone());
    cluster.run("d", 0);
    let sentence = "Node \"d\" runs an older release than its cluster: it supports cluster version 0, \
         and the cluster uses version 4.";
    cluster.eventually("the refusal of d", |nodes| says(&nodes["d"], sentence));
    let added = cluster.runtime.block_on(cluster.nodes["a"].add_member("d", &address, true, TIMEOUT)).unwrap_err();
    assert!(added.message.contains("runs an older release than its cluster"), "{added}");
    // A member whose disk was replaced together with its release, by an older one.
    drop(cluster.nodes.remove("c"));
    fs::remove_dir_all(cluster.root.path().join("c")).unwrap();
    cluster.run("c", 1);
    cluster.eventually("the refusal of c", |nodes| says(&nodes["c"], "Node \"c\" runs an older release"));
    cluster.run("c", CLUSTER_VERSION);
    cluster.run("d", CLUSTER_VERSION);
    cluster.add("c", "k");
    assert!(cluster.has("d", "k"));
}

/// Every member of an earlier release used to count as behind, whichever version was needed. A node that was still
/// catching up then took its cluster for one without version 2.
#[test]
fn only_members_that_lack_the_needed_version_are_named() {
    let mut cluster = Cluster::start(&["a", "b", "c"], 1);
    cluster.eventually("level 1", |nodes| nodes.values().all(|node| node.report().level == 1));
    cluster.run("b", 2);
    cluster.run("a", CLUSTER_VERSION);
    let names = |node: &Node, version, who| node.core().require(version, "This").unwrap_err().message.contains(who);
    cluster.eventually("only c to hold back version 2", |nodes| {
        let node = &nodes["a"];
        is_at(node, 1, "c") && names(node, 2, "(not yet c)") && names(node, 3, "(not yet b, c)")
    });
    cluster.run("c", 2);
    cluster.eventually("level 2", |nodes| is_at(&nodes["a"], 2, "b, c"));
    assert_eq!(cluster.nodes["a"].core().require(2, "This"), Ok(()));
}
