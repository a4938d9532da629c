//! Nodes without threads, in one runtime with paused time.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::NodeConfig;
use quorate_engine::disk::{Disk, OsDisk};
use quorate_engine::hosted::Bounds;
use quorate_engine::machine::Outcome;
use quorate_engine::node::{LeaderEvent, Machine, Node, Observer};
use quorate_engine::surroundings::{Chance, Delays, Stage, Surroundings, enter};
use quorate_engine::transport::wire::{Duplex, Listener, Wire};
use tokio::sync::mpsc;
use tokio::time::Instant;

pub const NAMES: [&str; 3] = ["a", "b", "c"];
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// A seeded xorshift, and a wall clock that stands still.
pub struct Dice(pub AtomicU64);

impl Dice {
    pub fn roll(&self) -> u64 {
        let mut state = self.0.load(Ordering::Relaxed);
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        self.0.store(state, Ordering::Relaxed);
        state
    }
}

impl Chance for Dice {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.iter_mut().for_each(|byte| *byte = self.roll() as u8);
    }

    fn wall_ms(&self) -> u64 {
        1_700_000_000_000
    }
}

/// Every connection is a pair of buffers.
#[derive(Clone, Default)]
pub struct Memory(Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<Duplex>>>>);

pub struct MemoryListener(String, mpsc::UnboundedReceiver<Duplex>);

impl Wire for Memory {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let side = |stream, remote: &str| {
            let (reader, writer) = tokio::io::split(stream);
            Duplex { reader: Box::new(reader), writer: Box::new(writer), remote: remote.into() }
        };
        let listener = self.0.lock().get(address).cloned();
        let taken = listener.is_some_and(|listener| listener.send(side(far, "peer")).is_ok());
        let near = side(near, address);
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            if taken { Ok(near) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().insert(address.into(), sender);
        let listener: Box<dyn Listener> = Box::new(MemoryListener(address.into(), receiver));
        Box::pin(async move { Ok(listener) })
    }
}

impl Listener for MemoryListener {
    fn address(&self) -> String {
        self.0.clone()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Duplex>> {
        Box::pin(async move {
            match self.1.recv().await {
                Some(connection) => Ok(connection),
                None => std::future::pending().await,
            }
        })
    }
}

/// Syncs take three milliseconds, everything else no time.
pub struct SlowSync;

impl Delays for SlowSync {
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()> {
        let ms = if stage == Stage::LogSynced { 3 } else { 0 };
        Box::pin(async move {
            if ms > 0 {
                tokio::time::sleep(Duration::from_millis(ms)).await;
            }
        })
    }
}

pub type Lines = Arc<Mutex<Vec<String>>>;

/// What happened, and when, in microseconds of virtual time.
#[derive(Clone)]
pub struct Trace {
    pub lines: Lines,
    pub begun: Instant,
}

impl Trace {
    pub fn note(&self, line: String) {
        let at = self.begun.elapsed().as_micros();
        self.lines.lock().push(format!("{at} {line}"));
    }
}

pub struct Watcher(&'static str, Trace);

impl Observer for Watcher {
    fn completed(&self, outcomes: Vec<(u64, Outcome)>) {
        self.1.note(format!("{} answers {outcomes:?}", self.0));
    }

    fn leader(&self, event: &LeaderEvent) {
        self.1.note(format!("{} {event:?}", self.0));
    }
}

pub fn config(root: &Path, name: &str) -> NodeConfig {
    let servers = NAMES.map(|name| (name.to_string(), format!("{name}.invalid:1")));
    let mut config = NodeConfig::new(name, servers.into(), root.join(name));
    config.insecure = true;
    small_log(&mut config);
    config
}

pub fn small_log(config: &mut NodeConfig) {
    (config.log_bytes, config.log_keep_entries, config.snapshot_commands) = (64 << 10, 8, 40);
}

/// Has `work` done by three nodes, then drops everything as a crash does.
pub fn live<T>(root: &Path, seed: u64, lines: &Lines, work: impl AsyncFnOnce(&[Node], &Trace) -> T) -> T {
    live_on(&|_| Arc::new(OsDisk), root, seed, lines, work)
}

/// [`live`], each node on a disk of its own.
pub fn live_on<T>(
    disk: &dyn Fn(&str) -> Arc<dyn Disk>,
    root: &Path,
    seed: u64,
    lines: &Lines,
    work: impl AsyncFnOnce(&[Node], &Trace) -> T,
) -> T {
    let _chance = enter(Arc::new(Dice(AtomicU64::new(seed))));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let trace = Trace { lines: lines.clone(), begun: Instant::now() };
        let wire = Memory::default();
        let mut nodes = Vec::new();
        for name in NAMES {
            let wire = Arc::new(wire.clone());
            let delays = Arc::new(SlowSync);
            let around = Surroundings { wire, disk: disk(name), delays, host_bounds: Bounds::default() };
            let observer = Arc::new(Watcher(name, trace.clone()));
            let node = Node::start_inline(config(root, name), Machine::KeyValue, observer, around).await;
            nodes.push(node.unwrap());
        }
        work(&nodes, &trace).await
    })
}
