//! Nodes that come and go in virtual time, on a [`Network`] that the test controls.

use std::collections::BTreeMap;
use std::panic::Location;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::NodeConfig;
use quorate_engine::disk::{Disk, OsDisk};
use quorate_engine::hosted::Bounds;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::{Machine, Node};
use quorate_engine::surroundings::{Chance, Delays, Surroundings, enter};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::Events;
use super::inline::{Dice, NAMES, SlowSync, TIMEOUT, small_log};
use super::network::{Network, host_of};

/// Seeded randomness, and a wall clock that follows virtual time.
struct Seeded(Dice, Instant);

impl Chance for Seeded {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn wall_ms(&self) -> u64 {
        self.0.wall_ms() + self.1.elapsed().as_millis() as u64
    }
}

/// Runs `test` in virtual time.
pub fn simulate(test: impl Future<Output = ()>) {
    super::show_log();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let _chance = enter(Arc::new(Seeded(Dice(AtomicU64::new(7)), runtime.block_on(async { Instant::now() }))));
    runtime.block_on(Box::pin(test));
}

/// Runs `test` with the servers a, b and c, none of them started yet. They take snapshots often.
pub fn run(test: impl AsyncFnOnce(&mut Fleet)) {
    simulate(async {
        let mut fleet = Fleet::new("abc", small_log);
        test(&mut fleet).await;
        for node in fleet.nodes.values() {
            node.close_inline().await;
        }
    });
}

/// What the nodes log during `work`.
pub async fn logged(work: impl Future<Output = ()>) -> String {
    let log = tempfile::NamedTempFile::new().unwrap();
    // With a single dispatcher, tracing lets other tests' threads disable a log statement for this one too.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    work.await;
    std::fs::read_to_string(log.path()).unwrap()
}

pub fn address(name: &str) -> String {
    format!("{name}.invalid:1")
}

pub fn client_address(name: &str) -> String {
    format!("{name}.invalid:2")
}

pub async fn pause(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

pub async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

pub async fn put(node: &Node) {
    let outcome = node.write(Txn::put("k", "v").encode().unwrap().into(), TIMEOUT).await;
    assert!(outcome.is_ok(), "{outcome:?} {}", node.status());
}

/// The members that `node` knows, non-voters in parentheses: `a b c (r)`.
pub fn members(node: &Node) -> String {
    let mut all: Vec<_> = node.inspect().members.into_iter().map(|(_, member, votes)| (member.name, votes)).collect();
    all.sort();
    Vec::from_iter(all.into_iter().map(|(name, votes)| if votes { name } else { format!("({name})") })).join(" ")
}

async fn poll(limit: Duration, mut holds: impl FnMut() -> bool, failure: impl Fn() -> String) {
    let deadline = Instant::now() + limit;
    while !holds() {
        assert!(Instant::now() < deadline, "Timed out after {limit:?} of virtual time: {}", failure());
        pause(50).await;
    }
}

/// Waits until `holds`, or panics with the caller's location.
#[track_caller]
pub fn until(holds: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let caller = Location::caller();
    poll(TIMEOUT * 3, holds, move || caller.to_string())
}

/// Waits until `holds` for `node`, or panics with its status.
pub async fn await_node(node: &Node, holds: impl Fn(&Node) -> bool) {
    poll(TIMEOUT * 2, || holds(node), || node.status()).await;
}

/// The servers of one cluster. Where a string lists several, each letter is a name.
pub struct Fleet {
    /// The running ones.
    pub nodes: BTreeMap<String, Node>,
    pub network: Network,
    /// Those of all nodes.
    pub events: Arc<Events>,
    /// Has the last word on the configuration.
    pub tune: fn(&mut NodeConfig),
    base: Box<dyn Fn(&mut NodeConfig)>,
    voters: &'static str,
    root: TempDir,
}

impl Fleet {
    /// A cluster that `voters` will bootstrap, with a configuration that `base` adjusts.
    pub fn new(voters: &'static str, base: impl Fn(&mut NodeConfig) + 'static) -> Fleet {
        let root = tempfile::tempdir().unwrap();
        let base = Box::new(base);
        let events = Arc::default();
        Fleet { nodes: BTreeMap::new(), network: Network::default(), events, tune: |_| {}, base, voters, root }
    }

    /// Lists the first voters and `name`, which joins if it is not one of them.
    pub fn config(&self, name: &str) -> NodeConfig {
        let servers = self.voters.chars().map(String::from).map(|voter| (voter.clone(), address(&voter))).collect();
        let mut config = NodeConfig::new(name, servers, self.dir(name));
        config.join_only = config.servers.insert(name.into(), address(name)).is_none();
        config.insecure = true;
        (self.base)(&mut config);
        (self.tune)(&mut config);
        config
    }

    pub fn dir(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub async fn start(&mut self, config: NodeConfig) -> &Node {
        self.start_delayed(config, Arc::new(SlowSync)).await
    }

    pub async fn start_delayed(&mut self, config: NodeConfig, delays: Arc<dyn Delays>) -> &Node {
        self.start_on(config, Arc::new(OsDisk), delays).await
    }

    pub async fn start_on(&mut self, config: NodeConfig, disk: Arc<dyn Disk>, delays: Arc<dyn Delays>) -> &Node {
        self.launch(config, Machine::KeyValue, disk, delays).await
    }

    pub async fn start_machine(&mut self, config: NodeConfig, machine: Machine) -> &Node {
        self.launch(config, machine, Arc::new(OsDisk), Arc::new(SlowSync)).await
    }

    async fn launch(
        &mut self,
        config: NodeConfig,
        machine: Machine,
        disk: Arc<dyn Disk>,
        delays: Arc<dyn Delays>,
    ) -> &Node {
        let name = config.name.clone();
        let wire = self.network.wire(host_of(config.address()));
        let around = Surroundings { wire, disk, delays, host_bounds: Bounds::default() };
        let node = Node::start_inline(config, machine, self.events.clone(), around).await.unwrap();
        self.nodes.insert(name.clone(), node);
        self.node(&name)
    }

    pub async fn start_each(&mut self, names: &str) {
        for name in names.chars() {
            self.start(self.config(&name.to_string())).await;
        }
    }

    pub async fn start_voters(&mut self) {
        self.start_each(self.voters).await;
        put(self.node("a")).await;
        pass(2).await;
    }

    /// Lets the running servers bootstrap with the voter `name`, which says that it is empty and is then lost.
    pub async fn lose_at_bootstrap(&mut self, name: &str) {
        self.start(NodeConfig { join_only: true, ..self.config(name) }).await;
        let deadline = Instant::now() + TIMEOUT;
        while self.nodes.values().all(|node| node.inspect().cluster.is_none()) {
            assert!(Instant::now() < deadline, "{}", self.node(name).status());
            pause(1).await;
        }
        self.kill(name).await;
        self.wipe(name);
    }

    pub async fn close(&mut self, name: &str) {
        self.nodes.remove(name).unwrap().close_inline().await;
    }

    /// Closes them all at once.
    pub async fn close_each(&mut self, names: &str) {
        let nodes = Vec::from_iter(names.chars().map(|name| self.nodes.remove(&name.to_string()).unwrap()));
        join_all(nodes.iter().map(Node::close_inline)).await;
    }

    /// Stops a node without letting it tell anyone.
    pub async fn kill(&mut self, name: &str) {
        self.network.crash(name);
        self.close(name).await;
    }

    pub fn wipe(&self, name: &str) {
        std::fs::remove_dir_all(self.dir(name)).unwrap();
    }

    pub fn node(&self, name: &str) -> &Node {
        &self.nodes[name]
    }

    /// Of a, b and c: the leader, then the followers.
    pub fn roles(&self) -> [&'static str; 3] {
        let mut names = NAMES;
        let leader = self.node("a").leader().unwrap();
        names.sort_by_key(|name| *name != leader);
        names
    }

    pub async fn lead(&self, name: &str) {
        self.node(name).transfer_leader(name, TIMEOUT).await.unwrap();
        pass(1).await;
    }

    /// Compares only names, so a founder that missed the bootstrap may still be joining under a new id.
    pub async fn await_members(&self, expected: &str) {
        await_node(self.node("a"), |node| members(node) == expected).await;
    }

    pub async fn await_status(&self, name: &str, text: &str) {
        await_node(self.node(name), |node| super::status::mentions(&node.report(), text)).await;
    }
}
