//! Runs many seeds on several threads, and sums up the results.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use parking_lot::Mutex;

use crate::clients::Counts;
use crate::disk::Harm;
use crate::driver::{self, Report};
use crate::plan::{OPERATED, Plan, QUEUED};

/// Interval between two progress reports.
const PRINT: Duration = Duration::from_secs(10);
/// Stack of a thread that runs seeds, in bytes.
const STACK: usize = 16 << 20;

/// The seeds to run, and how.
#[derive(Clone, Copy, Debug)]
pub struct Order {
    /// The first seed.
    pub from: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The number of threads.
    pub threads: usize,
    /// The time after which no new seed starts.
    pub limit: Option<Duration>,
    /// Whether to continue after a failure.
    pub go_on: bool,
    /// Whether to print progress.
    pub print: bool,
    /// Whether a seed with an operator takes the place of every fourth ordinary one, and one with queues of every eighth.
    pub mixed: bool,
}

/// The results of many runs.
#[derive(Clone, Debug, Default)]
pub struct Sum {
    /// Seeds run.
    pub seeds: u64,
    /// Failed seeds with their violations.
    pub failed: Vec<(u64, String)>,
    /// Counts of the clients' operations.
    pub counts: Counts,
    /// Faults by name.
    pub faults: BTreeMap<&'static str, u64>,
    /// Faults of the disks.
    pub harm: Harm,
    /// Connections, messages, losses.
    pub messages: u64,
    /// Terms that had a leader.
    pub elections: u64,
    /// Snapshots installed.
    pub installed: u64,
    /// How often a client of the key-value store got a lock.
    pub turns: u64,
    /// Entries of the key-value store that ended by themselves.
    pub ended: u64,
    /// How often each case of the queue and log models occurred.
    pub queue_cases: BTreeMap<&'static str, u64>,
    /// How often each case occurred for remote clients.
    pub client_cases: BTreeMap<&'static str, u64>,
    /// How often each case occurred for the bank.
    pub bank_cases: BTreeMap<String, u64>,
    /// How often each case of an upgrade occurred.
    pub upgrade_cases: BTreeMap<&'static str, u64>,
    /// The outage of each liveness seed that held, in tenths of an election timeout, with the seed.
    pub outages: BTreeSet<(u64, u64)>,
    /// How many probes of each kind were served under permanent faults.
    pub probes: BTreeMap<&'static str, u64>,
    /// Panics that were caught.
    pub panics: u64,
    /// Histories that were too hard to decide.
    pub too_hard: u64,
    /// Simulated time in ms.
    pub virtual_ms: u64,
    /// Duration of the whole run.
    pub took: Duration,
}

impl Sum {
    /// Adds the report of a seed.
    pub fn add(&mut self, seed: u64, report: &Report) {
        self.seeds += 1;
        if let Some(violation) = &report.violation {
            self.failed.push((seed, violation.to_string()));
        }
        self.counts.add(report.counts);
        report.faults.iter().for_each(|(name, count)| *self.faults.entry(name).or_default() += count);
        self.harm = self.harm.plus(&report.harm);
        self.messages += report.traffic.messages;
        self.elections += report.elections;
        self.installed += report.installed;
        self.turns += report.turns;
        self.ended += report.ended;
        report.queue_cases.iter().for_each(|(case, count)| *self.queue_cases.entry(case).or_default() += count);
        report.client_cases.iter().for_each(|(case, count)| *self.client_cases.entry(case).or_default() += count);
        report.bank_cases.iter().for_each(|(case, count)| *self.bank_cases.entry(case.clone()).or_default() += count);
        report.upgrade_cases.iter().for_each(|(case, count)| *self.upgrade_cases.entry(case).or_default() += count);
        self.outages.extend(report.outage.map(|outage| (outage, seed)));
        report.probes.iter().for_each(|(kind, count)| *self.probes.entry(kind).or_default() += count);
        self.panics += report.panics;
        self.too_hard += report.too_hard;
        self.virtual_ms += report.virtual_ms;
    }

    /// The number of faults.
    pub fn faults(&self) -> u64 {
        self.faults.values().sum()
    }

    /// Prints a summary.
    pub fn print(&self, took: Duration) {
        let rate = self.seeds as f64 / took.as_secs_f64().max(0.001);
        let Counts { acknowledged, unknown, reads, .. } = self.counts;
        println!(
            "{} seeds in {:.0} s ({rate:.1} per second), {:.0} simulated hours, {} failed",
            self.seeds,
            took.as_secs_f64(),
            self.virtual_ms as f64 / 3.6e6,
            self.failed.len()
        );
        println!(
            "{acknowledged} writes acknowledged, {unknown} unknown, {reads} reads; {} elections, {} snapshots installed, {} messages, \
             {} histories undecided, {} panics caught",
            self.elections, self.installed, self.messages, self.too_hard, self.panics
        );
        println!("{} locks taken, {} entries ended by themselves", self.turns, self.ended);
        if let (Some((median, _)), Some((most, seed))) =
            (self.outages.iter().nth(self.outages.len() / 2), self.outages.last())
        {
            let (median, most) = (*median as f64 / 10.0, *most as f64 / 10.0);
            println!("outage in election timeouts: median {median:.1}, maximum {most:.1} (seed {seed})");
            println!("probes served: {:?}", self.probes);
        }
        if !self.queue_cases.is_empty() {
            println!("queues and logs: {:?}", self.queue_cases);
        }
        if !self.client_cases.is_empty() {
            println!("remote clients: {:?}", self.client_cases);
        }
        if !self.bank_cases.is_empty() {
            println!("bank: {:?}", self.bank_cases);
        }
        if !self.upgrade_cases.is_empty() {
            println!("upgrades: {:?}", self.upgrade_cases);
        }
        let Harm { sectors_lost, torn, names_lost, cuts, no_space, write_errors, sync_errors, short_writes } =
            self.harm;
        println!(
            "{} faults; disks: {cuts} power cuts ({sectors_lost} sectors, {names_lost} names lost, {torn} files torn), {no_space} ENOSPC, \
             {write_errors} EIO on write, {sync_errors} EIO on sync, {short_writes} short writes",
            self.faults()
        );
    }

    /// Prints the faults, one a line.
    pub fn print_faults(&self) {
        self.faults.iter().for_each(|(name, count)| println!("{count:>9} {name}"));
    }
}

/// The directory for files of runs: in memory, if the system has /dev/shm.
pub fn base() -> PathBuf {
    let memory = Path::new("/dev/shm");
    let base = if memory.is_dir() { memory.to_path_buf() } else { std::env::temp_dir() };
    base.join(format!("quorate-simulation-{}", std::process::id()))
}

/// Runs one plan in its own directory below `base`, which is removed unless an invariant fails. Fails as the file system does.
pub fn run_one(plan: &Plan, base: &Path, name: &str) -> io::Result<Report> {
    let root = base.join(name);
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    fs::create_dir_all(&root)?;
    let report = driver::run(plan, &root)?;
    if report.violation.is_none() {
        fs::remove_dir_all(&root)?;
    }
    Ok(report)
}

/// Runs seeds. Fails as the file system does.
pub fn run(order: Order) -> io::Result<Sum> {
    let base = base();
    let (next, stop) = (AtomicU64::new(order.from), AtomicBool::new(false));
    let (sum, begun) = (Mutex::new(Sum::default()), Instant::now());
    let failed: Mutex<Option<io::Error>> = Mutex::new(None);
    let work = |thread: usize| {
        loop {
            let late = order.limit.is_some_and(|limit| begun.elapsed() >= limit);
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if late || stop.load(Ordering::Relaxed) || seed >= order.from + order.seeds {
                return;
            }
            let mixed = order.mixed && seed < OPERATED.end - OPERATED.start;
            let seed = match seed % 8 {
                0 | 4 if mixed => OPERATED.start - 1 + seed / 4,
                6 if mixed => QUEUED.start + seed / 8,
                _ => seed,
            };
            match run_one(&Plan::new(seed), &base, &format!("{thread}-seed-{seed}")) {
                Ok(report) => {
                    sum.lock().add(seed, &report);
                    if let Some(violation) = report.violation {
                        println!("seed {seed}: {violation}");
                        stop.fetch_or(!order.go_on, Ordering::Relaxed);
                    }
                }
                Err(error) => {
                    *failed.lock() = Some(io::Error::new(error.kind(), format!("seed {seed}: {error}")));
                    stop.store(true, Ordering::Relaxed);
                }
            }
        }
    };
    thread::scope(|scope| -> io::Result<()> {
        let mut threads = Vec::new();
        for number in 0..order.threads.max(1) {
            let work = &work;
            let builder = thread::Builder::new().name(format!("seeds-{number}")).stack_size(STACK);
            threads.push(builder.spawn_scoped(scope, move || work(number))?);
        }
        let mut printed = Instant::now();
        while !threads.iter().all(|thread| thread.is_finished()) {
            thread::sleep(Duration::from_millis(20));
            if order.print && printed.elapsed() >= PRINT {
                printed = Instant::now();
                sum.lock().print(begun.elapsed());
            }
        }
        Ok(())
    })?;
    if let Some(error) = failed.into_inner() {
        return Err(error);
    }
    let mut sum = sum.into_inner();
    sum.took = begun.elapsed();
    if sum.failed.is_empty() && base.exists() {
        fs::remove_dir_all(&base)?;
    }
    Ok(sum)
}
