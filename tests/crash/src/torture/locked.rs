//! Clients add numbers to a set by read-modify-write under a lock. Each write carries the fencing token, because a
//! client may learn too late that its node restarted and another client now holds the lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use quorate_engine::Failure;

use super::clients::Processes;
use crate::process::{Answer, PATIENCE, Process};
use crate::rng::Rng;

const LOCK: &str = "set";
const SET: &str = "locked/set";
/// The longest time between reading and writing, in milliseconds.
const KEPT_MS: u64 = 200;
/// The backoff after a client fails to get the lock or a response.
const PAUSE: Duration = Duration::from_millis(10);

/// One client for each node.
pub struct Locked {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Vec<u64>>>,
}

struct Shared {
    processes: Processes,
    numbers: AtomicU64,
    stop: AtomicBool,
}

impl Locked {
    /// Starts the clients. Fails with `Io`.
    pub fn start(processes: &Processes, rng: &Rng) -> Result<Locked, Failure> {
        let numbers = AtomicU64::new(1);
        let stop = AtomicBool::new(false);
        let shared = Arc::new(Shared { processes: processes.clone(), numbers, stop });
        let mut locked = Locked { shared: shared.clone(), threads: Vec::new() };
        for at in 0..processes.len() {
            let shared = shared.clone();
            let rng = rng.split(1_000 + at as u64);
            let thread = std::thread::Builder::new().name(format!("locked-{at}")).spawn(move || shared.run(at, rng));
            locked.threads.push(thread.map_err(|error| Failure::io("Starting a client", &error))?);
        }
        Ok(locked)
    }

    /// Stops the clients and returns the numbers whose writes were acknowledged. Fails if a client panicked.
    pub fn stop(&mut self) -> Result<BTreeSet<u64>, Failure> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut written = BTreeSet::new();
        for thread in self.threads.drain(..) {
            written.extend(thread.join().map_err(|_| Failure::internal("A client of the locked set panicked."))?);
        }
        Ok(written)
    }
}

impl Drop for Locked {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

/// The numbers of `written` that the set does not have. Fails when `process` does not answer.
pub fn lost(process: &Process, written: &BTreeSet<u64>) -> Result<Vec<u64>, Failure> {
    let set = process.call(&format!("get {SET}"), PATIENCE).result()?;
    let found: BTreeSet<u64> = set.split(',').filter_map(|number| number.parse().ok()).collect();
    Ok(written.difference(&found).copied().collect())
}

impl Shared {
    fn run(&self, at: usize, mut rng: Rng) -> Vec<u64> {
        let mut written = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let number = self.numbers.fetch_add(1, Ordering::Relaxed);
            match self.add(at, number, &mut rng) {
                Some(true) => written.push(number),
                _ => std::thread::sleep(PAUSE),
            }
        }
        written
    }

    /// Adds `number` under the lock. Returns whether it was written; `None` without the lock or once stopped.
    fn add(&self, at: usize, number: u64, rng: &mut Rng) -> Option<bool> {
        let token = self.call(at, &format!("lock {LOCK} {number}"))?;
        let added = if token == "-" {
            None
        } else {
            let set = self.call(at, &format!("get {SET}"))?;
            std::thread::sleep(Duration::from_millis(rng.below(KEPT_MS)));
            self.call(at, &format!("put-while {LOCK} {number} {token} {SET} {set},{number}"))
        };
        // Unlock even without a token: the key is in the lock's queue.
        self.call(at, &format!("unlock {LOCK} {number}"))?;
        added.map(|added| added == "1")
    }

    /// Sends `request` to the node's current process, retrying until it responds. `None` once stopped.
    fn call(&self, at: usize, request: &str) -> Option<String> {
        while !self.stop.load(Ordering::Relaxed) {
            let process = self.processes[at].read().clone();
            if let Some(Answer::Ok(result)) = process.map(|process| process.call(request, PATIENCE)) {
                return Some(result);
            }
            std::thread::sleep(PAUSE);
        }
        None
    }
}
