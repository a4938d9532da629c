//! Background load inside a node's process. On each clock tick, a client reads, writes and rereads a register, then
//! puts a unique key. All nodes pick the same registers on a tick, so their operations overlap.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::Failure;
use quorate_engine::kv::op::{Condition, Entry, GetAnswer, Read, Txn, TxnOutcome};
use quorate_engine::node::Node;
use quorate_engine::session::Consistency;
use quorate_linear::linear::{ABSENT, Act, Value};
use quorate_linear::rng::Rng;
use rustix::time::{ClockId, clock_gettime};

use super::history::{self, Line, Register};
use super::keys::{self, LEDGER};
use crate::ask::json;
use crate::node::runtime;

/// Clients of a node; each has one register in each partition.
const CLIENTS: u64 = 2;
const TICK_NS: u64 = 100_000_000;
/// Maximum jitter after a tick. It makes some reads closely follow a write, when a stale result is most likely.
const JITTER_NS: u64 = 30_000_000;
/// Timeout of a request.
const PATIENCE: Duration = Duration::from_secs(30);

/// The running clients of a node.
pub struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<(), Failure>>>,
}

struct Shared {
    node: Arc<Node>,
    partitions: u64,
    file: Mutex<File>,
    /// The next id, unique across all clients and runs.
    unique: AtomicU32,
    served: Mutex<BTreeSet<u16>>,
    stopped: AtomicBool,
}

impl Clients {
    /// Starts the clients of `run` (counted from 1), which record their history in `dir`. Fails with `Io`.
    pub fn start(node: &Arc<Node>, dir: &Path, run: u32, partitions: u16) -> Result<Clients, Failure> {
        let file = File::create(history::file(dir, run)).map_err(|error| Failure::io("Creating a history", &error))?;
        let shared = Arc::new(Shared {
            node: node.clone(),
            partitions: partitions.into(),
            file: Mutex::new(file),
            unique: AtomicU32::new(run << 24),
            served: Mutex::default(),
            stopped: AtomicBool::new(false),
        });
        let spawn = |client| {
            let shared = shared.clone();
            thread::spawn(move || shared.run(client))
        };
        Ok(Clients { threads: (0..CLIENTS).map(spawn).collect(), shared })
    }

    /// The partitions that acknowledged a unique key since the last call.
    pub fn served(&self) -> BTreeSet<u16> {
        std::mem::take(&mut self.shared.served.lock())
    }

    /// Waits for outstanding requests. Fails if a client could not record its history or got an invalid response.
    pub fn stop(self) -> Result<(), Failure> {
        self.shared.stopped.store(true, Ordering::Relaxed);
        self.threads.into_iter().try_for_each(|one| one.join().map_err(|_| Failure::internal("A client panicked."))?)
    }
}

impl Shared {
    fn run(&self, client: u64) -> Result<(), Failure> {
        let (runtime, mut rng) = (runtime()?, Rng::new(now()));
        let partition = |turn: u64| (turn % self.partitions) as u16 + 1;
        while !self.stopped.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_nanos(TICK_NS - now() % TICK_NS + rng.below(JITTER_NS)));
            let register = (partition(now() / TICK_NS + client * self.partitions / CLIENTS), client);
            let unique = self.unique.fetch_add(1, Ordering::Relaxed);
            runtime.block_on(async {
                let seen = self.get(register).await?;
                self.set(register, seen.filter(|_| rng.chance(70)), unique).await?;
                self.get(register).await?;
                self.put_unique(partition(unique.into()), unique.into()).await
            })?;
        }
        Ok(())
    }

    async fn get(&self, register: Register) -> Result<Option<Value>, Failure> {
        let (call, read) = (now(), Read::Get { key: key(register) }.encode());
        let answer = self.node.read(Consistency::Linearizable, read.into(), PATIENCE).await;
        let Some(answer) = self.answered(answer)? else { return Ok(None) };
        let found = value(GetAnswer::decode(answer)?.found)?;
        self.note(Line::Did(register, call, Some(now()), Act::Read(found))).map(|()| Some(found))
    }

    /// A put, or with `expected` a compare-and-set.
    async fn set(&self, register: Register, expected: Option<Value>, new: Value) -> Result<(), Failure> {
        let txn = match expected {
            None => Txn::put(key(register), new.to_string()),
            Some(ABSENT) => Txn::put_if(key(register), Condition::Absent, new.to_string()),
            Some(old) => Txn::put_if(key(register), Condition::Value(old.to_string().into()), new.to_string()),
        };
        let (call, act) = (now(), |held| expected.map_or(Act::Write(new), |old| Act::Cas(old, new, held)));
        self.note(Line::Did(register, call, None, act(None)))?;
        let Some(outcome) = self.write(txn).await? else { return Ok(()) };
        let act = match outcome.failed.map(|guard| value(guard.found)).transpose()? {
            None => act(Some(true)),
            found if found == expected => return Err(Failure::internal("A guard failed on the value it expected.")),
            Some(found) => Act::Read(found),
        };
        self.note(Line::Did(register, call, Some(now()), act))
    }

    async fn put_unique(&self, partition: u16, number: u64) -> Result<(), Failure> {
        if self.write(keys::put(keys::key(partition, LEDGER, number))).await?.is_some() {
            self.note(Line::Acknowledged(partition, number))?;
            self.served.lock().insert(partition);
        }
        Ok(())
    }

    async fn write(&self, txn: Txn) -> Result<Option<TxnOutcome>, Failure> {
        self.answered(self.node.write(txn.encode()?.into(), PATIENCE).await)?.map(TxnOutcome::decode).transpose()
    }

    /// Records a failed request, whose outcome is unknown.
    fn answered<T>(&self, outcome: Result<T, Failure>) -> Result<Option<T>, Failure> {
        outcome.map(Some).or_else(|failure| self.note(Line::Failed(format!("{:?}", failure.code))).map(|()| None))
    }

    fn note(&self, line: Line) -> Result<(), Failure> {
        let written = self.file.lock().write_all((json(&line) + "\n").as_bytes());
        written.map_err(|error| Failure::io("Writing a history", &error))
    }
}

fn key((partition, number): Register) -> bytes::Bytes {
    keys::key(partition, "register", number)
}

fn value(found: Option<Entry>) -> Result<Value, Failure> {
    found.map_or(Ok(ABSENT), |entry| crate::ask::from_json(&String::from_utf8_lossy(&entry.value)))
}

/// Nanoseconds on a clock that all processes share.
fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}
