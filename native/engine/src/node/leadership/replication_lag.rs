//! Watches how far this leader's voters are behind its log, in time rather than in entries.
//!
//! It reports commits that are stuck although a quorum answers. And if a voter falls behind because of its link to this
//! leader, while its other links are fast, it has `bottleneck` look for a successor.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::TRIAL_BYTES_MAX;
use quorate_base::runtime::aligned;
use quorate_base::runtime::cooldown::Cooldown;
use quorate_base::runtime::samples::Samples;
use quorate_raft::transport::relay::Traffic;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::quorum::{self, Voters};
use crate::node::leadership::{check_quorum, trial, watchdog};
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::Target;
use crate::node::peers::calls::RunTrial;
use crate::node::peers::messages::{Congestion, Trial};

/// The link to a voter that is this far behind is tested.
const SUSPECT_PERIODS: u32 = 3;
/// Commits that take this long are a problem, and a voter that is this far behind counts as failed.
const STUCK_PERIODS: u32 = 8;
/// One sample per period, back to beyond that.
const SAMPLES: usize = STUCK_PERIODS as usize + 3;
/// The pause between two tests of a link doubles from the first of these numbers of periods to the second.
const PAUSE_MIN: u32 = 2;
const PAUSE_MAX: u32 = 64;

struct Sample {
    at: Instant,
    /// The index of the last entry in the log.
    last_index: Option<u64>,
    /// With each other voter.
    traffic: BTreeMap<u64, Traffic>,
}

/// Decides from a leader's samples how far behind its voters are.
struct Detector {
    period: Duration,
    samples: Samples<Sample, SAMPLES>,
    /// Of the voters that lag.
    cooldowns: BTreeMap<u64, Cooldown>,
}

impl Detector {
    fn new(period: Duration) -> Detector {
        Detector { period, samples: Samples::default(), cooldowns: BTreeMap::new() }
    }

    /// The newest sample that is so many `periods` older than the last.
    fn before(&self, periods: u32) -> Option<&Sample> {
        let last = self.samples.back()?;
        self.samples.iter().rev().find(|sample| last.at - sample.at >= self.period * periods)
    }

    /// A log index that every working voter has had ample time to receive.
    fn overdue(&self) -> Option<u64> {
        self.before(STUCK_PERIODS)?.last_index
    }

    /// If the link to the voter `id`, whose log ends at `matched`, is due for a test: its bytes per period.
    fn suspect(&mut self, id: u64, matched: Option<u64>) -> Option<usize> {
        let Some(earlier) = self.before(SUSPECT_PERIODS).filter(|earlier| matched < earlier.last_index) else {
            self.cooldowns.remove(&id);
            return None;
        };
        let last = self.samples.back()?;
        let traffic = |sample: &Sample| sample.traffic.get(&id).copied().unwrap_or_default();
        let sent = traffic(last).since(traffic(earlier)).sent as f64;
        let is_due = self.cooldowns.get(&id).is_none_or(|cooldown| cooldown.is_over(last.at));
        is_due.then(|| (sent * self.period.div_duration_f64(last.at - earlier.at)) as usize)
    }

    fn tested(&mut self, id: u64, now: Instant) {
        self.cooldowns.entry(id).or_insert(Cooldown::new(self.period * PAUSE_MIN, self.period * PAUSE_MAX)).start(now);
    }
}

/// Withdraws the reports when this node no longer leads.
struct Reported<'a>(&'a Core);

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.0.problems.clear(Problem::Replication);
        self.0.health.set_overdue_index(None);
    }
}

/// Runs until dropped.
pub async fn run(core: &Core, raft: &RaftNode) {
    check_quorum::while_leading(raft, || watch(core, raft)).await;
}

async fn watch(core: &Core, raft: &RaftNode) {
    let _reported = Reported(core);
    let period = watchdog::period(core);
    let mut detector = Detector::new(period);
    loop {
        if aligned::tick_lateness(period).await > period {
            detector = Detector::new(period);
        }
        let voters = Voters::of(core, raft);
        let metrics = raft.data_metrics().borrow_watched().clone();
        let last_index = metrics.last_log.map(|log_id| log_id.index);
        detector.samples.push(Sample { at: Instant::now(), last_index, traffic: trial::traffic(core, &voters) });
        core.health.set_overdue_index(detector.overdue());
        report(core, metrics.local_committed.map(|log_id| log_id.index) < detector.overdue());
        let silent = quorum::silent(core, raft);
        let matched = quorum::matched(raft);
        for (id, address) in voters.addresses() {
            if let Some(bytes) = detector.suspect(id, matched.get(&id).copied()).filter(|_| !silent.contains(&id)) {
                test_link(core, id, address, bytes).await;
                detector.tested(id, Instant::now());
            }
        }
    }
}

/// A lost quorum and a stalled disk have their own reports.
fn report(core: &Core, stuck: bool) {
    if !stuck || !core.leads() || core.health.is_unfit() {
        return core.problems.clear(Problem::Replication);
    }
    let message = format!(
        "Writes take seconds to reach a majority from {}. Check the network between the servers, their disks, and \
         whether very large values are being written.",
        core.config.name
    );
    if let Some(line) = core.problems.said.line("replication", message.clone()) {
        tracing::warn!("{}{line}", core.config.of_group());
    }
    core.problems.set(Problem::Replication, Failure::new(Code::Unavailable, message));
}

/// Notes a congestion if the link to the voter `id`, which gets `bytes` per period, fails a trial that its others pass.
async fn test_link(core: &Core, id: u64, address: &str, bytes: usize) -> Option<()> {
    let period = watchdog::period(core);
    let trial = Trial { delay: period / trial::MARGIN, bytes: bytes.max(trial::BYTES_MIN) };
    // Another leader would have to start the snapshot over.
    let in_snapshot = core.network.peers.stats_of(address, id).is_some_and(|peer| peer.snapshot.is_some());
    if in_snapshot || bytes > TRIAL_BYTES_MAX || core.health.recent_delay() > trial.delay {
        return None;
    }
    let load = Bytes::from(vec![0; trial.bytes]);
    if trial::try_link(core, id, address, trial.delay, load).await.is_some() {
        return None;
    }
    let passed = core.network.ask::<RunTrial>(Target::member(id, address), trial, period * 4).await.ok()?;
    let report = Congestion { target: core.identity.read().node, reporter: id, trial };
    passed.then(|| core.health.note_congestion(report, period * 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(500);

    #[test]
    fn the_link_to_a_voter_that_stays_behind_is_tested_at_growing_intervals() {
        let begun = Instant::now();
        let mut detector = Detector::new(PERIOD);
        let mut tests = Vec::new();
        for number in 0..20 {
            let at = begun + PERIOD * number as u32;
            let traffic = BTreeMap::from([(2, Traffic { sent: 1_000 * number, received: 0 })]);
            detector.samples.push(Sample { at, last_index: Some(10 + number), traffic });
            assert_eq!(detector.overdue(), number.checked_sub(8).map(|earlier| 10 + earlier));
            assert_eq!(detector.suspect(3, Some(7 + number)), None, "three periods behind");
            if let Some(bytes) = detector.suspect(2, Some(0)) {
                detector.tested(2, at);
                tests.push((number, bytes));
            }
        }
        assert_eq!(tests, [3, 5, 9, 17].map(|number| (number, 1_000)));
    }
}
