//! Tells a server that this one's link to it is congested, so that it gives up the groups that it leads (`bottleneck`).
//!
//! A leader that commits through other followers cannot notice that. The fault may as well be on this side, so this
//! server first passes a trial of its other links. It then sends its report through those, too. A server that fails the
//! trial lets the others stand for election first.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::base::limits::TRIAL_BYTES_MAX;
use crate::base::machine::Outcome;
use crate::base::planted::{self, Defect};
use crate::node::core::Core;
use crate::node::state::messages::{ABOUT, CONGESTED, Congestion, Trial, decode, encode};
use crate::node::tasks::{relays, trial, watchdog};
use crate::runtime::aligned;
use crate::transport::Peers;
use crate::transport::relay::Traffic;

/// Each link is sampled twice per period, and this many samples are kept.
const SAMPLES: usize = 6;
/// It is congested if this many of them are slow.
const SLOW_SAMPLES: usize = 4;
/// A link that delivers nothing may be broken instead. The search for a relay gets a head start of this many periods.
const SILENT_PERIODS: u32 = 4;
/// The pause after a trial doubles up to this many periods.
const PAUSE_MAX: u32 = 16;

struct Sample {
    at: Instant,
    delay: Duration,
    /// On the connections that this server has opened to the other.
    opened: Traffic,
    /// On those that it has accepted, from any server.
    accepted: Traffic,
}

#[derive(Default)]
struct Link {
    samples: VecDeque<Sample>,
    /// When it became slow, and what it had delivered by then.
    onset: Option<(Instant, u64)>,
    /// The last pause, and its end.
    pause: Option<(Duration, Instant)>,
}

impl Link {
    /// Adds `sample`. Returns the trial that would prove this link the bottleneck, if one is due.
    fn add(&mut self, sample: Sample, period: Duration) -> Option<Trial> {
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES - 1));
        self.samples.push_back(sample);
        let slow = self.samples.iter().filter(|sample| sample.delay >= period / 2).count();
        if slow == 0 {
            (self.onset, self.pause) = (None, None);
        }
        let (first, last) = (self.samples.front()?, self.samples.back().filter(|last| last.delay >= period / 2)?);
        let (since, received) = *self.onset.get_or_insert((last.at, last.opened.received));
        let may_be_broken = last.opened.received <= received && last.at < since + period * SILENT_PERIODS;
        if slow < SLOW_SAMPLES || may_be_broken || self.pause.is_some_and(|(_, end)| last.at < end) {
            return None;
        }
        let per_period = |bytes: u64| (bytes as f64 * period.div_duration_f64(last.at - first.at)) as usize;
        let (opened, accepted) = (last.opened.since(first.opened), last.accepted.since(first.accepted));
        let all = per_period((opened.sent + accepted.sent).max(opened.received + accepted.received));
        let delay = self.samples.iter().map(|sample| sample.delay).max()?.min(period) / trial::MARGIN;
        let is_overload = per_period(opened.sent.max(opened.received)) > TRIAL_BYTES_MAX;
        (!is_overload).then(|| Trial { delay, bytes: all.clamp(trial::BYTES_MIN, TRIAL_BYTES_MAX) })
    }

    fn back_off(&mut self, period: Duration) {
        let pause = self.pause.map_or(period, |(pause, _)| (pause * 2).min(period * PAUSE_MAX));
        self.pause = Some((pause, Instant::now() + pause));
    }

    fn is_fast(&self, period: Duration) -> bool {
        self.samples.back().is_none_or(|sample| sample.delay < period / 2)
    }
}

/// Runs until dropped.
pub async fn run(core: &Core) {
    let is_off = !core.config.relay || planted::is(Defect::NoRelay) || planted::is(Defect::CongestionUnreported);
    if core.config.group.is_some() || core.config.level < 3 || is_off {
        return std::future::pending().await;
    }
    let (period, wire, mut links) = (watchdog::period(core), &core.network.wire, BTreeMap::<u64, Link>::new());
    loop {
        let due = aligned::next(period / 2);
        tokio::time::sleep_until(due).await;
        let (others, pools) = (others(core), pools(core));
        // After a pause of this process, delays say nothing about its links.
        let late = due.elapsed() > period / 4;
        links.retain(|id, _| others.contains_key(id) && !late);
        let mut suspects = Vec::new();
        for (id, address) in others.iter().filter(|_| !late) {
            let delays = pools.iter().filter(|(_, only)| only.is_none_or(|only| only == *id));
            let delays = delays.map(|(pool, _)| (pool.delay(address), pool));
            let Some((delay, pool)) = delays.max_by_key(|(delay, _)| *delay) else { continue };
            let sample = Sample { at: Instant::now(), delay, opened: wire.traffic(address), accepted: wire.accepted() };
            suspects.extend(links.entry(*id).or_default().add(sample, period).map(|trial| (*id, pool, trial)));
        }
        let is_fast = |id| links.get(&id).is_none_or(|link| link.is_fast(period));
        let mut reports = Vec::new();
        for (id, pool, trial) in &suspects {
            reports.push(report(core, &others, (*id, pool), *trial, &is_fast));
        }
        join_all(reports).await;
        for (id, ..) in suspects {
            links.entry(id).or_default().back_off(period);
        }
    }
}

/// The addresses of the other members.
fn others(core: &Core) -> BTreeMap<u64, String> {
    let me = core.identity.read().node;
    let others = relays::members(core).into_iter().filter(|(id, _)| *id != me);
    others.map(|(id, member)| (id, relays::address(core, id, &member))).collect()
}

/// The pools that carry calls to leaders. Those that also carry other calls come with the only server that counts.
fn pools(core: &Core) -> Vec<(Peers, Option<u64>)> {
    relays::in_groups(core, |group| {
        let (network, leader) = (&group.network, group.leadership.borrow().leader_id());
        let to_leader = leader.map(|leader| (network.peers.clone(), Some(leader)));
        [(network.bulk.clone(), None), (network.forwarding.clone(), None)].into_iter().chain(to_leader).collect()
    })
}

/// Reports to `target` if it is still slow to answer through `pool`, and the links to a quorum pass `trial`.
async fn report(
    core: &Core,
    others: &BTreeMap<u64, String>,
    (target, pool): (u64, &Peers),
    trial: Trial,
    is_fast: &(impl Fn(u64) -> bool + Sync),
) -> Option<()> {
    let (period, raft) = (watchdog::period(core), core.raft().ok()?);
    // With a timeout of its own, the call would count as unanswered, and start a search for a relay.
    let answered = timeout(period / 2, pool.call(others.get(&target)?, None, ABOUT, Bytes::new(), period));
    if answered.await.is_ok_and(|answer| answer.is_ok()) {
        return None;
    }
    let helpers = trial::fast_quorum(core, &raft, trial, |id| id != target && is_fast(id)).await;
    tracing::debug!("{} tried its links without {target:x}, with {trial:?}: {helpers:?}.", core.config.name);
    core.health.note_link_trial(helpers.is_some(), period * PAUSE_MAX);
    let body = encode(&Congestion { target, reporter: *raft.node_id(), trial }).ok()?;
    let mut calls = Vec::new();
    for id in helpers? {
        calls.push(core.network.peers.call(others.get(&id)?, Some(id), CONGESTED, body.clone(), period * 2));
    }
    // Older releases reject the call. If the link stays congested, there is another report.
    join_all(calls).await.into_iter().find_map(Result::ok).map(drop)
}

/// Answers [`CONGESTED`] from the member `from`.
pub async fn receive(core: &Core, from: u64, body: Bytes) -> Outcome {
    let (report, period): (Congestion, _) = (decode(&body)?, watchdog::period(core));
    if report.target == core.identity.read().node {
        // A server that was paused a moment ago has looked congested.
        if core.health.recent_delay() < period / 2 {
            core.health.note_congestion(report, period * 2);
            core.groups.all().iter().for_each(|group| group.health.note_congestion(report, period * 2));
        }
    } else if let Some(address) = others(core).get(&report.target).filter(|_| from == report.reporter) {
        core.network.peers.call(address, Some(report.target), CONGESTED, body, period).await?;
    }
    Ok(Bytes::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(500);

    /// The trials that samples with these delays lead to, while `bytes` are sent and received per period.
    async fn trials(delays_ms: &[u64], bytes: u64) -> Vec<(usize, Trial)> {
        let (mut link, mut trials) = (Link::default(), Vec::new());
        for (number, delay) in delays_ms.iter().enumerate() {
            tokio::time::advance(PERIOD / 2).await;
            let opened = Traffic { sent: bytes / 2 * number as u64, received: bytes / 2 * number as u64 };
            let delay = Duration::from_millis(*delay);
            if let Some(trial) = link.add(Sample { at: Instant::now(), delay, opened, accepted: opened }, PERIOD) {
                link.back_off(PERIOD);
                trials.push((number, trial));
            }
        }
        trials
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_delay_is_tried_less_and_less_often_with_the_load_of_the_link() {
        let trial = Trial { delay: PERIOD / 4, bytes: 200_000 };
        assert_eq!(trials(&[900; 20], 100_000).await, [3, 5, 9, 17].map(|number| (number, trial)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_link_is_left_to_a_relay_at_first() {
        assert_eq!(trials(&[900; 9], 0).await, [(8, Trial { delay: PERIOD / 4, bytes: trial::BYTES_MIN })]);
    }

    #[tokio::test(start_paused = true)]
    async fn hiccups_and_overload_lead_to_no_trial() {
        assert_eq!(trials(&[900, 900, 900, 0, 0, 0].repeat(4), 100_000).await, []);
        assert_eq!(trials(&[900; 20], 2 * TRIAL_BYTES_MAX as u64).await, []);
    }
}
