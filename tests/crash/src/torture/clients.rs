//! Clients that write, compare and set, and read, and record every operation.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use quorate_engine::Failure;

use super::history::{Line, Status};
use crate::process::Process;
use crate::rng::Rng;

/// How long a set of keys is used: short enough for a fast check, long enough to see several faults.
const KEYS_MS: u64 = 1_500;
/// Pause of a client after a failure, or while its node is down.
const PAUSE: Duration = Duration::from_millis(5);

/// The processes of the nodes and the applications, as they come and go.
pub type Processes = Arc<Vec<RwLock<Option<Arc<Process>>>>>;

/// Shared state of a round's clients.
struct Shared {
    processes: Processes,
    begin: Instant,
    /// The last value seen of each key, so that some comparisons succeed.
    seen: Mutex<HashMap<String, String>>,
    numbers: AtomicU64,
    /// Acknowledged writes, by process.
    written: Vec<AtomicU64>,
    /// Number of keys in use at a time.
    keys: u64,
    stop: AtomicBool,
}

/// The running clients.
pub struct Clients {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Vec<Line>>>,
}

impl Clients {
    /// Starts `each` clients for every node, on `keys` keys at a time. Fails with `Io`.
    pub fn start(processes: &Processes, each: usize, keys: u64, rng: &Rng) -> Result<Clients, Failure> {
        let shared = Arc::new(Shared {
            processes: processes.clone(),
            begin: Instant::now(),
            seen: Mutex::default(),
            numbers: AtomicU64::new(1),
            written: processes.iter().map(|_| AtomicU64::new(0)).collect(),
            keys,
            stop: AtomicBool::new(false),
        });
        let mut clients = Clients { shared: shared.clone(), threads: Vec::new() };
        for number in 0..processes.len() * each {
            let (shared, rng) = (shared.clone(), rng.split(number as u64));
            let thread = std::thread::Builder::new().name(format!("client-{number}"));
            let thread = thread.spawn(move || shared.run(number % shared.processes.len(), rng));
            clients.threads.push(thread.map_err(|error| Failure::io("Starting a client", &error))?);
        }
        Ok(clients)
    }

    /// Nanoseconds since the round began.
    pub fn now_ns(&self) -> u64 {
        self.shared.now_ns()
    }

    /// How many writes the processes from position `first` on have acknowledged.
    pub fn written_from(&self, first: usize) -> u64 {
        self.shared.written[first..].iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Reads every key of the round once more on the node at `at`. Fails if a read fails, since all faults have ended.
    pub fn read_all(&self, at: usize, keys: &[String]) -> Result<Vec<Line>, Failure> {
        let process = self.shared.processes[at].read().clone().ok_or_else(Failure::closed)?;
        let client = self.shared.numbers.fetch_add(1, Ordering::Relaxed);
        let reads = keys.iter().map(|key| {
            let line = self.shared.call(&process, client, Line { op: "get".into(), key: key.clone(), ..Line::empty() });
            let failed =
                || Failure::internal(format!("{key} cannot be read on process {at}, although all faults have ended."));
            if line.status == Status::Ok { Ok(line) } else { Err(failed()) }
        });
        reads.collect()
    }

    /// Stops the clients and returns all their operations. Fails if a client panicked.
    pub fn stop(&mut self) -> Result<Vec<Line>, Failure> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut lines = Vec::new();
        for thread in self.threads.drain(..) {
            lines.extend(thread.join().map_err(|_| Failure::internal("A client panicked."))?);
        }
        Ok(lines)
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn now_ns(&self) -> u64 {
        self.begin.elapsed().as_nanos() as u64
    }

    fn run(&self, at: usize, mut rng: Rng) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut client = self.numbers.fetch_add(1, Ordering::Relaxed);
        while !self.stop.load(Ordering::Relaxed) {
            let Some(process) = self.processes[at].read().clone() else {
                std::thread::sleep(PAUSE);
                continue;
            };
            let line = self.call(&process, client, self.next(&mut rng, client, lines.len()));
            match line.status {
                Status::Ok => {
                    self.written[at].fetch_add(line.value.is_some().into(), Ordering::Relaxed);
                }
                Status::Fail => std::thread::sleep(PAUSE),
                // The operation may still be in flight, so this client continues under a new number.
                Status::Unknown => {
                    client = self.numbers.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(PAUSE);
                }
            }
            lines.push(line);
        }
        lines
    }

    fn next(&self, rng: &mut Rng, client: u64, number: usize) -> Line {
        let set = self.now_ns() / 1_000_000 / KEYS_MS;
        let key = format!("t/{}/{set:05}", rng.below(self.keys));
        let value = Some(format!("{client}.{number}"));
        let line = Line { key, ..Line::empty() };
        match rng.below(100) {
            0..25 => Line { op: "put".into(), value, ..line },
            25..42 => {
                let seen = self.seen.lock().get(&line.key).cloned();
                Line { op: "cas".into(), value, expected: Some(seen.unwrap_or("-".into())), ..line }
            }
            42..52 => Line { op: "lease".into(), ..line },
            _ => Line { op: "get".into(), ..line },
        }
    }

    fn call(&self, process: &Process, client: u64, line: Line) -> Line {
        let line = Line { client, ..line }.perform(process, self.begin);
        if line.status == Status::Ok {
            let now = line.out.as_ref().filter(|out| *out != "1").or(line.value.as_ref());
            let now = now.map(|now| now.strip_prefix("0 ").unwrap_or(now).to_string());
            self.seen.lock().extend(now.map(|now| (line.key.clone(), now)));
        }
        line
    }
}
