//! Power cuts under load: no write that was acknowledged before the cut may be lost.
//!
//! There are two clusters, one with a single node and one with three. Each node has its own disk. A cycle puts one cluster
//! under load, cuts the power of all its disks ([`Kind::Solo`], [`Kind::All`]) or of one ([`Kind::One`]), and kills the
//! processes. Then it mounts the disks again, starts the nodes and reads everything on each of them. After a cut of one disk,
//! this node and one other start alone: as a majority, they must have every acknowledged write.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_engine::Failure;
use serde::Serialize;

use crate::cluster::{Cluster, Tuning, engine, wait_for_writes};
use crate::disk::{Cut, Disk};
use crate::ledger::{Ledger, PREFIX};
use crate::load::Load;
use crate::rng::Rng;
use crate::tally::Tally;
use crate::workdir::WorkDir;

/// Time limit for a cluster to acknowledge writes and answer reads after a cut.
const PATIENCE: Duration = Duration::from_secs(30);
/// Clients of the cluster with three nodes. The single node has a third as many.
const CLIENTS: u64 = 24;
/// Shortest and longest load before a cut, in milliseconds.
const LOAD_MS: (u64, u64) = (60, 700);

/// Percentage of cuts that come right after a snapshot was written, which is when purging the log relies on the newest data.
const AIMED_PERCENT: u64 = 50;
/// The share of cuts that come during a compaction instead.
const COMPACTING_PERCENT: u64 = 25;
/// Longest time between the snapshot and such a cut, in microseconds.
const AIM_US: u64 = 8_000;
/// How long such a cut waits for a snapshot.
const AIM_PATIENCE: Duration = Duration::from_secs(1);

/// The disks that lose power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The only disk of a single node.
    Solo,
    /// All three disks at once.
    All,
    /// One of three disks.
    One,
}

/// Settings of a run.
pub struct Plan {
    /// The `crash-node` program.
    pub program: PathBuf,
    /// The directory for disks, logs and evidence.
    pub base: PathBuf,
    /// The file for the tally.
    pub tally: PathBuf,
    /// The number of cuts.
    pub cycles: u64,
    /// 1 or 2, see [`crate::disk`].
    pub level: u32,
    /// See [`Tuning::partitions`].
    pub partitions: u64,
    /// The seed of all random numbers.
    pub seed: u64,
    /// Ends the run early.
    pub stop: Arc<AtomicBool>,
}

/// Totals of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Cuts made and checked.
    pub cycles: u64,
    /// Writes acknowledged before a cut.
    pub acknowledged: u64,
    /// Keys checked, over all reads.
    pub checked: u64,
    /// Violations, in sentences.
    pub wrong: Vec<String>,
    /// Unflushed sectors at the cuts, and how many of them survived (level 2).
    pub sectors: (u64, u64),
    /// File systems that needed e2fsck.
    pub repairs: u64,
}

#[derive(Serialize)]
struct Line<'a> {
    run: &'static str,
    level: u32,
    seed: u64,
    cycle: u64,
    kind: Kind,
    acknowledged: u64,
    checked: u64,
    unflushed_sectors: u64,
    surviving_sectors: u64,
    wrong: &'a [String],
    unix_s: u64,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals { cycles, acknowledged, checked, wrong, sectors: (unflushed, survived), repairs } = self;
        write!(f, "{cycles} power cuts, {acknowledged} writes acknowledged before them, {checked} keys checked, ")?;
        if *unflushed > 0 {
            write!(f, "{survived} of {unflushed} unflushed sectors survived, {repairs} repairs by e2fsck, ")?;
        }
        write!(f, "{} wrong", wrong.len())
    }
}

/// Runs `plan` and prints progress with `say`. Stops after the first cycle with a violation, which is in the totals, and keeps
/// its directory. Fails if the test itself cannot run.
pub fn run(plan: &Plan, say: &dyn Fn(String)) -> Result<Totals, Failure> {
    let work = WorkDir::new(&plan.base)?;
    let mut totals = Totals::default();
    let rng = Rng::new(plan.seed);
    let tally = Tally::new(&plan.tally);
    let mut solo = Group::new(plan, work.path(), &["s"])?;
    let mut trio = Group::new(plan, work.path(), &["a", "b", "c"])?;
    let begin = Instant::now();
    for cycle in 0..plan.cycles {
        if plan.stop.load(Ordering::Relaxed) {
            break;
        }
        let mut rng = rng.split(cycle);
        let kind = [Kind::All, Kind::Solo, Kind::One, Kind::All, Kind::One][(cycle % 5) as usize];
        solo.cluster.members[0].storage = engine(cycle / 20 + u64::from(plan.level))?;
        let group = if kind == Kind::Solo { &mut solo } else { &mut trio };
        let one = group.cycle(kind, &mut rng)?;
        tally.add(&one.line(plan, cycle, kind))?;
        totals.add(&one);
        totals.repairs = solo.repairs() + trio.repairs();
        if !one.wrong.is_empty() {
            work.keep();
            say(format!("cycle {cycle} ({kind:?}) of seed {} FAILED; see {}", plan.seed, work.path().display()));
            one.wrong.iter().take(20).for_each(|sentence| say(format!("  {sentence}")));
            break;
        }
        if cycle % 10 == 9 {
            say(format!("{totals}, {:.1} s per cycle", begin.elapsed().as_secs_f64() / totals.cycles as f64));
        }
    }
    Ok(totals)
}

impl Totals {
    fn add(&mut self, one: &Totals) {
        self.cycles += 1;
        self.acknowledged += one.acknowledged;
        self.checked += one.checked;
        self.sectors = (self.sectors.0 + one.sectors.0, self.sectors.1 + one.sectors.1);
        self.wrong.extend(one.wrong.iter().cloned());
    }

    fn line(&self, plan: &Plan, cycle: u64, kind: Kind) -> Line<'_> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Line {
            run: "powercut",
            level: plan.level,
            seed: plan.seed,
            cycle,
            kind,
            acknowledged: self.acknowledged,
            checked: self.checked,
            unflushed_sectors: self.sectors.0,
            surviving_sectors: self.sectors.1,
            wrong: &self.wrong,
            unix_s: now.as_secs(),
        }
    }
}

/// A cluster, its disks and its writes.
struct Group {
    cluster: Cluster,
    disks: Vec<Disk>,
    ledger: Arc<Ledger>,
    clients: u64,
}

impl Group {
    fn new(plan: &Plan, dir: &Path, names: &[&str]) -> Result<Group, Failure> {
        let disks: Vec<Disk> = names.iter().map(|name| Disk::new(dir, name, plan.level)).collect::<Result<_, _>>()?;
        let dirs: Vec<PathBuf> = disks.iter().map(|disk| disk.point().join("data")).collect();
        let mut tuning = Tuning { partitions: plan.partitions, ..Tuning::default() };
        tuning.log_bytes *= plan.partitions.max(1);
        let cluster = Cluster::new(&plan.program, names, &dirs, dir, tuning)?;
        let clients = if names.len() == 1 { CLIENTS / 3 } else { CLIENTS };
        Ok(Group { cluster, disks, ledger: Arc::default(), clients })
    }

    fn repairs(&self) -> u64 {
        self.disks.iter().map(|disk| disk.repairs).sum()
    }

    fn all(&self) -> Vec<usize> {
        (0..self.disks.len()).collect()
    }

    /// Makes one cut and checks the data. Violations go to the totals.
    fn cycle(&mut self, kind: Kind, rng: &mut Rng) -> Result<Totals, Failure> {
        let mut totals = Totals::default();
        let stopped: Vec<usize> =
            self.all().into_iter().filter(|at| self.cluster.members[*at].process.is_none()).collect();
        if let Err(failure) = self.cluster.start(&stopped).and_then(|()| self.ready()) {
            totals.wrong.push(failure.message);
            return Ok(totals);
        }
        let before = self.ledger.acknowledged();
        let targets = self.targets(kind, rng);
        totals.sectors = self.load_and_cut(&targets, rng)?;
        totals.acknowledged = self.ledger.acknowledged() - before;
        for at in &targets {
            self.disks[*at].power_up()?;
        }
        match self.check(kind, &targets, rng) {
            Ok((checked, wrong)) => (totals.checked, totals.wrong) = (checked, wrong),
            Err(failure) => totals.wrong.push(failure.message),
        }
        Ok(totals)
    }

    fn ready(&self) -> Result<(), Failure> {
        self.all().into_iter().try_for_each(|at| wait_for_writes(self.cluster.process(at)?.as_ref(), PATIENCE))
    }

    /// A cut of one disk hits the leader in half of the cases, although it is only one of three nodes.
    fn targets(&self, kind: Kind, rng: &mut Rng) -> Vec<usize> {
        match kind {
            Kind::Solo | Kind::All => self.all(),
            Kind::One => {
                let leader = self.cluster.leader().filter(|_| rng.chance(25));
                vec![leader.unwrap_or(rng.below(self.disks.len() as u64) as usize)]
            }
        }
    }

    /// Puts the cluster under load, cuts the power, and kills all processes. Nodes whose disks have power keep their page cache.
    fn load_and_cut(&mut self, targets: &[usize], rng: &mut Rng) -> Result<(u64, u64), Failure> {
        let processes: Vec<_> = self.all().into_iter().map(|at| self.cluster.process(at)).collect::<Result<_, _>>()?;
        self.ledger.resume();
        let cut_disks: Vec<&Disk> = targets.iter().map(|at| &self.disks[*at]).collect();
        let cut = Cut::arm(&cut_disks)?;
        let load = Load::start(&self.ledger, &processes, self.clients, rng)?;
        std::thread::sleep(Duration::from_millis(rng.range(LOAD_MS.0, LOAD_MS.1)));
        if rng.chance(COMPACTING_PERCENT) {
            // Not awaited, so that the cut interrupts it.
            targets.iter().for_each(|at| drop(processes[*at].call("compact", Duration::ZERO)));
            std::thread::sleep(Duration::from_millis(1 << rng.below(12)));
        } else if rng.chance(AIMED_PERCENT) {
            let target = targets.first().map(|at| self.disks[*at].point().join("data/group-0/snapshots"));
            target.into_iter().for_each(|snapshots| await_change(&snapshots));
            std::thread::sleep(Duration::from_micros(rng.below(AIM_US)));
        }
        self.ledger.cut();
        // Stops these nodes before the cut: a sync on a cut file system can falsely succeed, and the node would acknowledge it.
        targets.iter().try_for_each(|at| processes[*at].halt())?;
        let sectors = cut.fire(rng)?;
        load.tell_to_stop();
        for at in self.all() {
            self.cluster.kill(at);
        }
        drop(load);
        Ok(sectors)
    }

    fn check(&mut self, kind: Kind, targets: &[usize], rng: &mut Rng) -> Result<(u64, Vec<String>), Failure> {
        let all = self.all();
        let mut first = all.clone();
        if kind == Kind::One {
            let others: Vec<usize> = all.iter().copied().filter(|at| !targets.contains(at)).collect();
            let without = rng.pick(&others).copied();
            first.retain(|at| Some(*at) != without);
        }
        let (mut checked, mut wrong) = self.start_and_read(&first)?;
        if first.len() < all.len() {
            let rest: Vec<usize> = all.iter().copied().filter(|at| !first.contains(at)).collect();
            let (more, also) = self.start_and_read(&rest)?;
            checked += more;
            wrong.extend(also);
        }
        Ok((checked, wrong))
    }

    fn start_and_read(&mut self, members: &[usize]) -> Result<(u64, Vec<String>), Failure> {
        self.cluster.start(members)?;
        let (mut checked, mut wrong) = (0, Vec::new());
        for at in members {
            let entries = self.cluster.entries(*at, PREFIX, PATIENCE)?;
            let (keys, sentences) = self.ledger.check(&entries);
            checked += keys;
            let name = &self.cluster.members[*at].name;
            wrong.extend(sentences.into_iter().map(|sentence| format!("{name}: {sentence}")));
        }
        Ok((checked, wrong))
    }
}

/// Waits for a new snapshot in `dir`, for a limited time, since the load may be too light.
fn await_change(dir: &Path) {
    let names = || {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".snap")).max()
    };
    let (before, limit) = (names(), Instant::now() + AIM_PATIENCE);
    while names() == before && Instant::now() < limit {
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Ends the processes before their disks are removed.
impl Drop for Group {
    fn drop(&mut self) {
        self.all().into_iter().for_each(|at| self.cluster.kill(at));
    }
}
