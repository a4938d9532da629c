//! When this node stands for election. openraft's own timer waits for votes no longer than its shortest pause between two
//! elections, and does not extend that pause after failures: on a slow network nobody would ever be elected.
//!
//! A follower asks for votes in a [`Window`] after its lease, the election timeout in which it votes for nobody but its
//! leader. If no leader is known, or after a lost round, it asks again 1 to 2 election timeouts later: that leaves time
//! for the answers and for the news of a winner, and a random part that separates the candidates.
//!
//! A node that is unfit or out of service waits two election timeouts longer, so that a fit one wins if it can. It
//! still votes. A node whose links have proved slow waits one longer.
//!
//! A restarted follower counts from its start, because its leader may still hold a lease. Any other restarted node,
//! such as the former leader, stands at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::InstantOf;
use openraft::{Instant as _, ServerState};
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::random_u64;
use quorate_raft::raft_types::TypeConfig;
use quorate_raft::transport::PeerStats;
use quorate_session::config::TransportKind;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::monitoring::state::event_log::Kind;
use crate::node::monitoring::state::problems::Problem;

/// Checks in one election timeout, while there is no leader.
const LOOKS: u32 = 8;
/// Just after the other voters' leases have expired.
const WINDOW: Window = Window { earliest: 1.05, spread: 0.4 };
/// Through the host, heartbeats also wait for garbage collections and for the retransmission of lost datagrams.
const HOST_WINDOW: Window = Window { earliest: 1.2, spread: 0.6 };
/// An unfit node stands this many election timeouts later. Not never: it may have the only complete log.
const UNFIT_DELAY: f64 = 2.0;
/// A node with slow links stands just after the others. Their trials may have failed too, under a load that is over.
const SLOW_LINKS_DELAY: f64 = 1.0;
/// How often round trips are compared with the election timeout.
const ROUND_TRIPS_LOOK: Duration = Duration::from_secs(1);
/// The same advice on the election timeout is repeated only after round trips were fast for this long.
const ADVICE_TTL: Duration = Duration::from_secs(3600);

/// When a follower stands, in election timeouts after the last heartbeat.
#[derive(Clone, Copy)]
struct Window {
    earliest: f64,
    /// The random part. Two candidates split the votes only if they stand within a round trip and a sync.
    spread: f64,
}

/// What the consensus core knows that decides whether to stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    /// A voter that does not lead.
    may_stand: bool,
    /// The only voter.
    alone: bool,
    /// Whether the node that has its vote was elected.
    led: bool,
    /// When it voted, or last heard from the leader. `None` if neither happened since its start, or if it is the only voter and
    /// voted for itself.
    heard: Option<Instant>,
}

/// Waits between elections, in units of one election timeout.
struct Timer {
    timeout: Duration,
    window: Window,
    /// The random part of this wait, from 0 to 1.
    chance: f64,
    /// When it last asked for votes, unless a leader was heard of since.
    asked: Option<Instant>,
    /// How much later than the others this node stands.
    delay: f64,
}

impl Timer {
    fn new(timeout: Duration, window: Window) -> Timer {
        Timer { timeout, window, chance: chance(), asked: None, delay: 0.0 }
    }

    /// Whether to ask for votes, now that it is `now`.
    fn is_due(&mut self, seen: Seen, now: Instant) -> bool {
        if seen.led && seen.heard > self.asked {
            self.asked = None;
        }
        if !seen.may_stand || self.due(seen) > Some(now) {
            return false;
        }
        self.asked = Some(now);
        self.chance = chance();
        true
    }

    /// How long to wait, from `now` on, before the next check, unless the vote, role or membership changes.
    fn pause(&self, seen: Seen, now: Instant) -> Duration {
        let due = self.due(seen).map_or(Duration::ZERO, |due| due.saturating_duration_since(now));
        let longest = self.timeout / LOOKS;
        match seen {
            Seen { may_stand: false, .. } => self.timeout * 2,
            _ if due.is_zero() => longest,
            // Heartbeats can only postpone the deadline.
            Seen { led: true, .. } if self.asked.is_none() => due,
            _ => due.min(longest),
        }
    }

    /// When to ask for votes; `None` for at once.
    fn due(&self, seen: Seen) -> Option<Instant> {
        let delay = if seen.alone { 0.0 } else { self.delay };
        let wait = |least: f64, more: f64| self.timeout.mul_f64(delay + least + more * self.chance);
        let again = self.asked.map(|asked| asked + wait(1.0, 1.0));
        if seen.alone {
            // The leader from before the others left may have a lease that relies on the promise of this node.
            return again.max(seen.heard.filter(|_| seen.led).map(|heard| heard + self.timeout));
        }
        let first = seen.heard.map(|heard| {
            heard + if seen.led { wait(self.window.earliest, self.window.spread) } else { wait(1.0, 1.0) }
        });
        again.max(first)
    }
}

/// Between 0 and 1; without random numbers the longest wait is taken.
fn chance() -> f64 {
    random_u64().map_or(1.0, |number| f64::from(number as u32) / f64::from(u32::MAX))
}

/// Asks for votes whenever it is time, until dropped.
pub async fn run(core: Arc<Core>, raft: RaftNode) {
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    let window = if core.config.transport == TransportKind::Host { HOST_WINDOW } else { WINDOW };
    let mut timer = Timer::new(timeout, window);
    let started = start_without_leader(&raft).await;
    // Nodes that were started at the same time do not stand at the same time.
    let jitter = || tokio::time::sleep((timeout / LOOKS).mul_f64(chance()));
    jitter().await;
    let mut metrics = raft.server_metrics();
    loop {
        drop(metrics.borrow_and_update());
        // A core that stopped is reported by its own watch.
        let Some(seen) = look(&raft, started).await else { return std::future::pending().await };
        let now = Instant::now();
        timer.delay = delay(&core);
        // The only voter needs no pre-vote.
        if timer.is_due(seen, now) && raft.trigger().elect(!seen.alone).await.is_err() {
            return std::future::pending().await;
        }
        let changed = metrics.changed().then(|_| jitter());
        let _due_or_changed = tokio::time::timeout(timer.pause(seen, now), changed).await;
    }
}

/// How much later than the others this node stands, in election timeouts.
fn delay(core: &Core) -> f64 {
    let server = core.parent.upgrade();
    if core.health.is_unfit()
        || core.problems.has(Problem::Slow)
        || core.applier.service.is_out()
        || core.is_log_deleted()
    {
        UNFIT_DELAY
    } else if server.as_deref().unwrap_or(core).health.has_slow_links() {
        SLOW_LINKS_DELAY
    } else {
        0.0
    }
}

/// What the consensus core knows. The time `started` is that of its start, when it heard from nobody.
async fn look(raft: &RaftNode, started: Option<InstantOf<TypeConfig>>) -> Option<Seen> {
    let me = *raft.node_id();
    let seen = raft.with_raft_state(move |state| {
        let members = &state.membership_state;
        let votes = [members.effective(), members.committed()].iter().any(|set| set.voter_ids().any(|id| id == me));
        let (alone, vote) = (members.effective().voter_ids().eq([me]), state.vote_ref());
        let owes_nobody = alone && vote.leader_id.node_id == me;
        Seen {
            may_stand: votes && state.server_state != ServerState::Leader,
            alone,
            led: vote.is_committed(),
            heard: state
                .vote_last_modified()
                .filter(|at| Some(*at) != started && !owes_nobody)
                .and_then(|at| Instant::now().checked_sub(at.elapsed())),
        }
    });
    seen.await.ok()
}

/// The time with which openraft has stamped the stored vote, unless that vote is for a leader.
async fn start_without_leader(raft: &RaftNode) -> Option<InstantOf<TypeConfig>> {
    let stamp = raft.with_raft_state(|state| state.vote_last_modified().filter(|_| !state.vote_ref().is_committed()));
    stamp.await.ok()?
}

/// Reports in log and status when round trips are too slow for the election timeout, until dropped.
pub async fn watch_round_trips(core: &Core, raft: RaftNode) {
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    let (mut suspect, mut advised) = (None, None::<(Duration, Instant)>);
    loop {
        aligned::tick(ROUND_TRIPS_LOOK).await;
        let slow = slowest(&core.network.peers.stats(), &voters(core, &raft), timeout);
        match &slow {
            None => core.problems.clear(Problem::RoundTrip),
            // Once may be chance.
            Some((name, round_trip)) if suspect.as_ref() == Some(name) => {
                let standing = advised.filter(|(advice, at)| *round_trip * 2 <= *advice && at.elapsed() < ADVICE_TTL);
                let advice = standing.map_or_else(|| sufficient_timeout(*round_trip), |(advice, _)| advice);
                let failure = too_slow(name, advice, timeout);
                if standing.is_none() {
                    tracing::warn!("{}{failure}", core.config.of_group());
                    core.diagnostics.events.note(Kind::Problem, core.leadership.borrow().term, failure.message.clone());
                }
                advised = Some((advice, Instant::now()));
                core.problems.set(Problem::RoundTrip, failure);
            }
            Some(_) => {}
        }
        suspect = slow.map(|(name, _)| name);
    }
}

/// Names of the voters, by the address at which this node reaches them.
fn voters(core: &Core, raft: &RaftNode) -> BTreeMap<String, String> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let members = &metrics.membership_config;
    let voters = members.voter_ids().filter_map(|id| members.get_node(&id));
    voters.map(|member| (core.config.reach(&member.name, &member.address).into(), member.name.clone())).collect()
}

/// The voter with the longest round trip, if that takes more than half of the election timeout.
fn slowest(stats: &[PeerStats], voters: &BTreeMap<String, String>, timeout: Duration) -> Option<(String, Duration)> {
    let round_trips = stats.iter().filter(|peer| peer.connected).filter_map(|peer| {
        let name = voters.get(&peer.address)?;
        Some((name.clone(), Duration::from_micros(peer.round_trip_us?)))
    });
    round_trips.max_by_key(|(_, round_trip)| *round_trip).filter(|(_, round_trip)| *round_trip * 2 > timeout)
}

/// Leaves headroom, so that the advice does not change with every sample.
fn sufficient_timeout(round_trip: Duration) -> Duration {
    Duration::from_millis((round_trip.as_millis() as u64 * 4).next_multiple_of(100))
}

fn too_slow(name: &str, advice: Duration, timeout: Duration) -> Failure {
    let (advice, timeout) = (advice.as_millis(), timeout.as_millis());
    let message = format!(
        "The round trip to {name} takes more than half of the election timeout of {timeout} ms: healthy leaders may be \
         replaced, and elections and writes may fail. Set the election timeout to at least {advice} ms on all \
         servers (ELECTION_TIMEOUT_MS for quorate serve, :timeout-ms in a program)."
    );
    Failure::new(Code::Unavailable, message)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(100);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn timer(chance: f64) -> Timer {
        Timer { timeout: TIMEOUT, window: WINDOW, chance, asked: None, delay: 0.0 }
    }

    #[test]
    fn a_lease_comes_first_and_each_round_that_was_lost_is_given_more_time() {
        let begun = Instant::now();
        let led = Seen { may_stand: true, alone: false, led: true, heard: Some(begun) };
        for (chance, first) in [(0.0, 105), (1.0, 145)] {
            let mut timer = timer(chance);
            assert!(!timer.is_due(led, begun + ms(first - 1)));
            assert_eq!(timer.pause(led, begun), ms(first), "a follower sleeps until its deadline");
            assert_eq!(timer.pause(led, begun + ms(first - 5)), ms(5), "it looks in time");
            assert!(!timer.is_due(Seen { may_stand: false, ..led }, begun + ms(first)));
            assert!(timer.is_due(led, begun + ms(first)));
            assert!(!timer.is_due(led, begun + ms(first + 99)), "answers are under way");
            assert!(timer.is_due(led, begun + ms(first + 200)));
        }
    }

    #[test]
    fn an_unfit_node_stands_after_all_fit_ones_unless_it_is_alone() {
        let begun = Instant::now();
        let led = Seen { may_stand: true, alone: false, led: true, heard: Some(begun) };
        let unfit = || Timer { delay: UNFIT_DELAY, ..timer(0.0) };
        assert!(!unfit().is_due(led, begun + ms(304)));
        assert!(unfit().is_due(led, begun + ms(306)));
        assert!(unfit().is_due(Seen { alone: true, ..led }, begun + ms(100)));
    }

    #[test]
    fn who_voted_gives_the_winner_time_and_who_hears_of_a_leader_begins_from_there() {
        let begun = Instant::now();
        let voted = Seen { may_stand: true, alone: false, led: false, heard: Some(begun) };
        let mut timer = timer(0.0);
        assert!(!timer.is_due(voted, begun + ms(99)));
        assert!(timer.is_due(voted, begun + ms(100)));
        timer.chance = 0.0;
        let led = Seen { led: true, heard: Some(begun + ms(110)), ..voted };
        assert!(!timer.is_due(led, begun + ms(214)));
        assert!(timer.is_due(led, begun + ms(216)));
    }

    #[test]
    fn who_was_only_started_or_is_alone_stands_at_once_and_not_again_before_the_vote_can_be_on_disk() {
        let begun = Instant::now();
        let started = Seen { may_stand: true, alone: false, led: true, heard: None };
        let alone = Seen { may_stand: true, alone: true, led: false, heard: Some(begun) };
        for seen in [started, alone] {
            let mut timer = timer(0.0);
            assert!(timer.is_due(seen, begun));
            assert!(!timer.is_due(seen, begun + ms(99)));
            assert!(timer.is_due(seen, begun + ms(200)));
        }
    }

    /// A leader that takes itself out of a cluster of two has a lease that rests on the other one's promise.
    #[test]
    fn who_is_left_alone_keeps_its_promise_to_the_leader_that_it_had() {
        let begun = Instant::now();
        let left = Seen { may_stand: true, alone: true, led: true, heard: Some(begun) };
        let mut timer = timer(0.0);
        assert!(!timer.is_due(left, begun + ms(99)));
        assert!(timer.is_due(left, begun + ms(100)));
    }

    #[test]
    fn the_slowest_voter_is_named_when_a_round_trip_takes_more_than_half_of_the_timeout() {
        let peer = |address: &str, us, connected| PeerStats {
            address: address.into(),
            node: None,
            name: None,
            process: None,
            connected,
            last_error: None,
            round_trip_us: us,
            snapshot: None,
        };
        let voters: BTreeMap<String, String> = [("x:1", "a"), ("x:2", "b")].map(|(a, n)| (a.into(), n.into())).into();
        let slow = |stats: &[PeerStats]| slowest(stats, &voters, TIMEOUT);
        assert_eq!(slow(&[peer("x:1", Some(50_000), true), peer("x:2", None, true)]), None);
        assert_eq!(slow(&[peer("x:9", Some(90_000), true), peer("x:2", Some(90_000), false)]), None, "no voter, gone");
        let found = slow(&[peer("x:1", Some(51_000), true), peer("x:2", Some(70_000), true)]).unwrap();
        assert_eq!(found, ("b".into(), ms(70)));
        let said = too_slow("b", sufficient_timeout(ms(70)), TIMEOUT).message;
        assert!(said.contains("round trip to b takes more") && said.contains("at least 300 ms"), "{said}");
    }
}
