//! Transfers the leadership when this leader cannot do its job.
//!
//! A leader that is unfit, out of service, stuck or no longer a voter transfers its leadership (`succession`).
//!
//! A leader that is cut off from its quorum falls silent, as TigerBeetle's primary does, so that the followers it still
//! reaches are free to vote. It resumes in the same term if its quorum returns first.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use tokio::time::{Instant, sleep, timeout};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::check_quorum::{self, led_term};
use crate::node::leadership::fitness;
use crate::node::leadership::quorum::Voters;
use crate::node::leadership::state::health::Grade;
use crate::node::leadership::succession::{self, Reason, SILENCE_TIMEOUTS};

/// A leader that has removed itself stays this long, so that the others learn that the change is committed.
const REMOVAL_GRACE: Duration = Duration::from_millis(150);

/// Since when a value has been the same.
struct Unchanged<T> {
    value: Option<T>,
    since: Instant,
}

impl<T: PartialEq> Unchanged<T> {
    fn new(now: Instant) -> Unchanged<T> {
        Unchanged { value: None, since: now }
    }

    /// For how long it has been `value`. `None` counts as a change.
    fn observe(&mut self, value: Option<T>, now: Instant) -> Duration {
        if value.is_none() || value != self.value {
            self.value = value;
            self.since = now;
        }
        now - self.since
    }
}

/// Runs until dropped.
pub async fn without_quorum(core: &Core, raft: &RaftNode) {
    check_quorum::while_leading(raft, || async {
        while let Some(term) = led_term(raft) {
            await_being_in_the_way(core, raft).await;
            let quorum_returns = async {
                while is_in_the_way(core, raft).await {
                    sleep(election_timeout(core) / 4).await;
                }
            };
            succession::fall_silent(core, raft, term, quorum_returns).await;
        }
    })
    .await;
}

/// Waits until this leader makes no progress and [`is_in_the_way`].
async fn await_being_in_the_way(core: &Core, raft: &RaftNode) {
    let mut acknowledged = Unchanged::new(Instant::now());
    let mut committed = Unchanged::new(Instant::now());
    // Followers acknowledge heartbeats even if their disks are stalled, so commits count too.
    let mut is_stuck = || {
        let metrics = raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let last_ack = metrics.last_quorum_acked.as_deref().copied();
        let commit = (metrics.cluster_committed < metrics.last_log).then_some(metrics.cluster_committed);
        let now = Instant::now();
        acknowledged.observe(Some(last_ack), now).max(committed.observe(commit, now)) >= election_timeout(core)
    };
    is_stuck();
    loop {
        aligned::tick(election_timeout(core) / 4).await;
        let is_suspect = is_stuck() && !planted::is(Defect::LeaderWithoutQuorumPersists);
        if is_suspect && is_in_the_way(core, raft).await && is_stuck() {
            return;
        }
    }
}

/// Whether this leader reaches no working quorum, while the others might form one. A lack of progress does not prove
/// that: the followers' disks may be merely slow.
async fn is_in_the_way(core: &Core, raft: &RaftNode) -> bool {
    let voters = Voters::of(core, raft);
    let survey = fitness::survey(core, &voters).await;
    let follows = |id: u64| survey.get(&id).is_some_and(|grade| *grade > Grade::Unfit);
    let may_elect = |id: u64| id != *raft.node_id() && survey.get(&id).is_none_or(|grade| *grade >= Grade::OnProbation);
    voters.lacking(follows) > 0 && voters.surplus(may_elect).is_some()
}

/// Runs until dropped. Unfit followers look for a successor too: that tells the leader about them, and them whether to
/// keep their clients.
pub async fn when_unfit(core: &Core, raft: &RaftNode) {
    loop {
        aligned::tick(election_timeout(core) / 2).await;
        let successor = match reason_to_leave(core, raft) {
            Some(reason) => succession::choose(core, raft, reason, &[]).await.ok(),
            None => None,
        };
        core.health.set_replaceable(successor.is_some());
        if let (Some(successor), Some(reason)) = (successor, reason_to_leave(core, raft))
            && !planted::is(Defect::UnfitLeaderPersists)
        {
            // It fails on a follower. And a leader whose core is blocked never learns of its successor.
            drop(timeout(transfer_timeout(core), succession::transfer(core, raft, reason, successor)).await);
        }
    }
}

fn reason_to_leave(core: &Core, raft: &RaftNode) -> Option<Reason> {
    if core.health.is_unfit() {
        return Some(Reason::Unfit);
    }
    led_term(raft)?;
    if core.applier.service.is_out() || core.is_log_deleted() {
        return Some(Reason::OutOfService);
    }
    fitness::is_host_stuck(core).then_some(Reason::StuckHost)
}

/// Runs until dropped. openraft lets a leader lead on after it has lost its vote.
pub async fn without_vote(core: &Core, raft: &RaftNode) {
    let leads_without_vote = || {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Leader
            && metrics.membership_config == metrics.committed_membership_config
            && metrics.membership_config.voter_ids().all(|id| id != metrics.id)
    };
    loop {
        check_quorum::until(raft, leads_without_vote).await;
        let metrics = raft.server_metrics().borrow_watched().clone();
        let is_removed = metrics.membership_config.get_node(&metrics.id).is_none();
        if is_removed {
            sleep(REMOVAL_GRACE).await;
        }
        match succession::choose(core, raft, Reason::NoVote, &[]).await {
            Ok(successor) if leads_without_vote() => {
                // Nobody tells a removed server who leads next.
                let within = if is_removed { election_timeout(core) / 2 } else { transfer_timeout(core) };
                drop(timeout(within, succession::transfer(core, raft, Reason::NoVote, successor)).await);
            }
            Ok(_) => {}
            Err(failure) => {
                if let Some(line) = core.problems.said.line("no vote", failure.message) {
                    tracing::warn!("{}{} is no longer a voter. {line}", core.config.of_group(), core.config.name);
                }
            }
        }
        if is_removed {
            // A core that stopped is reported by its own watch.
            drop(raft.trigger().refresh_server_state(Some(metrics.vote), *metrics.membership_config.log_id()).await);
        }
        sleep(election_timeout(core)).await;
    }
}

/// Enough for a successor to catch up and, if it fails, for the silence that follows.
fn transfer_timeout(core: &Core) -> Duration {
    election_timeout(core) * (SILENCE_TIMEOUTS + 2)
}

fn election_timeout(core: &Core) -> Duration {
    Duration::from_millis(core.config.election_timeout_ms)
}
