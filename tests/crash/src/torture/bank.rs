//! The multi-key workload: transfers between accounts, and reads of one, several or all of them.
//!
//! An account is one number that holds both its balance and its version, so every response tells where its transaction
//! belongs in the order of each account. [`crate::serializable`] checks these orders.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::clients::Processes;
use super::history::Status;
use crate::process::{Answer, PATIENCE};
use crate::rng::Rng;
use crate::serializable::{ACCOUNTS, Step, Transaction, VERSION};

/// Clients of each process.
const CLIENTS: usize = 2;
/// The longest pause between two transactions of a client, in milliseconds.
const PAUSE_MS: u64 = 40;

/// The running clients.
pub struct Bank {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Vec<Transaction>>>,
}

struct Shared {
    processes: Processes,
    begin: Instant,
    acknowledged: AtomicU64,
    stop: AtomicBool,
}

impl Bank {
    /// Starts the clients. Fails with `Io`.
    pub fn start(processes: &Processes, rng: &Rng) -> Result<Bank, Failure> {
        let (acknowledged, stop) = Default::default();
        let shared = Arc::new(Shared { processes: processes.clone(), begin: Instant::now(), acknowledged, stop });
        let mut bank = Bank { shared: shared.clone(), threads: Vec::new() };
        for number in 0..processes.len() * CLIENTS {
            let shared = shared.clone();
            let rng = rng.split(2_000 + number as u64);
            let thread = std::thread::Builder::new().name(format!("bank-{number}"));
            let thread = thread.spawn(move || shared.run(number / CLIENTS, rng));
            bank.threads.push(thread.map_err(|error| Failure::io("Starting a client", &error))?);
        }
        Ok(bank)
    }

    /// How many transactions with several keys were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the clients and returns their history. Fails if a client panicked.
    pub fn stop(&mut self) -> Result<Vec<Transaction>, Failure> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut history = Vec::new();
        for thread in self.threads.drain(..) {
            history.extend(thread.join().map_err(|_| Failure::internal("A client of the bank panicked."))?);
        }
        Ok(history)
    }

    /// Reads all accounts in one transaction, through the process at `at`.
    pub fn audit(&self, at: usize) -> Transaction {
        self.shared.call(at, (0..ACCOUNTS).map(Step::read).collect())
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn run(&self, at: usize, mut rng: Rng) -> Vec<Transaction> {
        let mut history = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            history.push(self.call(at, random_steps(&mut rng)));
            std::thread::sleep(Duration::from_millis(rng.below(PAUSE_MS)));
        }
        history
    }

    fn call(&self, at: usize, steps: Vec<Step>) -> Transaction {
        let now = || self.begin.elapsed().as_nanos() as u64;
        let call_ns = now();
        let process = self.processes[at].read().clone();
        let (status, out) = match process.map(|process| process.call(&request(&steps), PATIENCE)) {
            Some(Answer::Ok(out)) => (Status::Ok, out),
            Some(failed) if failed.had_no_effect() => (Status::Fail, format!("{failed:?}")),
            Some(failed) => (Status::Unknown, format!("{failed:?}")),
            None => (Status::Fail, "The process is down.".into()),
        };
        self.acknowledged.fetch_add((status == Status::Ok && steps.len() > 1).into(), Ordering::Relaxed);
        Transaction { process: at, steps, out, call_ns, return_ns: now(), status }
    }
}

fn random_steps(rng: &mut Rng) -> Vec<Step> {
    let mut accounts: Vec<usize> = (0..ACCOUNTS).collect();
    let [from, to, other] = [(); 3].map(|()| accounts.swap_remove(rng.below(accounts.len() as u64) as usize));
    let amount = rng.range(1, 100) as i64;
    match rng.below(100) {
        0..30 => vec![Step::add(from, -amount), Step::add(to, amount)],
        // Reading an account without writing it invites write skew.
        30..50 => vec![Step::add(from, -amount), Step::read(other), Step::add(to, amount)],
        50..60 => vec![Step::read(from), Step::read(to)],
        60..65 => (0..ACCOUNTS).map(Step::read).collect(),
        _ => vec![Step::read(from)],
    }
}

fn request(steps: &[Step]) -> String {
    let word = |step: &Step| match step.amount {
        Some(amount) => format!("bank/{}={}", step.account, VERSION + amount),
        None => format!("bank/{}", step.account),
    };
    let operation = if matches!(steps, [Step { amount: None, .. }]) { "get" } else { "txn" };
    format!("{operation} {}", steps.iter().map(word).collect::<Vec<_>>().join(" "))
}
