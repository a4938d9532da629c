//! Tells a server that this one's link to it is congested, so that it gives up the groups that it leads (`bottleneck`).
//!
//! A leader that commits through other followers cannot notice that. The fault may as well be on this side, so this
//! server first passes a trial of its other links. It then sends its report through those, too. A server that fails the
//! trial lets the others stand for election first.
//!
//! Times are in periods, see [`watchdog::period`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::error::Failure;
use quorate_base::limits::TRIAL_BYTES_MAX;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use quorate_base::runtime::cooldown::Cooldown;
use quorate_base::runtime::samples::Samples;
use quorate_raft::transport::Peers;
use quorate_raft::transport::relay::Traffic;
use tokio::time::{Instant, timeout};

use crate::node::connectivity::relays;
use crate::node::core::Core;
use crate::node::leadership::{trial, watchdog};
use crate::node::peers::calls::Ping;
use crate::node::peers::messages::{Congestion, Trial};
use crate::node::peers::{Call, Kind, Target, ask_via};

/// Each link is sampled twice per period, and this many samples are kept.
const SAMPLES: usize = 6;
/// A sample is slow if its delay is at least this share of a period.
const SLOW_SHARE: f64 = 0.5;
/// Samples that are taken this share of a period late make the earlier ones worthless.
const LATE_SHARE: f64 = 0.25;
/// A link is congested if this many of them are slow.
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

/// When a link became slow.
#[derive(Clone, Copy)]
struct Onset {
    at: Instant,
    /// What it had delivered by then.
    received: u64,
}

/// Decides from the samples of a link whether it is congested.
struct Detector {
    period: Duration,
    samples: Samples<Sample, SAMPLES>,
    onset: Option<Onset>,
    cooldown: Cooldown,
}

impl Detector {
    fn new(period: Duration) -> Detector {
        Detector {
            period,
            samples: Samples::default(),
            onset: None,
            cooldown: Cooldown::new(period, period * PAUSE_MAX),
        }
    }

    /// Adds `sample`. Returns the trial that would prove this link the bottleneck, if one is due.
    fn add(&mut self, sample: Sample) -> Option<Trial> {
        self.samples.push(sample);
        let slow = self.samples.iter().filter(|sample| self.is_slow(sample)).count();
        if slow == 0 {
            self.onset = None;
            self.cooldown.reset();
        }
        let first = self.samples.front()?;
        let last = self.samples.back().filter(|last| self.is_slow(last))?;
        let onset = *self.onset.get_or_insert(Onset { at: last.at, received: last.opened.received });
        let may_be_broken = last.opened.received <= onset.received && last.at < onset.at + self.period * SILENT_PERIODS;
        if slow < SLOW_SAMPLES || may_be_broken || !self.cooldown.is_over(last.at) {
            return None;
        }
        let per_period = |bytes: u64| (bytes as f64 * self.period.div_duration_f64(last.at - first.at)) as usize;
        let opened = last.opened.since(first.opened);
        let accepted = last.accepted.since(first.accepted);
        let all = per_period((opened.sent + accepted.sent).max(opened.received + accepted.received));
        let delay = self.samples.iter().map(|sample| sample.delay).max()?.min(self.period) / trial::MARGIN;
        let is_overload = per_period(opened.sent.max(opened.received)) > TRIAL_BYTES_MAX;
        (!is_overload).then(|| Trial { delay, bytes: all.clamp(trial::BYTES_MIN, TRIAL_BYTES_MAX) })
    }

    fn is_slow(&self, sample: &Sample) -> bool {
        sample.delay >= self.period.mul_f64(SLOW_SHARE)
    }

    fn is_fast(&self) -> bool {
        self.samples.back().is_none_or(|sample| !self.is_slow(sample))
    }
}

/// Runs until dropped.
pub async fn run(core: &Core) {
    let is_off = !core.config.relay || planted::is(Defect::NoRelay) || planted::is(Defect::CongestionUnreported);
    if core.config.group.is_some() || is_off {
        return std::future::pending().await;
    }
    let period = watchdog::period(core);
    let wire = &core.network.wire;
    let mut links = BTreeMap::<u64, Detector>::new();
    loop {
        let late = aligned::tick_lateness(period / 2).await > period.mul_f64(LATE_SHARE);
        let others = others(core);
        let pools = pools(core);
        links.retain(|id, _| others.contains_key(id) && !late);
        let mut suspects = Vec::new();
        for (id, address) in others.iter().filter(|_| !late) {
            let delays = pools.iter().filter(|(_, only)| only.is_none_or(|only| only == *id));
            let delays = delays.map(|(pool, _)| (pool.delay(address), pool));
            let Some((delay, pool)) = delays.max_by_key(|(delay, _)| *delay) else { continue };
            let sample = Sample { at: Instant::now(), delay, opened: wire.traffic(address), accepted: wire.accepted() };
            let link = links.entry(*id).or_insert_with(|| Detector::new(period));
            suspects.extend(link.add(sample).map(|trial| (*id, pool, trial)));
        }
        let is_fast = |id| links.get(&id).is_none_or(|link| link.is_fast());
        let mut reports = Vec::new();
        for (id, pool, trial) in &suspects {
            reports.push(report(core, &others, (*id, pool), *trial, &is_fast));
        }
        join_all(reports).await;
        for (id, ..) in suspects {
            links.entry(id).and_modify(|link| link.cooldown.start(Instant::now()));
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
        let network = &group.network;
        let leader = group.leadership.borrow().leader_id();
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
    let period = watchdog::period(core);
    let raft = core.raft().ok()?;
    // With a timeout of its own, the call would count as unanswered, and start a search for a relay.
    let answered = timeout(period / 2, ask_via::<Ping>(pool, Target::at(others.get(&target)?), (), period));
    if answered.await.is_ok_and(|answer| answer.is_ok()) {
        return None;
    }
    let helpers = trial::fast_quorum(core, &raft, trial, |id| id != target && is_fast(id)).await;
    tracing::debug!("{} tried its links without {target:x}, with {trial:?}: {helpers:?}.", core.config.name);
    core.health.note_link_trial(helpers.is_some(), period * PAUSE_MAX);
    let report = Congestion { target, reporter: *raft.node_id(), trial };
    let helpers = helpers?.into_iter().map(|id| Some(Target::member(id, others.get(&id)?)));
    let responses = core.network.ask_all::<ReportCongestion>(helpers.collect::<Option<Vec<_>>>()?, &report, period * 2);
    // If the link stays congested, there is another report.
    responses.await.into_iter().find_map(Result::ok)
}

/// Reports a congested link to the server at its other end, or to one that passes the report on.
pub struct ReportCongestion;

impl Call for ReportCongestion {
    const KIND: Kind = Kind::Congested;
    type Request = Congestion;
    type Response = ();
}

/// Answers [`ReportCongestion`] from the member `from`.
pub async fn receive(core: &Core, from: u64, report: Congestion) -> Result<(), Failure> {
    let period = watchdog::period(core);
    if report.target == core.identity.read().node {
        // A server that was paused a moment ago has looked congested.
        if core.health.recent_delay() < period / 2 {
            core.health.note_congestion(report, period * 2);
            core.groups.all().iter().for_each(|group| group.health.note_congestion(report, period * 2));
        }
    } else if let Some(address) = others(core).get(&report.target).filter(|_| from == report.reporter) {
        core.network.ask::<ReportCongestion>(Target::member(report.target, address), report, period).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(500);

    /// The trials that samples with these delays lead to, while `bytes` are sent and received per period.
    fn trials(delays_ms: &[u64], bytes: u64) -> Vec<(usize, Trial)> {
        let begun = Instant::now();
        let mut link = Detector::new(PERIOD);
        let mut trials = Vec::new();
        for (number, delay) in delays_ms.iter().enumerate() {
            let at = begun + PERIOD / 2 * number as u32;
            let opened = Traffic { sent: bytes / 2 * number as u64, received: bytes / 2 * number as u64 };
            let delay = Duration::from_millis(*delay);
            if let Some(trial) = link.add(Sample { at, delay, opened, accepted: opened }) {
                link.cooldown.start(at);
                trials.push((number, trial));
            }
        }
        trials
    }

    #[test]
    fn a_lasting_delay_is_tried_less_and_less_often_with_the_load_of_the_link() {
        let trial = Trial { delay: PERIOD / 4, bytes: 200_000 };
        assert_eq!(trials(&[900; 20], 100_000), [3, 5, 9, 17].map(|number| (number, trial)));
    }

    #[test]
    fn a_silent_link_is_left_to_a_relay_at_first() {
        assert_eq!(trials(&[900; 9], 0), [(8, Trial { delay: PERIOD / 4, bytes: trial::BYTES_MIN })]);
    }

    #[test]
    fn hiccups_and_overload_lead_to_no_trial() {
        assert_eq!(trials(&[900, 900, 900, 0, 0, 0].repeat(4), 100_000), []);
        assert_eq!(trials(&[900; 20], 2 * TRIAL_BYTES_MAX as u64), []);
    }
}
