//! Hands over the leadership when this leader works, but its disk or its links slow others down.
//!
//! The leader either notices that itself, or learns that its link to one member is congested (`congestion`,
//! `replication_lag`).
//!
//! A slow leader alone proves nothing, because its successor might be just as slow. So it asks the other voters for a
//! trial: can one of them reach a quorum whose disks are much faster, over links that carry several times the leader's
//! traffic? That fails if all disks or links are slow, or the cluster is overloaded. A leader that has handed over
//! fails the trials of others for a while, so leadership does not go round.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::base::error::{Code, Failure};
use crate::base::limits::TRIAL_BYTES_MAX;
use crate::base::planted::{self, Defect};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::state::messages::{TRIAL, Trial, decode, encode};
use crate::node::state::problems::Problem;
use crate::node::tasks::quorum::Voters;
use crate::node::tasks::{check_quorum, step_down, trial, watchdog};
use crate::runtime::aligned;
use crate::transport::relay::Traffic;

/// The leader takes two samples per period and keeps this many. It is slow if half of them are.
const SAMPLES: usize = 20;
/// The pause after a failed trial doubles up to this many periods.
const PAUSE_MAX: u32 = 64;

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

/// Runs until dropped.
pub async fn run(core: &Core, raft: &RaftNode) {
    loop {
        check_quorum::until(raft, || check_quorum::leads_others(raft)).await;
        let Some(term) = step_down::led_term(raft) else { continue };
        let hand_over = async {
            let (successor, cause) = await_successor(core, raft).await;
            let message = format!("{} was slow as the leader. Check its {cause}.", core.config.name);
            core.problems.set(Problem::Slow, Failure::new(Code::Unavailable, message));
            step_down::transfer(core, raft, successor, term, &format!("it is slowed down by its {cause}")).await;
            std::future::pending::<()>().await;
        };
        let leads = || step_down::led_term(raft) == Some(term) && check_quorum::leads_others(raft);
        tokio::select! {
            biased;
            () = check_quorum::until(raft, || !leads()) => {}
            () = hand_over => {}
        }
    }
}

/// Waits until this leader is slow and another voter has passed a trial. Returns that voter, and what is slow here.
async fn await_successor(core: &Core, raft: &RaftNode) -> (u64, &'static str) {
    let period = watchdog::period(core);
    let is_slow = |sample: &Sample| sample.delay >= period * 2 / 5;
    let first = sample(core, raft, &VecDeque::new(), false);
    // Buffers hide how fast a link drains, but not how much it was given since they were last empty.
    let mut baseline = (first.at, first.traffic.clone());
    let (mut samples, mut pause, mut next_trial) = (VecDeque::from([first]), period, Instant::now());
    loop {
        let due = aligned::next(period / 2);
        tokio::time::sleep_until(due).await;
        let now = sample(core, raft, &samples, due.elapsed() > period / 8);
        if let Some(previous) = samples.back().filter(|_| !is_slow(&now)) {
            baseline = (previous.at, previous.traffic.clone());
        }
        samples.drain(..samples.len().saturating_sub(SAMPLES - 1));
        samples.push_back(now);
        let mut slow: Vec<_> = samples.iter().filter(|sample| is_slow(sample)).map(|sample| sample.delay).collect();
        if slow.is_empty() {
            (pause, next_trial) = (period, Instant::now());
        }
        // A stalled leader has its own rule.
        let Some(now) = samples.back().filter(|_| !core.health.is_unfit()) else { continue };
        if planted::is(Defect::SlowLeaderPersists) {
            continue;
        }
        let sent = now.traffic.iter().map(|(id, now)| now.since(baseline.1.get(id).copied().unwrap_or_default()).sent);
        let per_period = (sent.max().unwrap_or(0) as f64 * period.div_duration_f64(baseline.0.elapsed())) as usize;
        if let Some(report) = core.health.take_congestion() {
            let trial = Trial { bytes: report.trial.bytes.max(per_period), ..report.trial };
            if let Some(successor) = ask_for_trials(core, raft, trial, Some(report.reporter)).await {
                return (successor, "network");
            }
        } else if is_slow(now) && now.at >= next_trial && slow.len() >= SAMPLES / 2 {
            slow.sort();
            let by_disk = now.disk >= period * 2 / 5;
            let bytes = if by_disk { 0 } else { per_period.max(trial::BYTES_MIN) };
            let trial = Trial { delay: slow[slow.len() / 2].min(period) / trial::MARGIN, bytes };
            if let Some(successor) = ask_for_trials(core, raft, trial, None).await {
                return (successor, if by_disk { "disk" } else { "network" });
            }
            (pause, next_trial) = ((pause * 2).min(period * PAUSE_MAX), Instant::now() + pause);
        }
    }
}

/// `late`: this process was paused or is short of processor time, so delays say nothing about its disk or links.
fn sample(core: &Core, raft: &RaftNode, earlier: &VecDeque<Sample>, late: bool) -> Sample {
    let voters = Voters::of(core, raft);
    let traffic_of =
        |id, stored: &str| core.network.wire.traffic(core.network.peers.route(id).as_deref().unwrap_or(stored));
    let traffic: BTreeMap<_, _> = voters.addresses().map(|(id, address)| (id, traffic_of(id, address))).collect();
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

/// The first voter to pass the `trial`, of those that have all committed entries. The `reporter` of a congested link
/// is the last resort, because this server would then depend on that link.
async fn ask_for_trials(core: &Core, raft: &RaftNode, trial: Trial, reporter: Option<u64>) -> Option<u64> {
    if trial.bytes > TRIAL_BYTES_MAX {
        return None;
    }
    tracing::debug!("{}{} looks for a successor with {trial:?}.", core.config.of_group(), core.config.name);
    let (voters, body) = (Voters::of(core, raft), encode(&trial).ok()?);
    let metrics = raft.data_metrics().borrow_watched().clone();
    let matched = metrics.replication?;
    let mut trials = FuturesUnordered::new();
    for (id, address) in voters.addresses() {
        if matched.get(&id).copied().flatten() >= metrics.local_committed {
            let within = watchdog::period(core) * if reporter == Some(id) { 1 } else { 4 };
            let call = core.network.peers.call(address, Some(id), TRIAL, body.clone(), within);
            trials.push(async move { (id, call.await.and_then(|passed| decode(&passed))) });
        }
    }
    let mut last_resort = None;
    while let Some((id, passed)) = trials.next().await {
        // Older releases reject the call.
        match passed {
            Ok(true) if reporter == Some(id) => last_resort = reporter,
            Ok(true) => return Some(id),
            Ok(false) | Err(_) => {}
        }
    }
    last_resort
}
