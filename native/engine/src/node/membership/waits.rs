//! The waits of a membership change. Each is bounded, because it holds up all other changes and the cluster version.

use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use quorate_base::error::{Code, Failure};
use quorate_raft::raft_types::{Member, TypeConfig};
use tokio::time::{Instant, sleep, timeout};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::membership::change_requests::late;

/// How long a commit or a leadership transfer is waited for.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// A learner gets its vote when it lacks at most this many entries.
const CAUGHT_UP_ENTRIES: u64 = 1_000;
/// How long a learner may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a learner that makes progress is waited for. Replication continues afterwards.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type Verdict = Result<(), RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// Waits for `work`, which `what` names in the log. Fails with `Timeout`.
pub async fn bounded<T>(what: &str, work: impl Future<Output = T>) -> Result<T, Failure> {
    timeout(STEP_TIMEOUT, work).await.map_err(|_| {
        let seconds = STEP_TIMEOUT.as_secs();
        tracing::warn!("{what} has not finished after {seconds} s. Check that a quorum of voters is reachable.");
        late()
    })
}

/// A leader that has removed itself leads a little longer, but openraft expects no more changes from it.
fn check_member(raft: &RaftNode) -> Result<(), Failure> {
    let members = raft.server_metrics().borrow_watched().membership_config.clone();
    members.membership().get_node(raft.node_id()).map(drop).ok_or_else(Failure::not_leader)
}

/// Proposes the learner `id` and returns openraft's verdict. Fails with `NotLeader`, `Timeout`.
pub async fn add_learner(raft: &RaftNode, id: u64, member: Member) -> Result<Verdict, Failure> {
    check_member(raft)?;
    Ok(bounded("A membership change", raft.add_learner(id, member, false)).await?.map(drop))
}

/// Proposes `step` and returns openraft's verdict. Fails with `NotLeader`, `Timeout`.
pub async fn commit(raft: &RaftNode, step: ChangeMembers<u64, Member>, retain: bool) -> Result<Verdict, Failure> {
    check_member(raft)?;
    let raft = raft.clone();
    let mut change = Box::pin(async move { raft.change_membership(step, retain).await.map(drop) });
    let verdict = bounded("A membership change", &mut change).await;
    if verdict.is_err() {
        // It has yet to leave the joint configuration. Until it commits, openraft refuses other changes.
        tokio::spawn(change);
    }
    verdict
}

/// Waits until the learner `id` has nearly all entries.
pub async fn catch_up(core: &Core, raft: &RaftNode, id: u64, member: &Member) -> Result<(), Failure> {
    let metrics = raft.data_metrics();
    let address = core.config.reach(&member.name, &member.address);
    let began = Instant::now();
    let mut best = (None, None);
    let mut moved = began;
    let cause = loop {
        let (last, matched) = {
            let metrics = metrics.borrow_watched();
            let replication = metrics.replication.as_ref().ok_or_else(Failure::not_leader)?;
            (metrics.last_log, replication.get(&id).copied().flatten().map(|log_id| log_id.index))
        };
        if last.zip(matched).is_some_and(|(last, matched)| matched + CAUGHT_UP_ENTRIES >= last.index) {
            return Ok(());
        }
        let peer = core.network.peers.stats_of(address, id);
        let progress = (matched, peer.as_ref().and_then(|peer| peer.snapshot));
        if progress > best {
            (best, moved) = (progress, Instant::now());
        }
        if moved.elapsed() > STALL_TIMEOUT {
            let error = peer.and_then(|peer| peer.last_error).unwrap_or_else(|| "none".into());
            break format!("stopped catching up (last connection error: {})", error.trim_end_matches('.'));
        }
        if began.elapsed() > CATCH_UP_TIMEOUT {
            break format!("is still catching up after {} s", CATCH_UP_TIMEOUT.as_secs());
        }
        sleep(POLL_INTERVAL).await;
    };
    let message = format!("The new member {id:x} {cause} and stays a learner; add it again to retry.");
    Err(Failure::new(Code::Membership, message))
}
