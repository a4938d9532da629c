//! Hands over the leadership when this leader works, but its disk or its links slow everybody down.
//!
//! A slow leader alone proves nothing, because its successor might be just as slow. So it asks the other voters for a
//! trial: can one of them reach a quorum whose disks are much faster, over links that carry several times the leader's
//! traffic? That fails if all disks or links are slow, or the cluster is overloaded. A leader that has handed over
//! fails the trials of others for a while, so leadership does not go round.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::base::error::{Code, Failure};
use crate::base::limits::TRIAL_BYTES_MAX;
use crate::base::machine::Outcome;
use crate::base::planted::{self, Defect};
use crate::node::apply::adapter::RaftNode;
use crate::node::core::Core;
use crate::node::state::health::Fitness;
use crate::node::state::messages::{DELAY, TRIAL, decode, encode};
use crate::node::state::problems::Problem;
use crate::node::tasks::quorum::Voters;
use crate::node::tasks::{check_quorum, handover, step_down, watchdog};
use crate::runtime::aligned;
use crate::transport::relay::Traffic;

/// The leader takes two samples per period and keeps this many. It is slow if half of them are.
const SAMPLES: usize = 20;
/// The others must be this many times as fast.
const MARGIN: u32 = 4;
/// The least load of a trial. A leader's count leaves out its incoming connections and the packets' headers.
const TRIAL_BYTES_MIN: usize = 8 << 10;
/// The pause after a failed trial doubles up to this many periods.
const PAUSE_MAX: u32 = 64;

/// The body of [`TRIAL`]. The response is a `bool`.
#[derive(Serialize, Deserialize)]
struct Trial {
    /// The limit for each voter's recent delays, and for the round trip to it.
    delay: Duration,
    /// What each link must carry in one [`MARGIN`]th of a period.
    bytes: usize,
}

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
        let Some(now) = samples.back().filter(|now| is_slow(now) && now.at >= next_trial) else { continue };
        // A stalled leader has its own rule.
        if slow.len() < SAMPLES / 2 || core.health.is_unfit() || planted::is(Defect::SlowLeaderPersists) {
            continue;
        }
        slow.sort();
        let by_disk = now.disk >= period * 2 / 5;
        let sent = now.traffic.iter().map(|(id, now)| {
            let before = baseline.1.get(id).map_or(0, |before: &Traffic| before.sent);
            now.sent.checked_sub(before).unwrap_or(now.sent)
        });
        let per_period = sent.max().unwrap_or(0) as f64 * period.div_duration_f64(baseline.0.elapsed());
        let bytes = if by_disk { 0 } else { (per_period as usize).max(TRIAL_BYTES_MIN) };
        let trial = Trial { delay: slow[slow.len() / 2].min(period) / MARGIN, bytes };
        if bytes <= TRIAL_BYTES_MAX
            && let Some(successor) = ask_for_trials(core, raft, &trial).await
        {
            return (successor, if by_disk { "disk" } else { "network" });
        }
        (pause, next_trial) = ((pause * 2).min(period * PAUSE_MAX), Instant::now() + pause);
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

/// The first voter to pass the `trial`, of those that have all committed entries.
async fn ask_for_trials(core: &Core, raft: &RaftNode, trial: &Trial) -> Option<u64> {
    let (voters, body) = (Voters::of(core, raft), encode(trial).ok()?);
    let metrics = raft.data_metrics().borrow_watched().clone();
    let matched = metrics.replication?;
    let mut trials = FuturesUnordered::new();
    for (id, address) in voters.addresses() {
        if matched.get(&id).copied().flatten() >= metrics.local_committed {
            let call = core.network.peers.call(address, Some(id), TRIAL, body.clone(), watchdog::period(core) * 4);
            trials.push(async move { (id, call.await.and_then(|passed| decode(&passed))) });
        }
    }
    while let Some((id, passed)) = trials.next().await {
        // Older releases reject the call.
        if passed == Ok(true) {
            return Some(id);
        }
    }
    None
}

/// Answers [`TRIAL`]: whether this replica would do clearly better than `leader`, without its help.
pub async fn answer_trial(core: &Core, leader: u64, body: &[u8]) -> Outcome {
    let (trial, raft): (Trial, _) = (decode(body)?, core.raft()?);
    if trial.bytes > TRIAL_BYTES_MAX || recent_delay(core)? > trial.delay {
        return encode(&false);
    }
    let (voters, load) = (Voters::of(core, &raft), Bytes::from(vec![0; trial.bytes]));
    let (mut passed, mut links) = (BTreeSet::from([*raft.node_id()]), FuturesUnordered::new());
    for (id, address) in voters.addresses().filter(|(id, _)| *id != leader) {
        links.push(try_link(core, id, address, trial.delay, load.clone()));
    }
    while voters.surplus(|id| passed.contains(&id)).is_none() {
        match links.next().await {
            Some(outcome) => passed.extend(outcome),
            None => return encode(&false),
        }
    }
    encode(&true)
}

/// Returns `id` if that voter and the link to it are fast enough.
async fn try_link(core: &Core, id: u64, address: &str, limit: Duration, load: Bytes) -> Option<u64> {
    let period = watchdog::period(core);
    let ask = |load: Bytes, within: Duration| async move {
        let begun = Instant::now();
        let delay: Duration =
            decode(&core.network.bulk.call(address, Some(id), DELAY, load, within).await.ok()?).ok()?;
        (delay <= limit).then(|| begun.elapsed())
    };
    // The first call may have to connect.
    ask(Bytes::new(), period).await?;
    let round_trip = ask(Bytes::new(), limit).await?;
    ask(load, round_trip + period / MARGIN).await.map(|_| id)
}

/// Answers [`DELAY`].
pub fn answer_delay(core: &Core) -> Outcome {
    encode(&recent_delay(core)?)
}

/// The longest that this replica has lately waited for its disk or its processor. Fails unless it is fit to lead.
fn recent_delay(core: &Core) -> Result<Duration, Failure> {
    if !handover::is_eligible(core)? || core.health.fitness() != Fitness::Fit || core.problems.has(Problem::Slow) {
        return Err(Failure::new(Code::Unavailable, format!("{} has been slow lately.", core.config.name)));
    }
    Ok(core.health.recent_delay())
}
