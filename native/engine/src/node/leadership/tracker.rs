//! Tracks who leads, as this node sees it, for the rest of the node and for its observer.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::InstantOf;
use quorate_base::runtime::aligned;
use quorate_base::runtime::watch;
use quorate_raft::raft_types::{Member, StoredMembership, TypeConfig};
use quorate_session::delivery;
use quorate_session::observer::{LeaderEvent, Role};
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::check_quorum;
use crate::node::leadership::quorum::{self, POLLS_PER_TIMEOUT};
use crate::node::leadership::state::view::{Leader, View};
use crate::node::monitoring::event_recorder;
use crate::node::monitoring::state::problems::Problem;

/// A missing majority is detected only if this many round trips fit into an election timeout.
const ROUND_TRIPS_FOR_SIGNS: u32 = 3;

/// Keeps the view up to date until the consensus core ends.
pub async fn run(core: Arc<Core>, raft: RaftNode) {
    let (doubt, doubted) = watch::channel(None);
    let (confirm, confirmed) = watch::channel(None);
    // In a set, so that each is polled only when woken.
    let mut tasks = FuturesUnordered::from_iter([
        follow(&core, &raft, doubted, confirmed).boxed(),
        check_quorum::watch(&core, &raft, &doubt).boxed(),
        check_quorum::confirm(&core, &raft, &confirm).boxed(),
        quorum::watch(&core, &raft).boxed(),
    ]);
    tasks.next().await;
}

/// Follows openraft's metrics. These change with elections only: a leader without a majority keeps leading there, and a
/// follower keeps naming a dead leader. So this function also applies timeouts. `doubted` is the term whose leader itself says
/// that it has no majority; `confirmed` is when a majority last confirmed that it follows this node.
async fn follow(
    core: &Core,
    raft: &RaftNode,
    mut doubted: watch::Receiver<Option<u64>>,
    mut confirmed: watch::Receiver<Option<Instant>>,
) {
    let (mut server, mut data) = (raft.server_metrics(), raft.data_metrics());
    let mut office = LeaderState::new(Duration::from_millis(core.config.election_timeout_ms));
    loop {
        let (view, alone) = {
            let metrics = server.borrow_and_update();
            (view(core, &metrics), metrics.membership_config.voter_ids().eq([metrics.id]))
        };
        let leads = view.leader == Some(Leader::Me);
        let now = Instant::now();
        let sign = match leads {
            true => {
                let acknowledged = data.borrow_and_update().last_quorum_acked.as_deref().copied();
                office.acknowledged(acknowledged, now).max(*confirmed.borrow_and_update())
            }
            false => core.diagnostics.arrivals.last(),
        };
        let until = office.until((view.term, view.leader_id()), leads && alone, sign, now);
        let doubtful = until <= now || *doubted.borrow_and_update() == Some(view.term);
        // On slow connections such signs come too late. Then only an election decides, until the connections break.
        let over = doubtful && slowest_round_trip(core, raft) * ROUND_TRIPS_FOR_SIGNS <= office.timeout;
        let over = over || leads && quorum::is_stalled(core, raft);
        publish(core, if over { without_majority(view) } else { view });
        let next = if doubtful || leads { aligned::next(office.timeout / POLLS_PER_TIMEOUT) } else { until };
        tokio::select! {
            biased;
            changed = server.changed() => if changed.is_err() { return },
            // A majority answers again.
            changed = data.changed(), if over && leads => if changed.is_err() { return },
            changed = confirmed.changed() => if changed.is_err() { return },
            changed = doubted.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(next) => {}
        }
    }
}

/// Publishes the current view after a change other than an election.
pub fn refresh(core: &Core, raft: &RaftNode) {
    publish(core, view(core, &raft.server_metrics().borrow_watched()));
}

/// How long the current leader counts as one: for one election timeout after the last sign that a majority follows it. For the
/// leader itself, the sign is an acknowledgement by a majority. Its arrival counts, not the time of the request, because a
/// round trip may take most of an election timeout. For the others, the sign is the leader's last append.
struct LeaderState {
    timeout: Duration,
    /// Term and leader.
    known: (u64, Option<u64>),
    alone: bool,
    heard: Instant,
    /// When the last message that a majority acknowledged was sent.
    acknowledged: Option<InstantOf<TypeConfig>>,
}

impl LeaderState {
    fn new(timeout: Duration) -> LeaderState {
        LeaderState { timeout, known: (0, None), alone: false, heard: Instant::now(), acknowledged: None }
    }

    /// `now` when a majority has acknowledged something since the last look.
    fn acknowledged(&mut self, last: Option<InstantOf<TypeConfig>>, now: Instant) -> Option<Instant> {
        (std::mem::replace(&mut self.acknowledged, last) != last).then_some(now)
    }

    /// Until when `leader` (with its term) counts as the leader. `alone` is true if it is this node, and the only voter.
    fn until(&mut self, leader: (u64, Option<u64>), alone: bool, sign: Option<Instant>, now: Instant) -> Instant {
        // A majority has just elected a new leader. And a node that was the only voter was a majority until now.
        if leader != self.known || alone || self.alone {
            self.heard = now;
        }
        (self.known, self.alone) = (leader, alone);
        self.heard = sign.map_or(self.heard, |sign| sign.max(self.heard));
        self.heard + self.timeout
    }
}

fn slowest_round_trip(core: &Core, raft: &RaftNode) -> Duration {
    let members = raft.server_metrics().borrow_watched().membership_config.clone();
    let mut peers = core.network.peers.stats();
    peers.retain(|peer| !peer.node.and_then(|id| members.get_node(&id)).is_some_and(Member::is_read_replica));
    let round_trips = peers.iter().filter(|peer| peer.connected).filter_map(|peer| peer.round_trip_us);
    Duration::from_micros(round_trips.max().unwrap_or(0))
}

/// The view while no majority is known to follow the leader of the term.
fn without_majority(view: View) -> View {
    let role = if view.role == Role::Leader { Role::Follower } else { view.role };
    View { role, leader: None, ..view }
}

fn view(core: &Core, metrics: &RaftServerMetrics<TypeConfig>) -> View {
    let role = match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner if metrics.membership_config.log_id().is_none() => Role::Waiting,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Closed,
    };
    // Nobody tells a removed server who leads.
    // A restarted read replica has usually left, whatever its log says; its writes must wait until it has rejoined.
    let rejoining = core.config.read_replica && role == Role::Learner && core.diagnostics.arrivals.last().is_none();
    if rejoining || core.problems.has(Problem::TakenOut) {
        let term = metrics.vote.leader_id.term;
        return View { term, role: Role::Waiting, leader: None, me: metrics.id, my_name: core.config.name.clone() };
    }
    let leader = metrics.current_leader.and_then(|id| leader(core, metrics, id, role));
    View { term: metrics.vote.leader_id.term, role, leader, me: metrics.id, my_name: core.config.name.clone() }
}

fn leader(core: &Core, metrics: &RaftServerMetrics<TypeConfig>, id: u64, role: Role) -> Option<Leader> {
    if id == metrics.id {
        return (role == Role::Leader).then_some(Leader::Me);
    }
    let membership: &StoredMembership = &metrics.membership_config;
    let member = membership.get_node(&id)?;
    let address = core.config.reach(&member.name, &member.address).to_string();
    Some(Leader::Other { id, name: member.name.clone(), address })
}

/// Publishes `view`, and tells the observer when the leader or the role changed. Metrics only show the newest state: if an
/// election was won at once, this publishes the candidacy first.
pub fn publish(core: &Core, view: View) {
    let known = core.leadership.borrow().clone();
    if let Some(standing) = standing_before(&known, &view) {
        publish_one(core, standing);
    }
    publish_one(core, view);
}

fn standing_before(known: &View, won: &View) -> Option<View> {
    let skipped = won.role == Role::Leader && known.role != Role::Leader && known.leader.is_some();
    skipped.then(|| View { role: Role::Candidate, leader: None, ..won.clone() })
}

fn publish_one(core: &Core, view: View) {
    let mut event = None;
    core.leadership.send_if_modified(|known| {
        if *known == view {
            return false;
        }
        if known.leader_name() != view.leader_name() || known.role != view.role {
            event = Some(LeaderEvent {
                old_leader: known.leader_name().map(str::to_string),
                new_leader: view.leader_name().map(str::to_string),
                old_role: known.role,
                new_role: view.role,
                term: view.term,
                cause: cause(known, &view),
            });
        }
        core.leaderless.changed(known.leader.is_some(), view.leader.is_some());
        *known = view;
        true
    });
    if let Some(event) = event {
        event_recorder::tell(core, &event);
        *core.diagnostics.last_election.lock() = Some((event.cause, event.term, Instant::now()));
        delivery::contain("The observer", || core.observer.leader(&event));
    }
}

/// The nearest of fluree/raft's causes, see [`LeaderEvent::cause`].
fn cause(old: &View, new: &View) -> &'static str {
    match (old.role, new.role) {
        (_, Role::Closed) => "closed",
        (_, Role::Leader) => "become-leader",
        (_, Role::Candidate) => "request-votes",
        (Role::Leader | Role::Follower | Role::Candidate, Role::Learner | Role::Waiting) => "config-change-response",
        _ if new.leader.is_some() => "append-entries",
        (Role::Leader, _) => "append-entries-response",
        (Role::Candidate, _) => "request-vote-response",
        _ => "request-votes",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(role: Role, leader: Option<u64>) -> View {
        let leader = leader.map(|id| match (id, role) {
            (1, _) => Leader::Me,
            _ => Leader::Other { id, name: format!("server{id}"), address: String::new() },
        });
        View { term: 2, role, leader, me: 1, my_name: "server1".into() }
    }

    #[test]
    fn every_change_has_the_cause_that_fluree_users_know() {
        let led = view(Role::Follower, Some(2));
        let alone = view(Role::Follower, None);
        let standing = view(Role::Candidate, None);
        let leading = view(Role::Leader, Some(1));
        assert_eq!(cause(&led, &standing), "request-votes");
        assert_eq!(cause(&led, &alone), "request-votes");
        assert_eq!(cause(&standing, &leading), "become-leader");
        assert_eq!(cause(&alone, &view(Role::Follower, Some(3))), "append-entries");
        assert_eq!(cause(&leading, &led), "append-entries");
        assert_eq!(cause(&leading, &alone), "append-entries-response");
        assert_eq!(cause(&standing, &alone), "request-vote-response");
        assert_eq!(cause(&leading, &view(Role::Learner, None)), "config-change-response");
        assert_eq!(cause(&led, &view(Role::Closed, None)), "closed");
    }

    #[test]
    fn a_leader_is_believed_in_for_one_election_timeout_after_the_last_sign_of_a_majority() {
        let (begun, timeout) = (Instant::now(), Duration::from_millis(100));
        let at = |ms| begun + Duration::from_millis(ms);
        let mut office = LeaderState::new(timeout);
        assert_eq!(office.until((1, Some(2)), false, None, at(10)), at(110), "elected just now");
        assert_eq!(office.until((1, Some(2)), false, None, at(90)), at(110));
        assert_eq!(office.until((1, Some(2)), false, Some(at(70)), at(110)), at(170));
        assert_eq!(office.until((1, Some(2)), false, Some(at(70)), at(900)), at(170), "and no longer");
        assert_eq!(office.until((1, Some(2)), false, Some(at(950)), at(960)), at(1050), "until it is heard again");
        assert_eq!(office.until((2, Some(3)), false, Some(at(950)), at(2000)), at(2100));
    }

    #[test]
    fn who_is_the_only_voter_is_a_majority_for_as_long() {
        let (begun, timeout) = (Instant::now(), Duration::from_millis(100));
        let at = |ms| begun + Duration::from_millis(ms);
        let mut office = LeaderState::new(timeout);
        for ms in [10, 5_000] {
            assert_eq!(office.until((1, Some(1)), true, None, at(ms)), at(ms + 100));
        }
        assert_eq!(office.until((1, Some(1)), false, None, at(9_000)), at(9_100), "another got its vote now");
        assert_eq!(office.until((1, Some(1)), false, None, at(9_200)), at(9_100));
    }

    #[test]
    fn without_a_majority_nobody_leads() {
        let seen = without_majority(view(Role::Leader, Some(1)));
        assert_eq!((seen.role, seen.leader, seen.term), (Role::Follower, None, 2));
        assert_eq!(without_majority(view(Role::Learner, Some(3))).role, Role::Learner);
    }

    #[test]
    fn a_victory_seen_late_has_its_beginning_supplied() {
        let leading = view(Role::Leader, Some(1));
        let standing = standing_before(&view(Role::Follower, Some(2)), &leading);
        assert_eq!(standing, Some(view(Role::Candidate, None)));
        assert_eq!(standing_before(&view(Role::Candidate, None), &leading), None);
        assert_eq!(standing_before(&leading, &leading), None);
        assert_eq!(standing_before(&leading, &view(Role::Follower, Some(2))), None);
    }
}
