//! Background load. On each clock tick, a client reads, writes and rereads a register, then puts a unique key. The
//! clients of all nodes pick the same registers on a tick, so their operations overlap.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_engine::Failure;

use super::operations::{UNIQUE, key, value};
use crate::process::{Answer, PATIENCE, Process};
use crate::rng::Rng;
use crate::torture::history::Line;

/// Clients of a node; each has one register in each partition.
const CLIENTS: u64 = 2;
const TICK_NS: u64 = 100_000_000;
/// Maximum jitter after a tick. It makes some reads closely follow a write, when a stale result is most likely.
const JITTER_NS: u64 = 30_000_000;

/// An acknowledged put of a unique key.
#[derive(Clone)]
pub struct Acknowledged {
    pub partition: u16,
    pub key: String,
    /// The id of the process that it was sent to.
    pid: u32,
}

/// The running clients of all nodes. Dropping it stops them.
pub struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Vec<Line>>>,
    rng: Rng,
}

struct Shared {
    partitions: u64,
    begin: Instant,
    unique: AtomicU64,
    acknowledged: Mutex<Vec<Acknowledged>>,
    stop: AtomicBool,
}

impl Clients {
    /// No clients yet, for a store with so many partitions.
    pub fn new(partitions: u16, rng: Rng) -> Clients {
        let shared = Shared {
            partitions: partitions.into(),
            begin: Instant::now(),
            unique: AtomicU64::new(0),
            acknowledged: Mutex::default(),
            stop: AtomicBool::new(false),
        };
        Clients { shared: Arc::new(shared), threads: Vec::new(), rng }
    }

    /// Starts clients that run as long as `process`.
    pub fn add(&mut self, process: &Arc<Process>) {
        for register in 0..CLIENTS {
            let shared = self.shared.clone();
            let process = process.clone();
            let client = self.threads.len() as u64;
            let rng = self.rng.split(client);
            self.threads.push(thread::spawn(move || shared.run(&process, client, register, rng)));
        }
    }

    /// The acknowledged puts of unique keys, in order.
    pub fn acknowledged(&self) -> Vec<Acknowledged> {
        self.shared.acknowledged.lock().clone()
    }

    /// The partitions that have acknowledged a put through `process`, after the first `skipped` of all puts.
    pub fn served(&self, process: &Process, skipped: usize) -> BTreeSet<u16> {
        let all = self.shared.acknowledged.lock();
        all[skipped..].iter().filter(|put| put.pid == process.pid()).map(|put| put.partition).collect()
    }

    /// Stops the clients and returns their operations on registers. Fails if a client panicked.
    pub fn stop(&mut self) -> Result<Vec<Line>, Failure> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let histories: Result<Vec<_>, _> = self.threads.drain(..).map(JoinHandle::join).collect();
        Ok(histories.map_err(|_| Failure::internal("A client panicked."))?.concat())
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn run(&self, process: &Process, client: u64, register: u64, mut rng: Rng) -> Vec<Line> {
        let partition = |turn: u64| (turn % self.partitions) as u16 + 1;
        let now = || self.begin.elapsed().as_nanos() as u64;
        let mut lines = Vec::new();
        let mut turn = client;
        while !self.stop.load(Ordering::Relaxed) && !process.said().ended {
            thread::sleep(Duration::from_nanos(TICK_NS - now() % TICK_NS + rng.below(JITTER_NS)));
            let shared = key(partition(now() / TICK_NS + register * self.partitions / CLIENTS), "register", register);
            let line = |op: &str| Line { client, op: op.into(), key: shared.clone(), ..Line::empty() };
            let unique = self.unique.fetch_add(1, Ordering::Relaxed);

            let read = line("get").perform(process, self.begin);
            let expected = read.out.clone().filter(|_| rng.chance(70));
            let op = if expected.is_some() { "cas" } else { "put" };
            let write = Line { expected, value: Some(unique.to_string()), ..line(op) }.perform(process, self.begin);
            lines.extend([read, write, line("get").perform(process, self.begin)]);

            turn += 1;
            let partition = partition(turn);
            let pid = process.pid();
            let key = key(partition, UNIQUE, unique);
            if let Answer::Ok(_) = process.call(&format!("put {key} {}", value(&key)), PATIENCE) {
                self.acknowledged.lock().push(Acknowledged { partition, key, pid });
            }
        }
        lines
    }
}
