//! Rounds in which the voters confirm that this node still leads. Only one runs at a time; reads that arrive meanwhile
//! share the next. A lease counts from the last round.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::vote::RaftLeaderId;
use openraft::{ReadPolicy, ServerState};
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::Moment;
use quorate_raft::consensus::network::{HEAD_START, LeaderState, confirm, hands_over};
use quorate_raft::raft_types::{LeaderId, LogId};
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::state::lease::LeaderLease;

/// Under load, rounds are a third of the cost of reads. So in between, they ask only the majority that answered first.
const ASK_ALL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs rounds on request, until dropped.
pub(super) async fn run(core: &Core) {
    let mut fastest = BTreeSet::new();
    let mut asked_all = Instant::now();
    loop {
        let askers = core.reads.askers().await;
        let began = Instant::now();
        if began - asked_all >= ASK_ALL_INTERVAL {
            (fastest, asked_all) = (BTreeSet::new(), began);
        }
        let outcome = round(core, &mut fastest).await;
        // On slower links, a head start would only add to the latency.
        if began.elapsed() >= HEAD_START || outcome.is_err() {
            fastest.clear();
        }
        // Some callers may have given up meanwhile.
        askers.into_iter().for_each(|asker| drop(asker.send(outcome.clone())));
    }
}

/// Returns the log index that must be applied for reads that arrived before this call.
async fn round(core: &Core, fastest: &mut BTreeSet<u64>) -> Result<u64, Failure> {
    let raft = core.raft()?;
    let begun = Moment::now();
    let within = Duration::from_millis(core.config.election_timeout_ms);
    let leader_state = leader_state(core, &raft).await?;
    if hands_over(&raft).await {
        return Err(Failure::new(Code::Unavailable, "The leader is transferring its leadership."));
    }
    core.silence.check()?;
    *fastest = confirm(&core.network.peers, &leader_state, fastest, within).await?;
    let leader = leader_state.vote.leader_id.to_committed();
    core.reads.set_lease(LeaderLease { leader, begun });
    match leader_state.committed {
        Some(committed) if committed.leader_id == leader => Ok(committed.index),
        _ => first_commit(&raft, leader, within).await,
    }
}

/// The vote and the quorums by which this node leads. Fails with `NotLeader`, `Unavailable`.
async fn leader_state(core: &Core, raft: &RaftNode) -> Result<LeaderState, Failure> {
    let me = *raft.node_id();
    let leader_state = raft.with_raft_state(move |state| {
        let vote = *state.vote_ref();
        let members = state.membership_state.effective().clone();
        let leads = state.server_state == ServerState::Leader && vote.committed && vote.leader_id.node_id == me;
        leads.then(|| (vote, state.local_committed().copied(), members))
    });
    let leader_state = leader_state.await.map_err(|fatal| Failure::new(Code::Unavailable, format!("{fatal}.")))?;
    let (vote, committed, members) = leader_state.ok_or_else(Failure::not_leader)?;
    let voters = members.voter_ids().filter_map(|id| Some((id, members.get_node(&id)?)));
    let addresses =
        voters.map(|(id, member)| (id, core.config.reach(&member.name, &member.address).to_string())).collect();
    Ok(LeaderState { vote, committed, quorums: members.membership().get_joint_config().clone(), addresses })
}

/// A new leader knows what earlier ones committed only after it has committed an entry of its own (Raft dissertation,
/// 6.4).
async fn first_commit(raft: &RaftNode, leader: LeaderId, within: Duration) -> Result<u64, Failure> {
    let mut progress = raft.watch_commit_progress();
    let first = Some(LogId { leader_id: leader, index: 0 });
    match tokio::time::timeout(within, progress.wait_until_ge(&first)).await {
        Ok(Ok(Some(committed))) => Ok(committed.index),
        _ => Err(Failure::new(Code::Unavailable, "The new leader has not committed an entry yet.")),
    }
}

/// As [`round`], but by the lease that the last one gave; `None` when there is none, or it is over.
pub(super) async fn leased(core: &Core) -> Option<u64> {
    // openraft's own lease does not count. This call checks that this node leads and is not transferring its
    // leadership, for which the voters would break their promise.
    let read = core.raft().ok()?.get_read_linearizer(ReadPolicy::LeaseRead).await.ok()?;
    let read = read.read_log_id();
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    // Checked last, so that all the time until now counts.
    let used = core.reads.lease()?.used(read.committed_leader_id(), timeout);
    if (0.5..1.0).contains(&used) {
        core.reads.renew();
    }
    (used < 1.0).then(|| read.index())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use quorate_base::runtime::chance::{Chance, enter};

    use super::*;

    /// A machine that was suspended for so many ms.
    struct Sleeper(AtomicU64);

    impl Chance for Sleeper {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(0);
        }

        fn wall_ms(&self) -> u64 {
            0
        }

        fn suspended(&self) -> Duration {
            Duration::from_millis(self.0.load(Ordering::Relaxed))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_its_leaders_and_shorter_than_the_voters_promise_also_while_the_machine_is_suspended() {
        let leader = LeaderId { term: 2, node_id: 1 };
        let timeout = Duration::from_millis(400);
        let machine = Arc::new(Sleeper(AtomicU64::new(7_000)));
        let _entered = enter(machine.clone());
        let lease = || LeaderLease { leader, begun: Moment::now() };
        let first = lease();
        let later = LeaderId { term: 3, node_id: 1 };
        assert!(first.used(&leader, timeout) < 1.0 && first.used(&later, timeout) > 1.0);
        tokio::time::advance(Duration::from_millis(299)).await;
        assert!(first.used(&leader, timeout) < 1.0);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(first.used(&leader, timeout) >= 1.0);
        let second = lease();
        machine.0.fetch_add(300, Ordering::Relaxed);
        assert!(second.used(&leader, timeout) >= 1.0, "the clock stood still");
    }
}
