//! Makes way for another leader when this one cannot do its job.
//!
//! An unfit leader transfers its leadership. A transfer cannot be cancelled, so it begins only if a quorum of the other
//! voters is fit. That never holds for a sole voter, or when all disks are slow. A leader that is out of service does
//! the same, but counts towards that quorum, since it still votes and stores the log.
//!
//! A leader that is cut off from its quorum falls silent, as TigerBeetle's primary does, so that the followers it still
//! reaches are free to vote. It resumes in the same term if its quorum returns first.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use crate::base::planted::{self, Defect};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::state::event_log::Kind;
use crate::node::state::health::Fitness;
use crate::node::tasks::quorum::{self, Voters};
use crate::node::tasks::{check_quorum, fitness, handover};
use crate::runtime::aligned;

/// The longest silence, in election timeouts: enough for the promises to expire and for two rounds of voting.
const SILENCE_TIMEOUTS: u32 = 4;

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
    loop {
        check_quorum::until(raft, || check_quorum::leads_others(raft)).await;
        let Some(term) = led_term(raft) else { continue };
        if is_stuck_in_the_way(core, raft, term).await {
            let quorum_returns = async {
                while is_in_the_way(core, raft).await {
                    sleep(election_timeout(core) / 4).await;
                }
            };
            fall_silent(core, raft, term, quorum_returns).await;
        }
    }
}

/// Waits until this leader makes no progress and [`is_in_the_way`]. False once it no longer leads in `term`.
async fn is_stuck_in_the_way(core: &Core, raft: &RaftNode, term: u64) -> bool {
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
    loop {
        aligned::tick(election_timeout(core) / 4).await;
        if led_term(raft) != Some(term) || !check_quorum::leads_others(raft) {
            return false;
        }
        if is_stuck()
            && !planted::is(Defect::LeaderWithoutQuorumPersists)
            && is_in_the_way(core, raft).await
            && is_stuck()
        {
            return true;
        }
    }
}

/// Whether this leader reaches no working quorum, while the others might form one. A lack of progress does not prove
/// that: the followers' disks may be merely slow.
async fn is_in_the_way(core: &Core, raft: &RaftNode) -> bool {
    let (voters, me) = (Voters::of(core, raft), *raft.node_id());
    let survey = fitness::survey(core, &voters).await;
    let follows = |id: u64| survey.get(&id).is_some_and(|fitness| *fitness != Fitness::Unfit);
    let may_elect = |id: u64| id != me && survey.get(&id).is_none_or(|fitness| *fitness == Fitness::Fit);
    voters.lacking(follows) > 0 && voters.surplus(may_elect).is_some()
}

/// Sends no appends until this node no longer leads in `term`, `over` completes, or the longest silence has passed.
async fn fall_silent(core: &Core, raft: &RaftNode, term: u64, over: impl Future<Output = ()>) {
    let _silent = core.silence.begin();
    tokio::select! {
        biased;
        () = check_quorum::until(raft, || led_term(raft) != Some(term)) => {}
        () = sleep(election_timeout(core) * SILENCE_TIMEOUTS) => {}
        () = over => {}
    }
}

/// Runs until dropped. Unfit followers ask too: that tells the leader about them, and them whether to keep their
/// clients.
pub async fn when_unfit(core: &Core, raft: &RaftNode) {
    let mut transferred = None;
    loop {
        aligned::tick(election_timeout(core) / 2).await;
        let successor = if reason_to_leave(core, raft).is_some() { successor(core, raft).await } else { None };
        core.health.set_replaceable(successor.is_some());
        if let (Some(successor), Some(term)) = (successor, led_term(raft))
            && let Some(reason) = reason_to_leave(core, raft)
            && !planted::is(Defect::UnfitLeaderPersists)
            && transferred.replace(term) != Some(term)
        {
            transfer(core, raft, successor, term, reason).await;
        }
    }
}

fn reason_to_leave(core: &Core, raft: &RaftNode) -> Option<&'static str> {
    if core.health.is_unfit() {
        return Some("its disk is stalled or failing");
    }
    (core.applier.service.is_out() && led_term(raft).is_some()).then_some("it is out of service")
}

/// The most up-to-date fit voter, if it would have a quorum. An unfit replica is no part of that.
async fn successor(core: &Core, raft: &RaftNode) -> Option<u64> {
    let voters = Voters::of(core, raft);
    let mut survey = fitness::survey(core, &voters).await;
    // An older release calls itself fit on a stalled disk, but then it acknowledges no heartbeats.
    let lagging = if led_term(raft).is_some() { quorum::silent(core, raft) } else { Default::default() };
    for (_, fitness) in survey.iter_mut().filter(|(id, _)| lagging.contains(id)) {
        *fitness = Fitness::Doubtful;
    }
    let mut fit: Vec<u64> = survey.iter().filter(|(_, is)| **is == Fitness::Fit).map(|(id, _)| *id).collect();
    let successor = handover::most_up_to_date(raft, fit.iter().copied())?;
    if !core.health.is_unfit() {
        // This leader's quorum works, and will work for its successor.
        return Some(successor);
    }
    if voters.surplus(|id| fit.contains(&id)).is_none() {
        let beyond = fitness::survey_indirectly(core, &voters, &survey).await;
        fit.extend(beyond.into_iter().filter(|(_, is)| *is == Fitness::Fit).map(|(id, _)| id));
    }
    voters.surplus(|id| fit.contains(&id)).map(|_| successor)
}

/// Transfers the leadership of `term` to `successor`, and logs the `reason`.
pub async fn transfer(core: &Core, raft: &RaftNode, successor: u64, term: u64, reason: &str) {
    let line = format!("{} transfers its leadership, because {reason}.", core.config.name);
    tracing::warn!("{}{line}", core.config.of_group());
    core.diagnostics.events.note(Kind::Election, term, line);
    // A core that is blocked or has stopped sends no heartbeats either, so an election follows anyway.
    drop(timeout(election_timeout(core), raft.trigger().transfer_leader(successor)).await);
    // The successor has this long to catch up. If it fails, replication must not keep the others from voting.
    sleep(election_timeout(core)).await;
    fall_silent(core, raft, term, std::future::pending()).await;
}

fn election_timeout(core: &Core) -> Duration {
    Duration::from_millis(core.config.election_timeout_ms)
}

/// The term in which this node leads, with or without a quorum.
pub fn led_term(raft: &RaftNode) -> Option<u64> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
}
