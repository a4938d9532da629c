//! Nodes that come and go in virtual time, on a network that can stall.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::NodeConfig;
use quorate_engine::disk::OsDisk;
use quorate_engine::hosted::Bounds;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::{Machine, Node};
use quorate_engine::surroundings::{Surroundings, enter};
use quorate_engine::transport::wire::{Duplex, Listener, Wire};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::Events;
use super::inline::{self, Dice, Memory, NAMES, SlowSync, TIMEOUT};

/// When the connections to each address were last reset.
type Resets = Arc<Mutex<BTreeMap<String, Instant>>>;

/// One process's view of the network.
#[derive(Clone)]
struct Port {
    address: String,
    network: Memory,
    deaf: watch::Receiver<BTreeSet<String>>,
    killed: Arc<AtomicBool>,
    resets: Resets,
    bulk_delay: Duration,
    latency: fn(&str) -> Duration,
}

/// Delays what `from` yields, without limiting its throughput.
fn delayed(mut from: DuplexStream, latency: Duration) -> DuplexStream {
    if latency.is_zero() {
        return from;
    }
    let ((mut to, reader), (sent, mut in_flight)) = (tokio::io::duplex(64 << 10), mpsc::channel(4_096));
    tokio::spawn(async move {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(read @ 1..) = from.read(&mut buffer).await
            && sent.send((Instant::now() + latency, buffer[..read].to_vec())).await.is_ok()
        {}
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                break;
            }
        }
    });
    reader
}

impl Port {
    async fn relay(mut self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, receiver: String) {
        let (mut buffer, opened) = (vec![0; 16 << 10], Instant::now());
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            if read == buffer.len() && !self.bulk_delay.is_zero() {
                sleep(self.bulk_delay).await;
            }
            let ended = self.deaf.wait_for(|deaf| !deaf.contains(&receiver)).await.is_err()
                || self.resets.lock().get(&receiver).is_some_and(|reset| *reset >= opened);
            if ended || self.killed.load(Ordering::Relaxed) || to.write_all(&buffer[..read]).await.is_err() {
                break;
            }
        }
        drop(to.shutdown().await);
    }
}

impl Wire for Port {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let (port, remote) = (self.clone(), address.to_owned());
        Box::pin(async move {
            let far = port.network.connect(&remote).await?;
            let ((writer, outgoing), (incoming, reader)) = (tokio::io::duplex(64 << 10), tokio::io::duplex(64 << 10));
            let latency = (port.latency)(&remote).max((port.latency)(&port.address));
            let (outgoing, reader) = (delayed(outgoing, latency), delayed(reader, latency));
            tokio::spawn(port.clone().relay(outgoing, far.writer, remote.clone()));
            tokio::spawn(port.clone().relay(far.reader, incoming, port.address));
            Ok(Duplex { reader: Box::new(reader), writer: Box::new(writer), remote })
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.network.listen(address)
    }
}

pub struct Fleet {
    root: TempDir,
    network: Memory,
    deaf: watch::Sender<BTreeSet<String>>,
    resets: Resets,
    nodes: BTreeMap<String, (Node, Port)>,
    pub tune: fn(&mut NodeConfig),
    /// How long each 16 KiB of a large message takes, for nodes that start from now on.
    pub bulk_delay: Duration,
    /// The one-way latency to and from an address, for nodes that start from now on.
    pub latency: fn(&str) -> Duration,
}

/// Runs `test` with no node started yet.
pub fn run(test: impl AsyncFnOnce(&mut Fleet)) {
    super::show_log();
    let _chance = enter(Arc::new(Dice(AtomicU64::new(7))));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let (root, deaf) = (tempfile::tempdir().unwrap(), watch::Sender::default());
        let mut fleet = Fleet {
            root,
            network: Memory::default(),
            deaf,
            resets: Resets::default(),
            nodes: BTreeMap::new(),
            tune: |_| {},
            bulk_delay: Duration::ZERO,
            latency: |_| Duration::ZERO,
        };
        test(&mut fleet).await;
        for (node, _) in fleet.nodes.values() {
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

pub async fn until(node: &Node, holds: impl Fn(&Node) -> bool) {
    let deadline = Instant::now() + TIMEOUT * 2;
    while !holds(node) {
        assert!(Instant::now() < deadline, "{}", node.status());
        sleep(Duration::from_millis(50)).await;
    }
}

impl Fleet {
    /// Lists a, b, c and `name`.
    pub fn config(&self, name: &str) -> NodeConfig {
        let mut config = inline::config(self.root.path(), name);
        config.join_only = config.servers.insert(name.into(), address(name)).is_none();
        (self.tune)(&mut config);
        config
    }

    pub async fn start(&mut self, config: NodeConfig) -> &Node {
        let (name, address) = (config.name.clone(), config.address().into());
        let port = Port {
            address,
            network: self.network.clone(),
            deaf: self.deaf.subscribe(),
            killed: Arc::default(),
            resets: self.resets.clone(),
            bulk_delay: self.bulk_delay,
            latency: self.latency,
        };
        let (wire, disk, delays) = (Arc::new(port.clone()), Arc::new(OsDisk), Arc::new(SlowSync));
        let around = Surroundings { wire, disk, delays, host_bounds: Bounds::default() };
        let node = Node::start_inline(config, Machine::KeyValue, Arc::new(Events::default()), around).await.unwrap();
        self.nodes.insert(name.clone(), (node, port));
        self.node(&name)
    }

    pub async fn start_voters(&mut self) {
        for name in NAMES {
            self.start(self.config(name)).await;
        }
        put(self.node("a")).await;
        pass(2).await;
    }

    pub async fn close(&mut self, name: &str) {
        self.nodes.remove(name).unwrap().0.close_inline().await;
    }

    /// Stops a node without letting it tell anyone.
    pub async fn kill(&mut self, name: &str) {
        self.nodes[name].1.killed.store(true, Ordering::Relaxed);
        self.close(name).await;
    }

    pub fn wipe(&self, name: &str) {
        std::fs::remove_dir_all(self.config(name).data_dir).unwrap();
    }

    /// Holds back all traffic to exactly these nodes.
    pub fn deafen(&self, names: &[&str]) {
        self.deaf.send_replace(names.iter().map(|name| address(name)).collect());
    }

    /// Breaks the connections of a node, and discards what was held back for it.
    pub fn disconnect(&self, name: &str) {
        self.resets.lock().insert(address(name), Instant::now());
    }

    pub fn node(&self, name: &str) -> &Node {
        &self.nodes[name].0
    }

    pub async fn lead(&self, name: &str) {
        self.node(name).transfer_leader(name, TIMEOUT).await.unwrap();
        pass(1).await;
    }

    pub async fn await_members(&self, expected: &str) {
        until(self.node("a"), |node| members(node) == expected).await;
    }

    pub async fn await_status(&self, name: &str, text: &str) {
        until(self.node(name), |node| node.status().contains(text)).await;
    }
}
