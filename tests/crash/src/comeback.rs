//! The requirements for a node whose disk fails for a while: it reports the problem, and recovers by itself when the disk works
//! again.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_engine::Failure;
use serde::Serialize;

use crate::cluster::{Cluster, eventually, wait_for_writes};
use crate::ledger::{Ledger, PREFIX};
use crate::process::{self, Answer, Process};
use crate::rng::Rng;
use crate::tally::Tally;
use crate::workdir::WorkDir;

/// Time limit for the node to report the problem, under load.
const NOTICE: Duration = Duration::from_secs(20);
/// Time limit for the node to recover.
pub const BACK: Duration = Duration::from_secs(60);

/// Settings of a run.
pub struct Plan {
    /// The `crash-node` program.
    pub program: PathBuf,
    /// The directory for data and logs.
    pub base: PathBuf,
    /// The file for the tally.
    pub tally: PathBuf,
    /// How often the disk fails.
    pub cycles: u64,
    /// The seed of all random numbers.
    pub seed: u64,
    /// Ends the run early.
    pub stop: Arc<AtomicBool>,
}

/// The report of a run.
pub trait Findings: Clone + Display + Serialize {
    /// Violations, in sentences.
    fn wrong(&mut self) -> &mut Vec<String>;
}

/// A cluster with a disk that fails repeatedly.
pub trait Trial {
    /// Its report.
    type Report: Findings;
    /// The report so far.
    fn report(&mut self) -> &mut Self::Report;
    /// Makes the disk fail once and waits for the node to recover. Fails with a violation.
    fn cycle(&mut self, number: u64, rng: &mut Rng) -> Result<(), Failure>;
}

#[derive(Serialize)]
struct TallyLine<'a, R: Serialize> {
    run: &'static str,
    seed: u64,
    #[serde(flatten)]
    report: &'a R,
    unix_s: u64,
}

/// Runs the cycles of `plan` on the cluster that `begin` creates in a directory, and prints progress with `say`. Stops after the
/// first violation and keeps its directory. Fails if the test itself cannot run.
pub fn run<T: Trial>(
    plan: &Plan,
    name: &'static str,
    begin: impl FnOnce(&Plan, &Path) -> Result<T, Failure>,
    say: &dyn Fn(String),
) -> Result<T::Report, Failure> {
    let work = WorkDir::new(&plan.base)?;
    let mut trial = begin(plan, work.path())?;
    let rng = Rng::new(plan.seed);
    for cycle in 0..plan.cycles {
        if plan.stop.load(Ordering::Relaxed) {
            break;
        }
        if let Err(failure) = trial.cycle(cycle, &mut rng.split(cycle)) {
            trial.report().wrong().push(failure.message);
        }
        if !trial.report().wrong().is_empty() {
            work.keep();
            say(format!("cycle {cycle} of seed {} FAILED; see {}", plan.seed, work.path().display()));
            trial.report().wrong().iter().for_each(|sentence| say(format!("  {sentence}")));
            break;
        }
        say(trial.report().to_string());
    }
    let unix_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let report = trial.report().clone();
    Tally::new(&plan.tally).add(&TallyLine { run: name, seed: plan.seed, report: &report, unix_s })?;
    Ok(report)
}

/// Waits until `process` reports a problem that contains `what`, and returns it. Fails after [`NOTICE`].
pub fn says(process: &Process, what: &str) -> Result<String, Failure> {
    let (mut last, mut found) = (Answer::Unknown, None);
    eventually(NOTICE, || {
        last = process.call("problem", process::PATIENCE);
        if let Answer::Ok(problem) = &last {
            found = (!problem.is_empty() && problem.contains(what)).then(|| problem.clone());
        }
        found.is_some()
    });
    found.ok_or_else(|| Failure::internal(format!("The node does not report {what:?} within {NOTICE:?}: {last:?}")))
}

/// Waits until the node at `at` acknowledges a write and reports no problem. Then every node must have all acknowledged writes.
/// Returns how long the recovery took, and what is wrong with the entries. Fails after [`BACK`].
pub fn whole_again(cluster: &Cluster, ledger: &Ledger, at: usize) -> Result<(Duration, Vec<String>), Failure> {
    let begun = Instant::now();
    let process = cluster.process(at)?;
    wait_for_writes(&process, BACK)?;
    let mut status = Answer::Unknown;
    let well = eventually(BACK, || {
        status = process.call("problem", process::PATIENCE);
        matches!(&status, Answer::Ok(problem) if problem.is_empty())
    });
    if !well {
        return Err(Failure::internal(format!(
            "The disk has worked for {BACK:?}, but the node still reports: {status:?}"
        )));
    }
    let (took, mut wrong) = (begun.elapsed(), Vec::new());
    for at in cluster.running() {
        let entries = cluster.entries(at, PREFIX, BACK)?;
        let name = &cluster.members[at].name;
        wrong.extend(ledger.check(&entries).1.into_iter().map(|sentence| format!("{name}: {sentence}")));
    }
    Ok((took, wrong))
}
