//! Watches how far this leader's voters are behind its log, in time rather than in entries.
//!
//! It reports commits that are stuck although a quorum answers. And if a voter falls behind because of its link to this
//! leader, while its other links are fast, it has `bottleneck` look for a successor.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::base::error::{Code, Failure};
use crate::base::limits::TRIAL_BYTES_MAX;
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::state::messages::{Congestion, TRIAL, Trial, decode, encode};
use crate::node::state::problems::Problem;
use crate::node::tasks::quorum::{self, Voters};
use crate::node::tasks::{check_quorum, step_down, trial, watchdog};
use crate::runtime::aligned;
use crate::transport::relay::Traffic;

/// The link to a voter that is this far behind is tested.
const SUSPECT_PERIODS: u32 = 3;
/// Commits that take this long are a problem, and a voter that is this far behind counts as failed.
const STUCK_PERIODS: u32 = 8;
/// The pause between two tests of a link doubles up to this many periods.
const PAUSE_MAX: u32 = 64;

struct Sample {
    at: Instant,
    /// The index of the last entry in the log.
    last_index: Option<u64>,
    /// With each other voter.
    traffic: BTreeMap<u64, Traffic>,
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
    loop {
        check_quorum::until(raft, || check_quorum::leads_others(raft)).await;
        let (term, _reported) = (step_down::led_term(raft), Reported(core));
        let leads = || step_down::led_term(raft) == term && check_quorum::leads_others(raft);
        tokio::select! {
            biased;
            () = check_quorum::until(raft, || !leads()) => {}
            () = watch(core, raft) => {}
        }
    }
}

async fn watch(core: &Core, raft: &RaftNode) {
    let period = watchdog::period(core);
    let (mut samples, mut pauses) = (VecDeque::<Sample>::new(), BTreeMap::<u64, (Duration, Instant)>::new());
    loop {
        let due = aligned::next(period);
        tokio::time::sleep_until(due).await;
        // After a pause of this process, old samples say nothing about the others.
        if due.elapsed() > period {
            samples.clear();
        }
        while samples.get(1).is_some_and(|second| second.at.elapsed() >= period * STUCK_PERIODS) {
            samples.pop_front();
        }
        let (voters, metrics) = (Voters::of(core, raft), raft.data_metrics().borrow_watched().clone());
        let traffic_with =
            |id, stored: &str| core.network.wire.traffic(core.network.peers.route(id).as_deref().unwrap_or(stored));
        let traffic = voters.addresses().map(|(id, address)| (id, traffic_with(id, address))).collect();
        let now = Sample { at: Instant::now(), last_index: metrics.last_log.map(|log_id| log_id.index), traffic };
        let before = |periods| samples.iter().rev().find(|sample| now.at - sample.at >= period * periods);
        let overdue = before(STUCK_PERIODS).and_then(|sample| sample.last_index);
        core.health.set_overdue_index(overdue);
        report(core, metrics.local_committed.map(|log_id| log_id.index) < overdue);
        let (silent, matched) = (quorum::silent(core, raft), quorum::matched(raft));
        let earlier = before(SUSPECT_PERIODS);
        let lags = |id: &u64| earlier.is_some_and(|earlier| matched.get(id).copied() < earlier.last_index);
        pauses.retain(|id, _| lags(id));
        for (id, address) in voters.addresses().filter(|(id, _)| lags(id) && !silent.contains(id)) {
            let pause = pauses.get(&id).copied();
            if let Some(earlier) = earlier.filter(|_| pause.is_none_or(|(_, end)| end <= now.at)) {
                let traffic = |sample: &Sample| sample.traffic.get(&id).copied().unwrap_or_default();
                let sent = traffic(&now).since(traffic(earlier)).sent as f64;
                test_link(core, id, address, (sent * period.div_duration_f64(now.at - earlier.at)) as usize).await;
                let pause = pause.map_or(period * 2, |(pause, _)| (pause * 2).min(period * PAUSE_MAX));
                pauses.insert(id, (pause, Instant::now() + pause));
            }
        }
        samples.push_back(now);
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
    let passed = core.network.peers.call(address, Some(id), TRIAL, encode(&trial).ok()?, period * 4).await.ok()?;
    let report = Congestion { target: core.identity.read().node, reporter: id, trial };
    decode::<bool>(&passed).ok()?.then(|| core.health.note_congestion(report, period * 2))
}
