//! A cluster of real nodes in one process: real ports on loopback, real disks in a temporary directory.
#![allow(dead_code, clippy::unwrap_used)]

#[path = "../../../../raft/tests/support/certificates.rs"]
pub mod certificates;
pub mod fleet;
#[path = "../../../../raft/tests/support/hooked_disk.rs"]
pub mod hooked_disk;
pub mod host;
pub mod inbox;
pub mod inline;
pub mod network;
pub mod slow_disk;
pub mod small_volume;
pub mod status;
pub mod store;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::NodeConfig;
use quorate_engine::error::{Code, Failure};
use quorate_engine::kv::op::{Condition, GetAnswer, Read, Txn, TxnOutcome};
use quorate_engine::machine::Outcome;
use quorate_engine::node::{AuditKind, LeaderEvent, Node, Observer};
use quorate_engine::session::Consistency;
use quorate_fixtures::await_value;
pub use quorate_fixtures::{eventually, free_address};
use tempfile::TempDir;

/// Long enough for anything that works.
pub const LONG: Duration = Duration::from_secs(30);

/// Keeps a node's leader events, its audit entries, and its clients' queries with their tickets.
#[derive(Default)]
pub struct Events(pub Mutex<Vec<LeaderEvent>>, pub Mutex<Vec<(AuditKind, String)>>, pub Mutex<Vec<(u64, Bytes)>>);

impl Observer for Events {
    fn completed(&self, outcomes: Vec<(u64, Outcome)>) {
        panic!("nobody submitted by ticket: {outcomes:?}");
    }

    fn leader(&self, event: &LeaderEvent) {
        self.0.lock().push(event.clone());
    }

    fn audited(&self, kind: AuditKind, entry: &str) {
        self.1.lock().push((kind, entry.into()));
    }

    fn asked(&self, _ticket: u64, from: &str, question: Bytes) -> Result<(), Failure> {
        if !from.is_empty() {
            return Err(Failure::new(Code::Unavailable, "This server's application does not accept peer requests."));
        }
        let mut queries = quorate_engine::codec::Reader::new(question);
        while queries.remaining() > 0 {
            let ticket = queries.u64()?;
            let _left_ms = queries.u32()?;
            self.2.lock().push((ticket, queries.bytes()?));
        }
        Ok(())
    }
}

/// Waits for a future on this thread.
pub fn block_on<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// Waits until a problem in the status of `node` contains `what`.
#[track_caller]
pub fn says(node: &Node, what: &str) {
    await_value(what, || node.report(), |found| status::mentions(found, what));
}

/// Copies a directory.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &target),
            // A log file may be given back while a running node is copied.
            false => drop(fs::copy(entry.path(), target)),
        }
    }
}

/// With QUORATE_LOG=debug (or another level) in the environment, the log of a failing test is shown.
pub fn show_log() {
    if let Some(level) = std::env::var("QUORATE_LOG").ok().and_then(|level| level.parse::<tracing::Level>().ok()) {
        // Only the first test of a process gets to set it.
        drop(tracing_subscriber::fmt().with_max_level(level).with_test_writer().try_init());
    }
}

/// Nodes by name, some of them running.
pub struct Cluster {
    directory: TempDir,
    pub servers: BTreeMap<String, String>,
    pub nodes: BTreeMap<String, Node>,
    pub tune: fn(&mut NodeConfig),
}

impl Cluster {
    /// `names`, none of them running.
    pub fn new(names: &[&str]) -> Cluster {
        show_log();
        let servers = names.iter().map(|name| (name.to_string(), free_address())).collect();
        Cluster { directory: tempfile::tempdir().unwrap(), servers, nodes: BTreeMap::new(), tune: |_| {} }
    }

    /// `names`, all of them running.
    pub fn start_all(names: &[&str]) -> Cluster {
        Cluster::start_tuned(names, |_| {})
    }

    /// `names`, all of them running with a configuration that `tune` has adjusted.
    pub fn start_tuned(names: &[&str], tune: fn(&mut NodeConfig)) -> Cluster {
        let mut cluster = Cluster { tune, ..Cluster::new(names) };
        names.iter().for_each(|name| cluster.start(name));
        cluster.settle();
        cluster
    }

    /// Waits until every running node is a voter.
    pub fn settle(&self) {
        eventually("every node voting", || {
            let members = self.node(&self.leader()).report().members;
            self.nodes.values().map(id).all(|id| members.iter().any(|member| member.id == id && member.voter))
        });
        // Seen as voters they may be in a change that is half-way, which needs the former majority, too. The next change waits for it.
        let leader = self.leader();
        if let Some(other) = self.nodes.keys().find(|name| **name != leader) {
            block_on(self.node(&leader).add_member(other, &self.servers[other], true, LONG)).unwrap();
        }
    }

    pub fn config(&self, name: &str) -> NodeConfig {
        let mut config = NodeConfig::new(name, self.servers.clone(), self.data_dir(name));
        config.heartbeat_ms = 50;
        // Outlasts the stalls of a busy machine. Bootstrapping and failover each take up to twice as long.
        config.election_timeout_ms = 1_000;
        // With the default, each node begins by writing 48 MiB of zeros.
        config.log_bytes = 8 << 20;
        (self.tune)(&mut config);
        config
    }

    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn start(&mut self, name: &str) {
        let node = Node::start(self.config(name), Arc::new(Events::default())).unwrap();
        self.nodes.insert(name.to_string(), node);
    }

    /// Closes a node without a handover, so that the others see a crash.
    pub fn stop(&mut self, name: &str) {
        self.nodes[name].skip_handover();
        self.nodes.remove(name).unwrap().close();
    }

    pub fn wipe(&self, name: &str) {
        fs::remove_dir_all(self.data_dir(name)).unwrap();
    }

    pub fn node(&self, name: &str) -> &Node {
        &self.nodes[name]
    }

    /// The name of the leader that all running nodes agree on.
    pub fn leader(&self) -> String {
        let mut agreed = None;
        eventually("agreement on a leader", || {
            let mut leaders: Vec<_> = self.nodes.values().map(Node::leader).collect();
            leaders.dedup();
            agreed = if leaders.len() == 1 { leaders.remove(0) } else { None };
            agreed.is_some()
        });
        agreed.unwrap()
    }

    /// The leader, as all but `except` see it.
    pub fn leader_of_the_others(&self, except: &str) -> String {
        let others = || self.nodes.iter().filter(|(name, _)| *name != except).map(|(_, node)| node.leader());
        eventually("a leader", || others().all(|leader| leader.is_some() && leader == others().next().flatten()));
        others().next().flatten().unwrap()
    }

    pub fn follower(&self) -> String {
        let leader = self.leader();
        self.nodes.keys().find(|name| **name != leader).unwrap().clone()
    }

    pub fn put(&self, node: &str, key: &str, value: &str) -> Result<TxnOutcome, Failure> {
        self.put_within(node, key, value, LONG)
    }

    pub fn put_within(&self, node: &str, key: &str, value: &str, timeout: Duration) -> Result<TxnOutcome, Failure> {
        let command = Txn::put(key.to_string(), value.to_string()).encode()?;
        TxnOutcome::decode(block_on(self.node(node).write(command.into(), timeout))?)
    }

    pub fn put_if_absent(&self, node: &str, key: &str, value: &str) -> TxnOutcome {
        let command = Txn::put_if(key.to_string(), Condition::Absent, value.to_string()).encode().unwrap();
        TxnOutcome::decode(block_on(self.node(node).write(command.into(), LONG)).unwrap()).unwrap()
    }

    pub fn get(&self, node: &str, key: &str) -> Result<Option<String>, Failure> {
        self.get_within(node, key, Consistency::Linearizable, LONG)
    }

    pub fn get_within(
        &self,
        node: &str,
        key: &str,
        how: Consistency,
        timeout: Duration,
    ) -> Result<Option<String>, Failure> {
        let read = Read::Get { key: Bytes::from(key.to_string()) }.encode();
        let answer = GetAnswer::decode(block_on(self.node(node).read(how, read.into(), timeout))?)?;
        Ok(answer.found.map(|entry| String::from_utf8(entry.value.to_vec()).unwrap()))
    }

    /// Waits until `node` itself has applied `key = value`.
    pub fn sees(&self, node: &str, key: &str, value: &str) {
        eventually(&format!("{node} seeing {key} = {value}"), || {
            // It cannot be read while a snapshot is being installed.
            self.get_within(node, key, Consistency::Local, LONG).is_ok_and(|found| found.as_deref() == Some(value))
        });
    }
}

/// The raft id of a node.
pub fn id(node: &Node) -> u64 {
    node.report().id
}

/// What a failure's code is, for assertions.
pub fn code<T: std::fmt::Debug>(result: Result<T, Failure>) -> Code {
    result.unwrap_err().code
}
