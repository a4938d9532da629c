//! Servers that can be lost and replaced, and a small bank to run on them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::config::ClientPort;
use quorate_engine::disk::OsDisk;
use quorate_engine::kv::op::{CountAnswer, GetAnswer, Read, Txn, TxnOutcome, Written};
use quorate_engine::node::{Machine, Node};
use quorate_engine::partitions::{Layout, PartitionStatus, SplitOptions};
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::{Chance, Surroundings, enter};
use quorate_engine::{Failure, NodeConfig, recovery};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::clients::network::Network;
use crate::clients::world::{RECORD, address, command, outcome, pause, until};
use crate::support::inline::{Dice, SlowSync};
use crate::support::{Events, show_log};

pub const LONG: Duration = Duration::from_secs(120);
/// Their balances add up to 0. Every server has the first.
pub const ACCOUNTS: [&str; 4] = ["_bank", "anna", "hugo", "zoe"];

/// A wall clock that follows the runtime's, since recovered revisions come from it.
struct Running(Dice, Instant);

impl Chance for Running {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn wall_ms(&self) -> u64 {
        self.0.wall_ms() + self.1.elapsed().as_millis() as u64
    }
}

pub fn simulate(test: impl Future<Output = ()>) {
    show_log();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let _chance = enter(Arc::new(Running(Dice(AtomicU64::new(7)), runtime.block_on(async { Instant::now() }))));
    runtime.block_on(Box::pin(test));
}

pub fn layout(split_keys: &[&str]) -> Option<Layout> {
    let borders = split_keys.iter().map(|key| key.as_bytes().into()).collect();
    Some(Layout { replicas: 3, borders, everywhere: vec![b"_".into()] })
}

pub fn forced() -> SplitOptions {
    SplitOptions { force: true, everywhere: vec![b"_".into()], ..SplitOptions::default() }
}

/// Servers are named by single letters, so a string lists several.
pub struct Site {
    pub nodes: BTreeMap<char, Node>,
    pub network: Network,
    pub tune: fn(&mut NodeConfig),
    names: &'static str,
    layout: Option<Layout>,
    root: TempDir,
}

impl Site {
    pub fn new(names: &'static str, layout: Option<Layout>) -> Site {
        let root = tempfile::tempdir().unwrap();
        Site { nodes: BTreeMap::new(), network: Network::default(), tune: |_| {}, names, layout, root }
    }

    pub async fn running(names: &'static str, layout: Option<Layout>) -> Site {
        let mut site = Site::new(names, layout);
        site.start(names).await;
        site.settle().await;
        site
    }

    /// A new cluster of the server "a".
    pub async fn restored(&self, backup: &Path) -> Site {
        let mut site = Site::new("a", self.layout.clone());
        recovery::restore(backup, &site.dir('a'), None).unwrap();
        site.start("a").await;
        site
    }

    pub fn dir(&self, name: char) -> PathBuf {
        self.root.path().join(name.to_string())
    }

    /// The server that all requests go through.
    pub fn a(&self) -> &Node {
        &self.nodes[&'a']
    }

    pub async fn start(&mut self, names: &str) {
        for letter in names.chars() {
            let servers = self.names.chars().map(|name| (name.to_string(), format!("{name}.invalid:1"))).collect();
            let name = letter.to_string();
            let mut config = NodeConfig::new(&name, servers, self.dir(letter));
            (config.insecure, config.log_bytes, config.partitions) = (true, 256 << 10, self.layout.clone());
            config.clients = Some(ClientPort { tokens: vec![RECORD.into()], ..ClientPort::new(address(&name)) });
            (self.tune)(&mut config);
            let (wire, disk, delays) = (self.network.wire(&name), Arc::new(OsDisk), Arc::new(SlowSync));
            let around = Surroundings { wire, disk, delays, host_bounds: Default::default() };
            let node = Node::start_inline(config, Machine::KeyValue, Arc::new(Events::default()), around).await;
            self.nodes.insert(letter, node.unwrap());
        }
    }

    pub async fn stop(&mut self, names: &str) {
        let nodes: Vec<Node> = names.chars().map(|name| self.nodes.remove(&name).unwrap()).collect();
        join_all(nodes.iter().map(Node::close_inline)).await;
    }

    /// Restarts "a" without its replicas of `partitions`.
    pub async fn lose(&mut self, partitions: &[u16]) {
        self.stop("a").await;
        for number in partitions {
            std::fs::remove_dir_all(self.dir('a').join(format!("group-partition-{number}"))).unwrap();
        }
        self.start("a").await;
    }

    /// Waits until every partition has a leader and all its replicas.
    pub async fn settle(&self) {
        self.a().barrier(Consistency::Linearizable, LONG).await.unwrap();
        let settled = |one: &PartitionStatus| {
            one.joining.len() + one.leaving.len() + one.problems.len() == 0
                && one.servers.len() == self.nodes.len().min(self.layout.as_ref().map_or(3, |it| it.replicas))
                && one.leader.as_ref() == one.servers.first()
        };
        until(|| self.a().partitions().iter().all(settled)).await;
    }

    pub async fn pin(&self, partition: u16, servers: &str) {
        self.a().move_partition(partition, servers.chars().map(String::from).collect(), LONG).await.unwrap();
    }

    pub async fn split(&self, key: &str) {
        self.a().split(key.into(), forced(), LONG).await.unwrap();
    }

    pub async fn backup(&self) -> PathBuf {
        let answer = self.a().backup(LONG).await.unwrap();
        let written = Path::new(str::from_utf8(&answer[8..]).unwrap());
        let file = self.root.path().join(written.file_name().unwrap());
        std::fs::rename(written, &file).unwrap();
        file
    }

    pub async fn write(&self, txn: Txn) -> TxnOutcome {
        outcome(self.a().write(command(&txn), LONG).await)
    }

    pub async fn put(&self, key: &'static str, value: &'static str) -> u64 {
        self.write(Txn::put(key, value)).await.revision
    }

    pub async fn get(&self, key: &'static str) -> Option<String> {
        let answer = self.a().read(Consistency::Linearizable, Read::Get { key: key.into() }.encode().into(), LONG);
        let entry = GetAnswer::decode(answer.await.unwrap()).unwrap().found?;
        Some(String::from_utf8(entry.value.into()).unwrap())
    }

    pub async fn count(&self) -> u64 {
        let read = Read::Count { prefix: "".into() }.encode().into();
        CountAnswer::decode(self.a().read(Consistency::Linearizable, read, LONG).await.unwrap()).unwrap().count
    }

    /// A write, so that it also shows that no intent or seal is left on `key`.
    pub async fn balance(&self, key: &'static str) -> i64 {
        let [Written::Number(number)] = self.write(Txn::add(key, 0)).await.results[..] else { panic!("no number") };
        number
    }

    pub async fn total(&self) -> i64 {
        join_all(ACCOUNTS.map(|account| self.balance(account))).await.into_iter().sum()
    }

    /// Runs `work` during transfers, none of which may fail.
    pub async fn under_load<T>(&self, work: impl Future<Output = T>) -> T {
        let done = Cell::new(false);
        let transfers = async |(from, to): (usize, usize), amount: i64| {
            while !done.get() {
                let writes = [Txn::add(ACCOUNTS[from], -amount).writes, Txn::add(ACCOUNTS[to], amount).writes].concat();
                self.write(Txn { writes, ..Txn::default() }).await;
                pause(5).await;
            }
        };
        let work = async { (work.await, done.set(true)).0 };
        tokio::join!(biased; transfers((0, 2), 1), transfers((1, 3), 1_000), work).2
    }
}

#[track_caller]
pub fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, Failure>, words: &str) {
    let failure = outcome.unwrap_err();
    assert!(failure.message.contains(words), "{failure}");
}
