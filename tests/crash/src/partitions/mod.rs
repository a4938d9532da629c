//! Fills a partitioned store on five nodes. Then, under load, kills a node, moves a partition, adds a node and drains
//! one. Finally checks the history, the balance, and every key on every replica.

mod clients;
pub(crate) mod operations;
mod store;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use quorate_engine::{Failure, config};

use self::clients::Clients;
use self::operations::{LOADED, Place, REPLICAS, UNIQUE, VALUE_BYTES};
use self::store::Store;
use crate::cluster::{Cluster, Member, Tuning, engine, wait_for_vote};
use crate::rng::Rng;
use crate::soak::{memory, size};
use crate::torture::history::{self, Line, Status};
use crate::workdir::WorkDir;

/// The last node joins under load.
const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const NEWCOMER: usize = NAMES.len() - 1;
/// The largest share of the data that one node may have.
const SHARE_MAX: f64 = 0.7;
/// With fewer keys, preallocated files dominate disk usage, so it is not checked.
const DISK_KEYS_MIN: u64 = 1_000_000;
/// Keys that are loaded between two lines of progress.
const STEP: u64 = 400_000;

/// What to run.
pub struct Plan {
    /// The program `crash-node`.
    pub program: PathBuf,
    /// The directory for the data.
    pub base: PathBuf,
    /// Keys to load; rounded up to the same number for each partition.
    pub keys: u64,
    /// Partitions of the store.
    pub partitions: u16,
    /// The minimum time under load between two events.
    pub between: Duration,
    /// The seed of the clients.
    pub seed: u64,
    /// Ends the run early, as a failure.
    pub stop: Arc<AtomicBool>,
}

struct Run<'a> {
    store: Store,
    clients: Clients,
    say: &'a dyn Fn(String),
    /// Loaded keys of each partition.
    each: u64,
    peaks: BTreeMap<String, u64>,
    wrong: Vec<String>,
}

/// Returns the checks that failed. Fails if a step does. Either way, it then keeps the data, logs and history.
pub fn run(plan: &Plan, say: &dyn Fn(String)) -> Result<Vec<String>, Failure> {
    let work = WorkDir::new(&plan.base)?;
    let began = Instant::now();
    let outcome = run_in(plan, work.path(), &|line| say(format!("{:5} s  {line}", began.elapsed().as_secs())));
    if !outcome.as_ref().is_ok_and(Vec::is_empty) {
        work.keep();
        say(format!("Data, logs and history were kept in {}.", work.path().display()));
    }
    outcome
}

fn run_in(plan: &Plan, dir: &Path, say: &dyn Fn(String)) -> Result<Vec<String>, Failure> {
    let Plan { keys, partitions, .. } = *plan;
    let tuning = Tuning {
        times_ms: (config::HEARTBEAT_MS, config::ELECTION_TIMEOUT_MS),
        snapshot: config::SNAPSHOT_COMMANDS,
        keep: config::LOG_KEEP_ENTRIES,
        log_bytes: config::LOG_BYTES,
        partitions: partitions.into(),
        ..Tuning::default()
    };
    let mut cluster = Cluster::new(&plan.program, &NAMES, &NAMES.map(|name| dir.join(name)), dir, tuning)?;
    // Disk usage is comparable only on the same storage engine.
    let storage = engine(0)?;
    cluster.members.iter_mut().for_each(|member| member.storage = storage);
    let newcomer = cluster.members.remove(NEWCOMER);
    cluster.start(&Vec::from_iter(0..NEWCOMER))?;
    let timeout = Duration::from_secs(180 + keys / 5_000 + 15 * u64::from(partitions));
    let store = Store { cluster, partitions, timeout, stop: plan.stop.clone() };
    let clients = Clients::new(partitions, Rng::new(plan.seed));
    let each = keys.div_ceil(partitions.into());
    let mut run = Run { store, clients, say, each, peaks: BTreeMap::new(), wrong: Vec::new() };

    run.fill()?;
    run.check_shares()?;
    for at in 0..NEWCOMER {
        run.clients.add(&run.store.cluster.process(at)?);
    }
    let events = run.events(newcomer, plan.between);
    let lines = run.clients.stop()?;
    history::save(&dir.join("history.jsonl"), &lines)?;
    events?;
    run.check_history(&lines);
    run.check_shares()?;
    run.read_back()?;
    run.note_peaks();
    let peaks = Vec::from_iter(run.peaks.iter().map(|(name, peak)| format!("{name} {}", peak >> 20)));
    say(format!("Peak memory in MiB: {}.", peaks.join(", ")));
    Ok(run.wrong)
}

impl Run<'_> {
    fn keys(&self) -> u64 {
        self.each * u64::from(self.store.partitions)
    }

    /// Each partition is loaded through its leader.
    fn fill(&self) -> Result<(), Failure> {
        let store = &self.store;
        let places = store.balanced(0)?;
        let partitions = u64::from(store.partitions);
        (self.say)(format!("Loading {} keys with {VALUE_BYTES} bytes into {partitions} partitions.", self.keys()));
        let step = STEP / partitions;
        for from in (0..self.each).step_by(step as usize) {
            let began = Instant::now();
            let to = self.each.min(from + step);
            let fill = |place: &Place| {
                store.call(store.position(&place.servers[0])?, &format!("fill {} {from} {to}", place.number)).map(drop)
            };
            std::thread::scope(|scope| {
                let threads = Vec::from_iter(places.iter().map(|place| scope.spawn(|| fill(place))));
                threads
                    .into_iter()
                    .try_for_each(|one| one.join().map_err(|_| Failure::internal("A loader panicked."))?)
            })?;
            let rate = ((to - from) * partitions) as f64 / began.elapsed().as_secs_f64();
            let disk = self.disks().iter().sum::<u64>() >> 20;
            (self.say)(format!("{} keys, {rate:.0}/s; in total {disk} MiB of disk.", to * partitions));
        }
        Ok(())
    }

    fn events(&mut self, newcomer: Member, between: Duration) -> Result<(), Failure> {
        self.serve(between)?;
        self.kill_and_restart(between)?;
        self.serve(between)?;
        self.move_by_hand()?;
        self.serve(between)?;
        self.add(newcomer)?;
        self.serve(between)?;
        self.drain()?;
        self.serve(between)
    }

    /// Sustains the load for `time`, and until each partition has acknowledged a write through each node.
    fn serve(&self, time: Duration) -> Result<(), Failure> {
        let skipped = self.clients.acknowledged().len();
        std::thread::sleep(time);
        for at in self.store.cluster.running() {
            let process = self.store.cluster.process(at)?;
            self.store.wait(|| {
                let served = self.clients.served(&process, skipped);
                let all = served.len() == usize::from(self.store.partitions);
                Ok(all.then_some(()).ok_or_else(|| format!("writes through {}; only {served:?} took one", NAMES[at])))
            })?;
        }
        Ok(())
    }

    /// The cluster leader, which also places partitions, if it is an initial node; otherwise the first node.
    fn victim(&self) -> usize {
        self.store.cluster.leader().filter(|at| *at != NEWCOMER).unwrap_or(0)
    }

    fn kill_and_restart(&mut self, between: Duration) -> Result<(), Failure> {
        let at = self.victim();
        self.note_peaks();
        self.store.cluster.kill(at);
        (self.say)(format!("Killed {}.", NAMES[at]));
        self.serve(between)?;
        self.start(at, "Restarted")
    }

    fn add(&mut self, newcomer: Member) -> Result<(), Failure> {
        self.store.cluster.members.push(newcomer);
        self.start(NEWCOMER, "Added")
    }

    fn start(&mut self, at: usize, event: &str) -> Result<(), Failure> {
        let began = Instant::now();
        let process = self.store.cluster.spawn(at)?;
        process.started(self.store.timeout)?;
        wait_for_vote(&process, self.store.timeout)?;
        self.clients.add(&process);
        self.balance()?;
        (self.say)(format!("{event} {}: balanced after {:.1?}.", NAMES[at], began.elapsed()));
        Ok(())
    }

    /// Moves a follower replica of the first partition, then unpins it so that the cluster can rebalance.
    fn move_by_hand(&self) -> Result<(), Failure> {
        let mut place = self.store.balanced(self.each)?.swap_remove(0);
        let to = NAMES.iter().position(|name| !place.is_on(name)).unwrap_or_default();
        let from = std::mem::replace(&mut place.servers[REPLICAS - 1], NAMES[to].into());
        let began = Instant::now();
        self.store.call(to, &format!("move 1 {}", place.servers.join(" ")))?;
        let took = began.elapsed();
        let disk = size(&self.store.cluster.members[to].dir.join("group-partition-1")) >> 20;
        let size = format!("{} keys, {disk} MiB on the new disk", place.keys);
        (self.say)(format!("Moved partition 1 from {from} to {} in {took:.1?}: {size}.", NAMES[to]));
        self.store.call(to, "move 1").map(drop)
    }

    /// The node's clients keep running until it is removed.
    fn drain(&mut self) -> Result<(), Failure> {
        let at = self.victim();
        let began = Instant::now();
        self.store.call(NEWCOMER, &format!("drain {}", NAMES[at]))?;
        (self.say)(format!("Drained and removed {} in {:.1?}.", NAMES[at], began.elapsed()));
        self.note_peaks();
        self.store.cluster.kill(at);
        let Store { cluster, timeout, .. } = &self.store;
        cluster.running().into_iter().try_for_each(|at| wait_for_vote(&*cluster.process(at)?, *timeout))
    }

    fn balance(&mut self) -> Result<Vec<Place>, Failure> {
        let places = self.store.balanced(self.each)?;
        self.check(true, format!("even: {}", self.store.spread(&places)));
        Ok(places)
    }

    fn disks(&self) -> Vec<u64> {
        self.store.cluster.running().into_iter().map(|at| size(&self.store.cluster.members[at].dir)).collect()
    }

    fn check_shares(&mut self) -> Result<(), Failure> {
        let places = self.balance()?;
        let held = |name| places.iter().filter(|place| place.is_on(name)).map(|place| place.keys).sum();
        let keys = largest_share(&Vec::from_iter(self.store.names().into_iter().map(held)));
        self.check(keys <= SHARE_MAX, format!("largest share of the keys {keys:.3}, at most {SHARE_MAX}"));
        let disks = self.disks();
        let share = largest_share(&disks);
        let sizes = Vec::from_iter(disks.iter().map(|bytes| bytes >> 20));
        let found = format!("largest share of the disk {share:.3}, at most {SHARE_MAX}; MiB {sizes:?}");
        match self.keys() >= DISK_KEYS_MIN {
            true => self.check(share <= SHARE_MAX, found),
            false => (self.say)(format!("Not checked below {DISK_KEYS_MIN} keys: {found}.")),
        }
        Ok(())
    }

    fn check_history(&mut self, lines: &[Line]) {
        let answered = || lines.iter().filter(|line| line.status == Status::Ok);
        let slowest = answered().map(|line| Duration::from_nanos(line.return_ns - line.call_ns)).max();
        let violations = history::judge(lines);
        violations.iter().cloned().for_each(self.say);
        let all = lines.len();
        let failed = lines.len() - answered().count();
        let found = format!("{all} operations, {failed} failed, the slowest took {:.1?}", slowest.unwrap_or_default());
        self.check(violations.is_empty() && failed < all, format!("linearizable key by key: {found}"));
    }

    fn read_back(&mut self) -> Result<(), Failure> {
        let acknowledged = self.clients.acknowledged();
        let mut wrong = 0;
        let mut lost = 0;
        for Place { number, servers, .. } in self.store.balanced(self.each)? {
            for name in &servers {
                let loaded = self.each.abs_diff(self.store.intact(name, number, LOADED)?.len() as u64);
                let found = self.store.intact(name, number, UNIQUE)?;
                let later = acknowledged.iter().filter(|put| put.partition == number && !found.contains(&put.key));
                let later = later.count();
                (self.say)(format!("Read partition {number}: {name} lacks {loaded} loaded and {later} later keys."));
                (wrong, lost) = (wrong + loaded, lost + later);
            }
        }
        let puts = acknowledged.len();
        self.check(wrong == 0, format!("{} loaded keys on each replica: {wrong} missing or wrong", self.keys()));
        self.check(lost == 0, format!("{puts} acknowledged puts on each replica: {lost} missing or wrong"));
        Ok(())
    }

    fn note_peaks(&mut self) {
        for member in &self.store.cluster.members {
            let peak = member.process.as_ref().and_then(|process| memory(process.pid(), "VmHWM:"));
            let known = self.peaks.entry(member.name.clone()).or_default();
            *known = peak.unwrap_or(0).max(*known);
        }
    }

    fn check(&mut self, holds: bool, what: String) {
        (self.say)(format!("{}: {what}.", if holds { "ok" } else { "FAILED" }));
        self.wrong.extend((!holds).then_some(what));
    }
}

/// The most that one node has, as a share of one copy of everything.
fn largest_share(by_node: &[u64]) -> f64 {
    *by_node.iter().max().unwrap_or(&0) as f64 * REPLICAS as f64 / by_node.iter().sum::<u64>() as f64
}
