//! The `partitions` command. Fills a store on five nodes; then, under load, kills a node, moves a partition, adds a
//! node and drains one; finally verifies the data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::history::History;
use super::keys::{REPLICAS, VALUE_BYTES};
use super::mib;
use super::orders::{Order, Place};
use super::store::{Store, counts, spread};
use crate::ask::Question;
use crate::cluster::ALL;
use crate::disk;
use crate::options::TrialOptions;

/// The nodes at the start.
const NODES: usize = 5;
/// The largest share of the data that one node may have.
const SHARE_MAX: f64 = 0.7;
/// With fewer keys, preallocated files dominate disk usage, so it is not checked.
const DISK_KEYS_MIN: u64 = 1_000_000;
/// Keys that are loaded between two lines of progress.
const STEP: u64 = 400_000;

struct Trial {
    store: Store,
    began: Instant,
    /// Loaded keys of each partition.
    each: u64,
    /// The minimum time under load between two events.
    between: Duration,
    /// How often clients were started.
    runs: u32,
    peaks: BTreeMap<&'static str, u64>,
    failed: usize,
}

/// Prints progress and results. Fails if a step or a check fails, and then keeps the data and histories.
pub fn run(options: &TrialOptions) -> Result<(), Failure> {
    let (began, between) = (Instant::now(), Duration::from_secs(options.seconds));
    let mut store = Store::start(&options.dir, &ALL[..NODES], options.partitions)?;
    store.patience += Duration::from_secs(options.keys / 5_000 + 15 * u64::from(options.partitions));
    store.cluster.introduce();
    let each = options.keys.div_ceil(options.partitions.into());
    let mut trial = Trial { store, began, each, between, runs: 0, peaks: BTreeMap::new(), failed: 0 };
    trial.all().inspect_err(|_| {
        trial.store.dir.disable_cleanup(true);
        eprintln!("Data and histories were kept in {}.", trial.store.dir.path().display());
    })
}

impl Trial {
    fn all(&mut self) -> Result<(), Failure> {
        self.fill()?;
        self.check_shares()?;
        ALL[..NODES].iter().try_for_each(|name| self.start_clients(name))?;
        self.serve()?;
        for event in [Trial::kill_and_restart, Trial::move_by_hand, Trial::add, Trial::drain] {
            event(self)?;
            self.serve()?;
        }
        self.store.ask_each::<()>(&self.store.cluster.names(), |_| Order::StopClients)?;
        let history = History::read(self.store.dir.path(), self.runs)?;
        self.check_history(&history);
        self.check_shares()?;
        self.read_back(&history)?;
        self.note_peaks();
        let peaks: Vec<_> = self.peaks.iter().map(|(name, peak)| format!("{name} {:.0}", mib(*peak))).collect();
        self.say(format!("Peak memory in MiB: {}.", peaks.join(", ")));
        if self.failed > 0 {
            return Err(Failure::internal(format!("{} of the checks above failed.", self.failed)));
        }
        self.say("All checks passed.".into());
        Ok(())
    }

    fn keys(&self) -> u64 {
        self.each * u64::from(self.store.partitions)
    }

    /// Each node loads the partitions that it leads.
    fn fill(&mut self) -> Result<(), Failure> {
        let (places, partitions) = (self.store.rest()?, u64::from(self.store.partitions));
        let led = |name: &str| places.iter().filter(|place| place.is_led_by(name)).map(|place| place.number).collect();
        self.say(format!("Loading {} keys with {VALUE_BYTES} bytes into {partitions} partitions.", self.keys()));
        let step = STEP / partitions;
        for from in (0..self.each).step_by(step as usize) {
            let (began, to) = (Instant::now(), self.each.min(from + step));
            self.store.ask_each::<()>(&ALL[..NODES], |name| Order::Fill { partitions: led(name), from, to })?;
            let rate = ((to - from) * partitions) as f64 / began.elapsed().as_secs_f64();
            let [memory, disk] =
                [self.store.cluster.memory(), self.store.cluster.disk()].map(|all| mib(all.iter().sum()));
            let keys = to * partitions;
            self.say(format!("{keys} keys, {rate:.0}/s; in total {memory:.0} MiB of memory, {disk:.0} of disk."));
        }
        Ok(())
    }

    fn start_clients(&mut self, name: &str) -> Result<(), Failure> {
        self.runs += 1;
        self.store.ask(name, Order::StartClients { run: self.runs, partitions: self.store.partitions })
    }

    /// Sustains the load at least until each partition has acknowledged a write through each node.
    fn serve(&mut self) -> Result<(), Failure> {
        let names = self.store.cluster.names();
        self.store.ask_each::<Vec<u16>>(&names, |_| Order::Served)?;
        std::thread::sleep(self.between);
        for name in names {
            let mut left: BTreeSet<u16> = (1..=self.store.partitions).collect();
            self.store.wait(|store| {
                left = &left - &store.ask(name, Order::Served)?;
                Ok((!left.is_empty()).then(|| format!("writes through {name} to the partitions {left:?}")))
            })?;
        }
        Ok(())
    }

    /// The cluster leader, which also places partitions, if it is an initial node; otherwise the first node.
    fn victim(&mut self) -> Result<&'static str, Failure> {
        let facts = self.store.cluster.ask(ALL[0], Question::Facts, self.store.patience)?;
        Ok(ALL[..NODES].iter().copied().find(|name| *name == facts.text("leader")).unwrap_or(ALL[0]))
    }

    fn kill_and_restart(&mut self) -> Result<(), Failure> {
        let name = self.victim()?;
        let replicas = self.store.rest()?.iter().filter(|place| place.is_on(name)).count();
        self.note_peaks();
        self.store.cluster.kill(name)?;
        self.say(format!("Killed {name}."));
        self.serve()?;
        let took = self.store.reopen(name, replicas)?;
        self.say(format!("Restarted {name}: its {replicas} replicas were open after {took:.1?}."));
        self.start_clients(name)?;
        self.balance().map(drop)
    }

    /// Moves a follower replica of the first partition, then unpins it so that the cluster can rebalance.
    fn move_by_hand(&mut self) -> Result<(), Failure> {
        let mut place = self.store.rest()?.swap_remove(0);
        let to = ALL.into_iter().find(|name| !place.is_on(name)).unwrap_or_default();
        let from = std::mem::replace(&mut place.servers[REPLICAS - 1], to.into());
        let began = Instant::now();
        self.store.ask::<()>(to, Order::Move(vec![(1, place.servers)]))?;
        let (took, keys) = (began.elapsed(), place.keys);
        let (values, disk) = (mib(keys * VALUE_BYTES as u64), mib(disk::taken(&self.store.replica(to, 1))));
        let size = format!("{keys} keys, {values:.1} MiB of values, {disk:.1} MiB on the new disk");
        self.say(format!("Moved partition 1 from {from} to {to} in {took:.1?}: {size}."));
        self.store.ask(to, Order::Move(vec![(1, Vec::new())]))
    }

    fn add(&mut self) -> Result<(), Failure> {
        let (name, began) = (ALL[NODES], Instant::now());
        self.store.cluster.time_to_ready(name, &ALL[..=NODES], self.store.patience)?;
        self.start_clients(name)?;
        self.balance()?;
        self.say(format!("Added {name}: rebalanced after {:.1?}.", began.elapsed()));
        Ok(())
    }

    /// The node's clients keep running until it is removed.
    fn drain(&mut self) -> Result<(), Failure> {
        let (name, asked, began) = (self.victim()?, ALL[NODES], Instant::now());
        self.say(format!("Draining {name}."));
        self.store.ask::<()>(asked, Order::Remove(name.into()))?;
        self.say(format!("Drained and removed {name} in {:.1?}.", began.elapsed()));
        self.note_peaks();
        self.store.cluster.kill(name)?;
        self.store.cluster.all_vote()
    }

    /// Waits until all replicas are on running nodes, whose replica and leader counts differ by at most one.
    fn balance(&mut self) -> Result<Vec<Place>, Failure> {
        let (names, each) = (self.store.cluster.names(), self.each);
        let even = |all: &[usize]| all.iter().all(|one| all.iter().all(|other| one.abs_diff(*other) <= 1));
        let places = self.store.rest_with("balance, and all keys in the status", |places| {
            let [replicas, leaders] = counts(&names, places);
            let whole = replicas.iter().sum::<usize>() == places.len() * REPLICAS;
            whole && even(&replicas) && even(&leaders) && places.iter().all(|place| place.keys >= each)
        })?;
        self.check(true, format!("even: {}", spread(&names, &places)));
        Ok(places)
    }

    fn check_shares(&mut self) -> Result<(), Failure> {
        let places = self.balance()?;
        let held = |name| places.iter().filter(|place| place.is_on(name)).map(|place| place.keys).sum();
        let keys = largest_share(&self.store.cluster.names().into_iter().map(held).collect::<Vec<_>>());
        self.check(keys <= SHARE_MAX, format!("largest share of the keys {keys:.3}, at most {SHARE_MAX}"));
        let disks = self.store.cluster.disk();
        let (share, sizes) = (largest_share(&disks), disks.into_iter().map(mib).collect::<Vec<_>>());
        let found = format!("largest share of the disk {share:.3}, at most {SHARE_MAX}; MiB {sizes:.0?}");
        match self.keys() >= DISK_KEYS_MIN {
            true => self.check(share <= SHARE_MAX, found),
            false => self.say(format!("Not checked below {DISK_KEYS_MIN} keys: {found}.")),
        }
        Ok(())
    }

    fn check_history(&mut self, history: &History) {
        let times: Vec<u64> = history.operations().filter_map(|one| Some(one.done? - one.call)).collect();
        let (all, longest) = (history.operations().count(), Duration::from_nanos(*times.iter().max().unwrap_or(&0)));
        self.say(format!(
            "The slowest register operation took {longest:.1?}. Failed requests: {:?}.",
            history.failures
        ));
        let violations = history.violations();
        violations.iter().for_each(|violation| self.say(violation.clone()));
        let found = format!("linearizable key by key: {all} operations, {} of unknown outcome", all - times.len());
        self.check(violations.is_empty() && !times.is_empty(), found);
    }

    fn read_back(&mut self, history: &History) -> Result<(), Failure> {
        let (mut wrong, mut lost) = (0, 0);
        for Place { number, servers, .. } in self.store.rest()? {
            let found: Vec<(u64, BTreeSet<u64>)> = self.store.ask_each(&servers, |_| Order::ReadBack(number))?;
            let acknowledged = || history.ledger.get(&number).into_iter().flatten();
            let missing = |(loaded, unique): &(u64, BTreeSet<u64>)| {
                (self.each.abs_diff(*loaded), acknowledged().filter(|one| !unique.contains(one)).count())
            };
            let (loaded, unique): (Vec<_>, Vec<_>) = found.iter().map(missing).unzip();
            let servers = servers.join(", ");
            self.say(format!("Read partition {number}: {servers} lack {loaded:?} loaded and {unique:?} later keys."));
            wrong += loaded.iter().sum::<u64>();
            lost += unique.iter().sum::<usize>();
        }
        let acknowledged = history.ledger.values().flatten().count();
        self.check(wrong == 0, format!("{} loaded keys on each replica: {wrong} missing or wrong", self.keys()));
        self.check(lost == 0, format!("{acknowledged} acknowledged puts on each replica: {lost} missing or wrong"));
        Ok(())
    }

    fn note_peaks(&mut self) {
        for (name, peak) in self.store.cluster.peaks() {
            self.peaks.entry(name).and_modify(|known| *known = peak.max(*known)).or_insert(peak);
        }
    }

    fn check(&mut self, holds: bool, what: String) {
        self.failed += usize::from(!holds);
        self.say(format!("{}: {what}.", if holds { "ok" } else { "FAILED" }));
    }

    fn say(&self, sentence: String) {
        println!("{:5} s  {sentence}", self.began.elapsed().as_secs());
    }
}

/// The most that one node has, as a share of one copy of everything.
fn largest_share(by_node: &[u64]) -> f64 {
    *by_node.iter().max().unwrap_or(&0) as f64 * REPLICAS as f64 / by_node.iter().sum::<u64>() as f64
}
