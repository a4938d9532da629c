//! A full disk, for a while. The other nodes must continue. The node must report the problem, and recover by itself.
//!
//! One of three nodes has its own small ext4 file system. While clients write on all nodes, a file fills this disk. Sometimes the
//! node is the leader then, and sometimes it is killed and restarted on the full disk. After the file is removed, the node must
//! acknowledge a write and have all acknowledged writes within a time limit, without a restart.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_engine::Failure;
use serde::Serialize;

use crate::cluster::{Cluster, Tuning, engine, wait_for_writes};
pub use crate::comeback::Plan;
use crate::comeback::{self, BACK, Findings};
use crate::disk::Disk;
use crate::ledger::Ledger;
use crate::load::Load;
use crate::process;
use crate::rng::Rng;

/// Size of the small disk, in bytes: several times the node's data.
const SMALL_BYTES: u64 = 64 << 20;
/// The node on the small disk.
const TIGHT: usize = 0;
/// How long the disk stays full, in milliseconds.
const FULL_MS: (u64, u64) = (6_000, 12_000);
/// Time limit for the other nodes to elect a leader and acknowledge a write.
const OTHERS: Duration = Duration::from_secs(10);
/// Most terms that may begin while a disk is full for a few seconds: for a new leader, with an occasional split vote.
const TERMS_MAX: u64 = 8;
const CLIENTS: u64 = 6;

/// The report of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// How often the disk was full.
    pub cycles: u64,
    /// How often the node was the leader then.
    pub as_leader: u64,
    /// How often it was killed and restarted while the disk was full.
    pub restarts: u64,
    /// Acknowledged writes.
    pub acknowledged: u64,
    /// Terms that began while a disk was full.
    pub terms: u64,
    /// The longest recovery, in milliseconds.
    pub longest_return_ms: u64,
    /// The problems that the node reported, each once.
    pub said: Vec<String>,
    /// Violations, in sentences.
    pub wrong: Vec<String>,
}

impl Findings for Report {
    fn wrong(&mut self) -> &mut Vec<String> {
        &mut self.wrong
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { cycles, as_leader, restarts, acknowledged, terms, longest_return_ms, wrong, .. } = self;
        write!(f, "{cycles} full disks ({as_leader} of the leader, {restarts} with a restart), ")?;
        write!(f, "{acknowledged} writes acknowledged, {terms} terms, longest recovery {longest_return_ms} ms, ")?;
        write!(f, "{} wrong", wrong.len())
    }
}

/// Fills the disk repeatedly, see [`comeback::run`]. Fails if the test itself cannot run.
pub fn run(plan: &Plan, say: &dyn Fn(String)) -> Result<Report, Failure> {
    comeback::run(plan, "full", Trial::new, say)
}

/// A cluster, its small disk, and its writes.
struct Trial {
    cluster: Cluster,
    disk: Disk,
    ledger: Arc<Ledger>,
    report: Report,
}

impl Trial {
    fn new(plan: &Plan, dir: &Path) -> Result<Trial, Failure> {
        let disk = Disk::sized(dir, "tight", 1, SMALL_BYTES)?;
        let dirs = [disk.point().join("data"), dir.join("b"), dir.join("c")];
        let mut cluster = Cluster::new(&plan.program, &["a", "b", "c"], &dirs, dir, Tuning::default())?;
        cluster.start(&[0, 1, 2])?;
        Ok(Trial { cluster, disk, ledger: Arc::default(), report: Report::default() })
    }

    /// Waits until the node acknowledges a write and reports no problem, then checks its data.
    fn back(&mut self) -> Result<(), Failure> {
        if self.cluster.members[TIGHT].process.is_none() {
            self.cluster.start(&[TIGHT])?;
        }
        let (took, wrong) = comeback::whole_again(&self.cluster, &self.ledger, TIGHT)?;
        self.report.longest_return_ms = self.report.longest_return_ms.max(took.as_millis() as u64);
        self.report.wrong.extend(wrong);
        Ok(())
    }

    fn term(&self) -> u64 {
        let terms = self.cluster.members.iter().filter_map(|member| member.process.as_ref()?.said().led_by);
        terms.map(|(term, _)| term).max().unwrap_or(0)
    }
}

impl comeback::Trial for Trial {
    type Report = Report;

    fn report(&mut self) -> &mut Report {
        self.report.acknowledged = self.ledger.acknowledged();
        &mut self.report
    }

    fn cycle(&mut self, number: u64, rng: &mut Rng) -> Result<(), Failure> {
        self.cluster.switch(TIGHT, engine(number)?)?;
        let all: Vec<_> = (0..3).map(|at| self.cluster.process(at)).collect::<Result<_, _>>()?;
        all.iter().try_for_each(|process| wait_for_writes(process, BACK))?;
        if rng.chance(50) {
            // A refused transfer does no harm.
            drop(all[TIGHT].call("transfer a", process::PATIENCE));
        }
        self.report.as_leader += u64::from(self.cluster.leader() == Some(TIGHT));
        let term = self.term();
        let mut load = Load::start(&self.ledger, &all, CLIENTS, rng)?;
        self.disk.fill()?;
        let begun = Instant::now();
        let says_so = || comeback::says(&all[TIGHT], "No space left");
        // The node may make room by deleting its old log, once.
        let noticed = says_so().or_else(|_| self.disk.fill().and_then(|()| says_so()));
        wait_for_writes(&all[1], OTHERS)?;
        let before = self.ledger.acknowledged();
        let restart = rng.chance(30);
        if restart {
            drop(load);
            self.cluster.kill(TIGHT);
            // It may refuse to start, since it must write a counter of its starts. Then it is started again when there is space.
            let refused = self.cluster.spawn(TIGHT)?.started(BACK).is_err();
            self.report.restarts += 1;
            load = Load::start(&self.ledger, &all[1..], CLIENTS, rng)?;
            if refused {
                self.cluster.kill(TIGHT);
            }
        }
        let full = Duration::from_millis(rng.range(FULL_MS.0, FULL_MS.1));
        std::thread::sleep(full.saturating_sub(begun.elapsed()));
        if self.ledger.acknowledged() == before {
            self.report.wrong.push("The other nodes acknowledged nothing while one disk was full.".into());
        }
        self.report.terms += self.term() - term;
        if self.term() - term > TERMS_MAX {
            self.report.wrong.push(format!("{} terms began while a disk was full.", self.term() - term));
        }
        self.disk.free()?;
        drop(load);
        let sentence = noticed?;
        if !self.report.said.contains(&sentence) {
            self.report.said.push(sentence);
        }
        self.back()?;
        self.report.cycles += 1;
        Ok(())
    }
}

/// Ends the processes before their disk is removed.
impl Drop for Trial {
    fn drop(&mut self) {
        (0..3).for_each(|at| self.cluster.kill(at));
    }
}
