//! Torture: kills, pauses and wipes nodes and partitions their network, and checks that the clients' history is linearizable.
//!
//! A run consists of rounds. Each round has a new cluster of three or five processes, with clients on all of them. It causes
//! faults for a while. When they have ended, every node must acknowledge a write within a time limit, and all must read the
//! same. Then the round's history is checked key by key.
//! Part of the load goes through client processes (`applications`). Transactions over several keys (`bank`) have their
//! own history and check (`serializable`). Some rounds also split the store (`splits`).
//! The last faults of a round stay for longer, and require progress meanwhile (`lasting`).

mod applications;
mod bank;
pub mod clients;
pub mod clock;
pub mod faults;
pub mod history;
mod lasting;
pub mod locked;
mod porcupine;
pub mod proxy;
mod splits;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_engine::Failure;
use serde::Serialize;

use crate::cluster::{Cluster, Tuning, eventually};
use crate::disk::{self, Disk};
use crate::rng::Rng;
use crate::serializable;
use crate::tally::Tally;
use crate::workdir::WorkDir;
use bank::Bank;
use clients::Clients;
use clock::Clock;
use faults::Victim;
use history::{Line, Status};
pub use lasting::Lasting;
use locked::Locked;
use proxy::Network;

/// How long a round causes faults.
pub const ROUND: Duration = Duration::from_secs(25);
/// Default number of clients of each node.
pub const CLIENTS: u64 = 12;
/// Default number of keys in use at a time.
pub const KEYS: u64 = 30;
/// Size of a node's own disk, in bytes: several times the node's data.
const DISK_BYTES: u64 = 64 << 20;
/// How many multi-key transactions must succeed after the faults.
const FINAL_TRANSACTIONS: u64 = 20;
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Settings of a run.
pub struct Plan {
    /// The `crash-node` program.
    pub program: PathBuf,
    /// The directory for data, logs and histories.
    pub base: PathBuf,
    /// The file for the tally.
    pub tally: PathBuf,
    /// Duration of the run. The last round is always finished.
    pub time: Duration,
    /// How long each round causes faults.
    pub round: Duration,
    /// Percentage of rounds with three nodes instead of five.
    pub three_nodes_percent: u64,
    /// Clients of each node.
    pub clients: u64,
    /// Keys in use at a time.
    pub keys: u64,
    /// Percentage of faults that are kills, in addition to the kills among the other faults.
    pub kills_percent: u64,
    /// Percentage of rounds that split the store.
    pub splits_percent: u64,
    /// The lasting faults to choose from.
    pub lasting: Vec<Lasting>,
    /// How many lasting faults each round causes.
    pub lasting_per_round: u64,
    /// Added to the bound on progress during a lasting fault, for a busy machine.
    pub slack: Duration,
    /// The seed of all random numbers.
    pub seed: u64,
    /// Ends the run early.
    pub stop: Arc<AtomicBool>,
}

/// The report of a round or of the whole run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// Rounds.
    pub rounds: u64,
    /// All operations.
    pub operations: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// Operations that certainly had no effect.
    pub failed: u64,
    /// Acknowledged writes under the lock.
    pub under_lock: u64,
    /// Acknowledged writes in the history that went through client processes.
    pub client_writes: u64,
    /// Acknowledged transactions with several keys.
    pub transactions: u64,
    /// Completed splits.
    pub splits: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// Terms that began.
    pub elections: u64,
    /// The longest time without an acknowledged write, in milliseconds, faults included.
    pub longest_unavailability_ms: u64,
    /// Lasting faults during which progress was checked.
    pub lasting_faults: u64,
    /// The longest that a write or read took during these, in milliseconds.
    pub longest_wait_ms: u64,
    /// Connections that the network carried.
    pub connections: u64,
    /// Faults that are not possible on this machine, with the reason.
    pub skipped: BTreeSet<String>,
    /// Violations, in sentences.
    pub wrong: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.faults.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        write!(
            f,
            "{} rounds, {} operations ({} unknown, {} failed), {} writes under a lock, ",
            self.rounds, self.operations, self.unknown, self.failed, self.under_lock
        )?;
        write!(f, "{} writes through client processes, ", self.client_writes)?;
        write!(f, "{} multi-key transactions, {} splits, ", self.transactions, self.splits)?;
        write!(f, "{} elections, longest outage {} ms, ", self.elections, self.longest_unavailability_ms)?;
        write!(f, "progress during {} lasting faults within {} ms, ", self.lasting_faults, self.longest_wait_ms)?;
        write!(f, "faults: {}; {} errors", faults.join(", "), self.wrong.len())?;
        self.skipped.iter().try_for_each(|why| write!(f, "; skipped: {why}"))
    }
}

#[derive(Serialize)]
struct TallyLine<'a> {
    run: &'static str,
    seed: u64,
    round: u64,
    nodes: usize,
    #[serde(flatten)]
    report: &'a Report,
    unix_s: u64,
}

/// Runs `plan` and prints progress with `say`. Stops after the first round with a violation and keeps its directory. Fails if the
/// test itself cannot run.
pub fn run(plan: &Plan, say: &dyn Fn(String)) -> Result<Report, Failure> {
    let mut total = Report::default();
    let begin = Instant::now();
    let tally = Tally::new(&plan.tally);
    while begin.elapsed() < plan.time && total.wrong.is_empty() && !plan.stop.load(Ordering::Relaxed) {
        let work = WorkDir::new(&plan.base)?;
        let mut rng = Rng::new(plan.seed).split(total.rounds);
        let nodes = if rng.chance(plan.three_nodes_percent) { 3 } else { 5 };
        let one = round(plan, work.path(), nodes, &mut rng)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        tally.add(&TallyLine {
            run: "torture",
            seed: plan.seed,
            round: total.rounds,
            nodes,
            report: &one,
            unix_s: now,
        })?;
        total.add(&one);
        if !one.wrong.is_empty() {
            work.keep();
            say(format!("round {} of seed {} FAILED; see {}", total.rounds, plan.seed, work.path().display()));
            one.wrong.iter().take(20).for_each(|sentence| say(format!("  {sentence}")));
        }
        say(total.to_string());
    }
    if total.wrong.is_empty() && total.lasting_faults == 0 {
        let sentence = "Progress during a lasting fault was never checked. Run for longer, or allow other faults.";
        say(sentence.into());
        total.wrong.push(sentence.into());
    }
    Ok(total)
}

impl Report {
    fn add(&mut self, one: &Report) {
        self.rounds += 1;
        self.operations += one.operations;
        self.unknown += one.unknown;
        self.failed += one.failed;
        self.under_lock += one.under_lock;
        self.client_writes += one.client_writes;
        self.transactions += one.transactions;
        self.splits += one.splits;
        self.elections += one.elections;
        self.connections += one.connections;
        self.longest_unavailability_ms = self.longest_unavailability_ms.max(one.longest_unavailability_ms);
        self.lasting_faults += one.lasting_faults;
        self.longest_wait_ms = self.longest_wait_ms.max(one.longest_wait_ms);
        one.faults.iter().for_each(|(kind, count)| *self.faults.entry(kind.clone()).or_default() += count);
        self.skipped.extend(one.skipped.iter().cloned());
        self.wrong.extend(one.wrong.iter().cloned());
    }

    fn count(&mut self, lines: &[Line]) {
        let with = |status| lines.iter().filter(|line| line.status == status).count() as u64;
        self.operations = lines.len() as u64;
        (self.unknown, self.failed) = (with(Status::Unknown), with(Status::Fail));
    }
}

fn round(plan: &Plan, dir: &Path, nodes: usize, rng: &mut Rng) -> Result<Report, Failure> {
    let mut report = Report::default();
    let mut victim = start(plan, dir, &NAMES[..nodes], rng, &mut report)?;
    let mut bank = Bank::start(&victim.processes, rng)?;
    let mut clients = Clients::start(&victim.processes, plan.clients as usize, plan.keys, rng)?;
    let mut locked = Locked::start(&victim.processes, rng)?;
    if !eventually(faults::PROGRESS, || clients.written_from(nodes) > 0) {
        report.wrong.push("No client process had a write acknowledged before the faults began.".into());
    }
    let outcome = torment(plan, &mut victim, rng).and_then(|()| {
        let mut turns = (0..plan.lasting_per_round).take_while(|_| !plan.stop.load(Ordering::Relaxed));
        turns.try_for_each(|_| victim.endure(plan, rng, &mut report))
    });
    close_bank(&mut bank, dir, &mut report)?;
    report.splits = victim.splits.unwrap_or(0) as u64;
    let end_ns = clients.now_ns();
    let mut lines = clients.stop()?;
    let written = locked.stop()?;
    report.client_writes = clients.written_from(nodes);
    report.under_lock = written.len() as u64;
    let settled = outcome.and_then(|()| {
        let lost = locked::lost(&*victim.cluster.process(0)?, &written)?;
        if !lost.is_empty() {
            report.wrong.push(format!("Numbers that were written under the lock are lost: {lost:?}."));
        }
        settle(&victim, &clients, &lines)
    });
    match settled {
        Ok(more) => lines.extend(more),
        Err(failure) => report.wrong.push(failure.message),
    }
    history::save(&dir.join("history.jsonl"), &lines)?;
    report.wrong.extend(history::judge(&lines));
    report.count(&lines);
    report.faults = victim.counts.iter().map(|(kind, count)| (kind.to_string(), *count)).collect();
    let terms = (0..nodes).filter_map(|at| victim.cluster.process(at).ok()?.said().led_by);
    report.elections = terms.map(|(term, _)| term).max().unwrap_or(0);
    report.longest_unavailability_ms = history::longest_gap(&lines, end_ns).as_millis() as u64;
    report.connections = victim.network.carried();
    Ok(report)
}

fn start(plan: &Plan, dir: &Path, names: &[&str], rng: &mut Rng, report: &mut Report) -> Result<Victim, Failure> {
    let splits = rng.chance(plan.splits_percent);
    // The small disks have no room for the files of eight partitions.
    let disks = if splits { Vec::new() } else { own_disks(dir, names, rng, report)? };
    let dirs: Vec<PathBuf> = match disks.is_empty() {
        true => names.iter().map(|name| dir.join(name)).collect(),
        false => disks.iter().map(|disk| disk.point().join("data")).collect(),
    };
    // In a quarter of the rounds the clients use a group beside the nodes, or a store created with a partition.
    let variant = rng.chance(25);
    let tuning = match splits {
        // The heartbeats of nine groups pass through the proxies, so they keep the product's default interval.
        true => Tuning { partitions: variant.into(), times_ms: (100, 500), ..Tuning::default() },
        false => Tuning { group: variant, ..Tuning::default() },
    };
    let mut victim = behind_proxies(Cluster::new(&plan.program, names, &dirs, dir, tuning)?)?;
    victim.splits = splits.then_some(0);
    victim.disks = disks;
    victim.kills_percent = plan.kills_percent;
    match clock::library() {
        Ok(library) => own_clocks(&mut victim, dir, &library)?,
        Err(why) => drop(report.skipped.insert(why)),
    }
    victim.repair(false)?;
    victim.wait_for_progress()?;
    Ok(victim)
}

/// Without faults, transactions must succeed again. Then their history ends with an audit, and is checked.
fn close_bank(bank: &mut Bank, dir: &Path, report: &mut Report) -> Result<(), Failure> {
    let wanted = bank.acknowledged() + FINAL_TRANSACTIONS;
    let progresses = eventually(faults::PROGRESS * 2, || bank.acknowledged() >= wanted);
    let mut history = bank.stop()?;
    let audited = eventually(faults::PROGRESS, || {
        history.push(bank.audit(0));
        history.last().is_some_and(|audit| audit.status == Status::Ok)
    });
    if !(progresses && audited) {
        report.wrong.push("Transactions still fail after all faults have ended; see bank.jsonl.".into());
    }
    report.transactions = bank.acknowledged();
    report.wrong.extend(serializable::check(&history).err());
    history::save(&dir.join("bank.jsonl"), &history)
}

/// Gives each node a client port, and routes all connections through proxies.
fn behind_proxies(mut cluster: Cluster) -> Result<Victim, Failure> {
    let mut listens: Vec<String> = cluster.members.iter().map(|member| member.listen.clone()).collect();
    for member in &mut cluster.members {
        // Nothing else binds this address, so the port stays free while the node is down.
        member.client_listen = Some(member.listen.replace("127.0.0.1", "127.0.0.2"));
        listens.extend(member.client_listen.clone());
    }
    let (network, mut addresses) = Network::start(&listens, applications::APPLICATIONS)?;
    let gateways = addresses.split_off(cluster.members.len());
    cluster.members.iter_mut().zip(addresses).for_each(|(member, address)| member.address = address);
    Ok(Victim::new(cluster, network, gateways))
}

/// In half of the rounds each node has its own small disk, which can fill up.
fn own_disks(dir: &Path, names: &[&str], rng: &mut Rng, report: &mut Report) -> Result<Vec<Disk>, Failure> {
    if let Some(why) = disk::missing(1).or_else(|| disk::refused(dir, 1)) {
        report.skipped.insert(format!("full disks: {why}"));
        return Ok(Vec::new());
    }
    let made = names.iter().map(|name| Disk::sized(dir, name, 1, DISK_BYTES));
    if rng.chance(50) { made.collect() } else { Ok(Vec::new()) }
}

/// Every second node has its own clock.
fn own_clocks(victim: &mut Victim, dir: &Path, library: &Path) -> Result<(), Failure> {
    for at in (0..victim.cluster.members.len()).step_by(2) {
        let member = &mut victim.cluster.members[at];
        let clock = Clock::new(&dir.join(format!("{}.clock", member.name)))?;
        member.environment = clock.environment(library);
        victim.clocks.insert(at, clock);
    }
    Ok(())
}

/// Causes faults and ends them. Then every node must make progress.
fn torment(plan: &Plan, victim: &mut Victim, rng: &mut Rng) -> Result<(), Failure> {
    // Otherwise the first split, which takes longest, might leave no time for faults among partitions.
    let mut outcome = if rng.chance(50) { victim.finish_split() } else { Ok(()) };
    let begin = Instant::now();
    while outcome.is_ok() && begin.elapsed() < plan.round && !plan.stop.load(Ordering::Relaxed) {
        outcome = victim.torment(rng);
    }
    // Also after a failure, no process may stay paused.
    outcome.and(victim.repair(true)).and_then(|()| victim.wait_for_progress()).and_then(|()| victim.finish_split())
}

/// Reads every key on every process: the reads are part of the history.
fn settle(victim: &Victim, clients: &Clients, lines: &[Line]) -> Result<Vec<Line>, Failure> {
    let keys: BTreeSet<String> = lines.iter().map(|line| line.key.clone()).collect();
    let keys: Vec<String> = keys.into_iter().collect();
    let mut reads = Vec::new();
    for at in 0..victim.processes.len() {
        reads.extend(clients.read_all(at, &keys)?);
    }
    Ok(reads)
}
