//! Hands over the leadership when this leader works, but its disk or its links slow others down.
//!
//! The leader either notices that itself, or learns that its link to one member is congested (`congestion`,
//! `replication_lag`).
//!
//! A slow leader alone proves nothing, because its successor might be just as slow. So it asks the other voters for a
//! trial: can one of them reach a quorum whose disks are much faster, over links that carry several times the leader's
//! traffic? That fails if all disks or links are slow, or the cluster is overloaded. A leader that has handed over is
//! on probation until it is fast again. It fails the trials of others meanwhile, so leadership does not go round.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::TRIAL_BYTES_MAX;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use quorate_base::runtime::cooldown::Cooldown;
use quorate_base::runtime::samples::Samples;
use quorate_raft::transport::relay::Traffic;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::quorum::Voters;
use crate::node::leadership::state::health::{Bottleneck, Probation};
use crate::node::leadership::succession::{self, Reason};
use crate::node::leadership::{check_quorum, trial, watchdog};
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::messages::Trial;

/// The leader takes two samples per period and keeps this many. It is slow if half of them are.
const SAMPLES: usize = 20;
/// A sample is slow if its delay is at least this share of a period.
const SLOW_SHARE: f64 = 0.4;
/// A sample that is taken this share of a period late does not count.
const LATE_SHARE: f64 = 0.125;
/// The pause after a failed trial doubles up to this many periods.
const PAUSE_MAX: u32 = 64;
/// The shortest probation, in periods. A slowness that is due to the load follows the leadership.
const PROBATION_PERIODS: u32 = 60;
/// After that, how often a replica checks whether it has recovered, in periods.
const RECOVERY_CHECK_PERIODS: u32 = 4;

#[derive(Clone)]
struct Sample {
    at: Instant,
    /// The index of the last entry in the log.
    last_index: Option<u64>,
    /// With each other voter.
    traffic: BTreeMap<u64, Traffic>,
    /// The age of the operation on this server's disk.
    disk: Duration,
    /// That, or how long a quorum has kept this leader waiting.
    delay: Duration,
}

/// Decides from a leader's samples whether it is slow.
struct Detector {
    period: Duration,
    samples: Samples<Sample, SAMPLES>,
    /// Buffers hide how fast a link drains, but not how much it was given since they were last empty.
    baseline: Option<Sample>,
    cooldown: Cooldown,
}

impl Detector {
    fn new(period: Duration) -> Detector {
        let cooldown = Cooldown::new(period, period * PAUSE_MAX);
        Detector { period, samples: Samples::default(), baseline: None, cooldown }
    }

    fn is_slow(&self, delay: Duration) -> bool {
        delay >= self.period.mul_f64(SLOW_SHARE)
    }

    fn slow_delays(&self) -> Vec<Duration> {
        self.samples.iter().map(|sample| sample.delay).filter(|delay| self.is_slow(*delay)).collect()
    }

    fn add(&mut self, sample: Sample) {
        if self.baseline.is_none() || !self.is_slow(sample.delay) {
            self.baseline = Some(self.samples.back().unwrap_or(&sample).clone());
        }
        self.samples.push(sample);
        if self.slow_delays().is_empty() {
            self.cooldown.reset();
        }
    }

    /// The most bytes per period that have been sent to one voter since the baseline.
    fn load(&self) -> usize {
        let (Some(baseline), Some(last)) = (&self.baseline, self.samples.back()) else { return 0 };
        let before = |id| baseline.traffic.get(id).copied().unwrap_or_default();
        let sent = last.traffic.iter().map(|(id, traffic)| traffic.since(before(id)).sent).max().unwrap_or(0);
        (sent as f64 * self.period.div_duration_f64(last.at - baseline.at)) as usize
    }

    /// What is slow and the trial that a successor must pass, if one is due.
    fn verdict(&self) -> Option<(Bottleneck, Trial)> {
        let last = self.samples.back()?;
        let mut slow = self.slow_delays();
        if !self.is_slow(last.delay) || slow.len() < SAMPLES / 2 || !self.cooldown.is_over(last.at) {
            return None;
        }
        slow.sort();
        let delay = slow[slow.len() / 2].min(self.period) / trial::MARGIN;
        if self.is_slow(last.disk) {
            return Some((Bottleneck::Disk, Trial { delay, bytes: 0 }));
        }
        Some((Bottleneck::Network, Trial { delay, bytes: self.load().max(trial::BYTES_MIN) }))
    }
}

/// Runs until dropped.
pub async fn run(core: &Core, raft: &RaftNode) {
    tokio::join!(biased; check_quorum::while_leading(raft, || watch(core, raft)), end_probations(core, raft));
}

/// Waits until this leader is slow and another voter has passed a trial, and hands over to it.
async fn watch(core: &Core, raft: &RaftNode) {
    let period = watchdog::period(core);
    let mut detector = Detector::new(period);
    detector.add(sample(core, raft, &detector.samples, false));
    loop {
        let late = aligned::tick_lateness(period / 2).await > period.mul_f64(LATE_SHARE);
        detector.add(sample(core, raft, &detector.samples, late));
        // A stalled leader has its own rule.
        if core.health.is_unfit() || planted::is(Defect::SlowLeaderPersists) {
            continue;
        }
        let reported = core.health.take_congestion().map(|report| {
            let trial = Trial { bytes: report.trial.bytes.max(detector.load()), ..report.trial };
            (Bottleneck::Link(report.reporter), trial)
        });
        let Some((cause, trial)) = reported.or_else(|| detector.verdict()) else { continue };
        let reason = Reason::Slow(cause, trial);
        if trial.bytes <= TRIAL_BYTES_MAX
            && let Ok(successor) = succession::choose(core, raft, reason, &[]).await
        {
            begin_probation(core, cause);
            // It fails only if this node no longer leads.
            return drop(succession::transfer(core, raft, reason, successor).await);
        }
        if reported.is_none() {
            detector.cooldown.start(Instant::now());
        }
    }
}

fn sample(core: &Core, raft: &RaftNode, earlier: &Samples<Sample, SAMPLES>, late: bool) -> Sample {
    let voters = Voters::of(core, raft);
    let traffic = trial::traffic(core, &voters);
    let metrics = raft.data_metrics();
    let metrics = metrics.borrow_watched();
    let committed = metrics.local_committed.map(|log_id| log_id.index);
    let uncommitted = earlier.iter().find(|sample| sample.last_index > committed).map(|sample| sample.at.elapsed());
    let heartbeat = Duration::from_millis(core.config.heartbeat_ms);
    let unacknowledged = metrics.last_quorum_acked.as_deref().map(|at| at.elapsed().saturating_sub(heartbeat));
    // A quorum that sends nothing at all is cut off or down, not slow.
    let is_heard = |id| {
        let received = |traffic: &BTreeMap<u64, Traffic>| traffic.get(&id).map_or(0, |traffic| traffic.received);
        let before = earlier.iter().rev().nth(1).map_or(0, |sample| received(&sample.traffic));
        ![0, before].contains(&received(&traffic))
    };
    let waiting = uncommitted.max(unacknowledged).filter(|_| voters.lacking(is_heard) == 0).unwrap_or_default();
    let disk = watchdog::pending_sync(core).max(watchdog::pending_apply(core));
    let delay = if late { Duration::ZERO } else { disk.max(waiting) };
    Sample { at: Instant::now(), last_index: metrics.last_log.map(|log_id| log_id.index), traffic, disk, delay }
}

fn begin_probation(core: &Core, cause: Bottleneck) {
    let part = if cause == Bottleneck::Disk { "disk" } else { "network" };
    let message = format!("{} was slow as the leader. Check its {part}.", core.config.name);
    core.problems.set(Problem::Slow, Failure::new(Code::Unavailable, message));
    core.health.set_probation(Some(Probation { since: Instant::now(), cause }));
}

/// Ends each probation once it has lasted long enough and its cause has gone. Runs until dropped.
async fn end_probations(core: &Core, raft: &RaftNode) {
    let period = watchdog::period(core);
    loop {
        aligned::tick(period * RECOVERY_CHECK_PERIODS).await;
        let Some(probation) = core.health.probation() else { continue };
        if probation.since.elapsed() >= period * PROBATION_PERIODS && has_recovered(core, raft, probation.cause).await {
            core.health.set_probation(None);
            core.problems.clear(Problem::Slow);
            tracing::info!("{}{} is no longer slow, and may lead again.", core.config.of_group(), core.config.name);
        }
    }
}

async fn has_recovered(core: &Core, raft: &RaftNode, cause: Bottleneck) -> bool {
    if planted::is(Defect::FailbackWithoutEvidence) {
        return true;
    }
    let period = watchdog::period(core);
    // The load that it could not carry may be over, so it gets the least trial that its successor has passed.
    let trial = Trial { delay: period, bytes: trial::BYTES_MIN };
    match cause {
        Bottleneck::Disk => core.health.recent_delay() < period.mul_f64(SLOW_SHARE),
        Bottleneck::Network | Bottleneck::Link(_) => trial::fast_quorum(core, raft, trial, |_| true).await.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(500);

    /// The verdicts on samples with these delays, if every trial fails. 50 kB are sent from one sample to the next.
    fn verdicts(delays_ms: &[u64], by_disk: bool) -> Vec<(u32, (Bottleneck, Trial))> {
        let begun = Instant::now();
        let mut detector = Detector::new(PERIOD);
        let mut verdicts = Vec::new();
        for (number, delay) in (0..).zip(delays_ms) {
            let at = begun + PERIOD / 2 * number;
            let delay = Duration::from_millis(*delay);
            let traffic = BTreeMap::from([(2, Traffic { sent: 50_000 * u64::from(number), received: 0 })]);
            let disk = if by_disk { delay } else { Duration::ZERO };
            detector.add(Sample { at, last_index: None, traffic, disk, delay });
            if let Some(verdict) = detector.verdict() {
                detector.cooldown.start(at);
                verdicts.push((number, verdict));
            }
        }
        verdicts
    }

    #[test]
    fn a_slow_disk_leads_to_trials_at_growing_intervals() {
        let verdict = (Bottleneck::Disk, Trial { delay: Duration::from_millis(100), bytes: 0 });
        assert_eq!(verdicts(&[400; 30], true), [9, 11, 15, 23].map(|number| (number, verdict)));
    }

    #[test]
    fn a_trial_of_the_network_carries_the_load_of_the_leader() {
        let trial = Trial { delay: PERIOD / trial::MARGIN, bytes: 100_000 };
        assert_eq!(verdicts(&[900; 10], false), [(9, (Bottleneck::Network, trial))]);
    }

    #[test]
    fn short_or_occasional_delays_lead_to_no_trial() {
        assert_eq!(verdicts(&[199; 40], true), []);
        assert_eq!(verdicts(&[900, 0, 0].repeat(20), true), []);
    }
}
