//! The part `writers`, for experiments, and the measurement that other parts share: a closed loop in the leader's
//! process.

use std::time::Duration;

use quorate_engine::{Code, Failure};
use serde_json::{Map, Value};

use crate::ask::{Answer, Question};
use crate::cluster::{ALL, Cluster, NAMES, Plan, SLACK};
use crate::facts::load_average;
use crate::latency::Latency;
use crate::load::WARM_UP;
use crate::options::Writers;
use crate::parts::ENGINE;
use crate::row::{Row, Sink, rounded};
use crate::{disk, threads};

/// In flight while a new cluster warms up.
const WARM_IN_FLIGHT: usize = 1024;

/// The figures of one run.
pub struct Run {
    writers: usize,
    bytes: usize,
    /// Commands completed while measuring.
    pub ops: u64,
    /// How long was measured, in seconds.
    pub seconds: f64,
    /// From submission to completion.
    pub latency: Latency,
    /// Commands applied, warm-up included.
    pub commands: u64,
    /// Syncs of each node's log meanwhile, by name.
    pub syncs: Vec<(&'static str, u64)>,
}

impl Run {
    /// The syncs of each node's log.
    pub fn log_syncs(&self) -> Map<String, Value> {
        self.syncs.iter().map(|(name, syncs)| (name.to_string(), (*syncs).into())).collect()
    }

    /// As a row.
    pub fn row(&self, system: &str, variant: &str) -> Row {
        let syncs: u64 = self.syncs.iter().map(|(_, syncs)| syncs).sum();
        Row::new(system, variant)
            .n(self.writers)
            .bytes(self.bytes)
            .rate(self.ops, self.seconds)
            .latency(&self.latency)
            .more("log_syncs_per_command", rounded(syncs as f64 / self.commands.max(1) as f64, 1e4))
            .more("load_average", load_average())
    }
}

/// Measures each number of writers in turn, on one cluster. Fails when a node or a command fails, when leadership moves
/// during a run, or when the nodes do not end with the same index.
pub fn run(options: &Writers, sink: &mut Sink) -> Result<(), Failure> {
    let (part, dir) = (&options.part, disk::temporary(&options.part.dir)?);
    let plan = Plan { machine: options.machine, tuning: options.tuning, ..Plan::default() };
    let mut cluster = Cluster::start(plan, dir.path(), &NAMES)?;
    cluster.introduce();
    if options.warm > 0 {
        warm(&mut cluster, options.warm, options.bytes)?;
    }
    for (round, writers) in part.rounds(1).flat_map(|round| options.writers.iter().map(move |n| (round, *n))) {
        let before = if options.threads { cluster.threads() } else { Vec::new() };
        let run = measure(&mut cluster, writers, options.seconds, options.bytes)?;
        let row = run.row(ENGINE, options.machine.text()).round(round);
        sink.write(row.more("commands", run.commands).more("log_syncs", run.log_syncs()))?;
        for ((node, before), (_, after)) in before.iter().zip(cluster.threads()) {
            for (thread, ran_us, waited_us) in threads::per_command(before, &after, run.commands) {
                let row = Row::new(ENGINE, &format!("thread {thread} of {node}")).n(writers).round(round);
                sink.write(row.value(ran_us, "µs of CPU per command").more("waited_us", rounded(waited_us, 1e3)))?;
            }
        }
    }
    cluster.end().map(drop)
}

/// Warms up a new cluster for `seconds`. After a few hundred MiB its logs reuse old files, as on a long-running server, which
/// makes syncs faster. Fails as [`measure`].
pub fn warm(cluster: &mut Cluster, seconds: u64, bytes: usize) -> Result<(), Failure> {
    measure(cluster, WARM_IN_FLIGHT, seconds, bytes).map(drop)
}

/// Makes the first process the leader, which then drives the load. Fails if a command fails, if the leader changes, or if the
/// nodes do not end with the same index.
pub fn measure(cluster: &mut Cluster, writers: usize, seconds: u64, bytes: usize) -> Result<Run, Failure> {
    let before = cluster.lead()?;
    let question = Question::Load(writers, seconds, bytes);
    let patience = Duration::from_secs(seconds) + WARM_UP + SLACK;
    let result = cluster.ask(NAMES[0], question, patience)?;
    let after = cluster.settle()?;
    if before[0].text("term") != after[0].text("term") {
        let message = format!(
            "The leader changed while {writers} writers were measured, so the figures are invalid. Run it again."
        );
        return Err(Failure::new(Code::Unavailable, message));
    }
    let pairs = ALL.iter().zip(before.iter().zip(&after));
    Ok(Run {
        writers,
        bytes,
        ops: result.number("ops")?,
        seconds: result.number("seconds")?,
        latency: Latency::read(&result)?,
        commands: grown("index", &before[0], &after[0])?,
        syncs: pairs
            .map(|(name, (before, after))| Ok((*name, grown("syncs", before, after)?)))
            .collect::<Result<_, Failure>>()?,
    })
}

fn grown(what: &str, before: &Answer, after: &Answer) -> Result<u64, Failure> {
    Ok(after.number::<u64>(what)?.saturating_sub(before.number(what)?))
}
