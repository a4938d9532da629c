//! What the leader does before it adds a server that runs an application's state machine.
//!
//! A reducer's initial state comes from its code. A newcomer that replayed the log from the beginning would start from
//! its own, which may not be the one that the cluster started from. So the leader sends it a snapshot first, even if it
//! still has the whole log. Raft then continues after that snapshot, as it does with any other.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::durable::blocking;
use quorate_raft::consensus::{Snapshot, network};
use quorate_raft::raft_types::Member;
use quorate_raft::snapshot::OpenSnapshot;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::{Question, ask};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;

/// A server that was invited a moment ago needs some time to open its log.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a transfer may go without progress, as when the newcomer syncs the file. Other membership changes wait.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a newcomer may take to load a snapshot. If it needs longer, it asks for its vote again.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);

/// What a server wants to start from. Sent to other servers, so the order is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// What it has, and the log.
    Log,
    /// The newest snapshot.
    NewestSnapshot,
    /// The oldest snapshot, because it keeps a history.
    OldestSnapshot,
}

/// A server's answer to [`Question::Newcomer`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Newcomer {
    pub machine_version: u32,
    pub origin: Origin,
}

/// This server as a newcomer.
pub(super) fn introduce(core: &Core) -> Newcomer {
    let config = &core.config;
    let is_empty = core.applier.last_queued().is_none();
    let keeps_history = config.keep_history > 0 || config.history_retention_ms > 0;
    let origin = match keeps_history {
        _ if !is_empty || !config.has_initial_state() => Origin::Log,
        false => Origin::NewestSnapshot,
        true => Origin::OldestSnapshot,
    };
    Newcomer { machine_version: config.machine_version, origin }
}

/// Prepares the server `id` for becoming a learner. Fails with `Refused` if its code is older than the effective
/// version, and with `Unavailable` or `NotLeader` if it should ask again.
pub async fn admit(core: &Arc<Core>, raft: &RaftNode, id: u64, member: &Member) -> Result<(), Failure> {
    let effective = effective_version(core, raft).await?;
    let sends_snapshot = would_replay_the_log(core, raft) && !planted::is(Defect::NewcomerReplaysLog);
    if effective == 0 && !sends_snapshot {
        return Ok(());
    }
    let newcomer: Newcomer = once_started(|| ask(core, id, member, Question::Newcomer)).await?;
    if newcomer.machine_version < effective {
        let message = format!(
            "The server {:?} cannot join: the cluster uses machine version {effective}, but its code has version {}. \
             Start it with code whose :machine-version is {effective} or higher.",
            member.name, newcomer.machine_version
        );
        return Err(Failure::new(Code::Refused, message));
    }
    if !sends_snapshot || newcomer.origin == Origin::Log {
        return Ok(());
    }
    let Some(snapshot) = snapshot_for(core, raft, newcomer.origin).await? else { return Ok(()) };
    once_started(|| send(core, raft, id, member, &snapshot)).await
}

/// See [`Question::Applied`].
pub(super) fn applied(core: &Core) -> Option<u64> {
    (!core.applier.service.is_out()).then(|| core.applier.progress.borrow().next_log_index)
}

/// For an application's machine, waits until the learner `id` has loaded the snapshot that it was sent. Otherwise the
/// servers could be replaced one by one with code that cannot read the state. Fails with `Unavailable`.
pub async fn await_loaded(core: &Arc<Core>, id: u64, member: &Member) -> Result<(), Failure> {
    let progress = *core.applier.progress.borrow();
    let has_own_code = core.host.is_some() || core.config.machine_version > 0;
    let Some(snapshot) = progress.snapshot_log_id.filter(|_| has_own_code) else { return Ok(()) };
    let deadline = Instant::now() + LOAD_TIMEOUT;
    let cause = loop {
        match once_started(|| ask::<Option<u64>>(core, id, member, Question::Applied)).await? {
            None => break "is out of service; see its status",
            Some(next) if next > snapshot.index => return Ok(()),
            Some(_) if Instant::now() >= deadline => break "is still loading the cluster's state",
            Some(_) => sleep(RETRY).await,
        }
    };
    Err(Failure::new(
        Code::Unavailable,
        format!("The new server {:?} stays a learner, because it {cause}.", member.name),
    ))
}

/// The version at the end of the log. A new leader may not have applied the last raise yet.
async fn effective_version(core: &Core, raft: &RaftNode) -> Result<u32, Failure> {
    let mut progress = core.applier.progress.subscribe();
    if progress.borrow().machine_version < core.config.machine_version {
        let last = raft.data_metrics().borrow_watched().last_log.map_or(0, |id| id.index);
        if timeout(START_TIMEOUT, progress.wait_for(|now| now.next_log_index > last)).await.is_err() {
            let message = "The new server was not added, because the leader is still applying its log. Try again.";
            return Err(Failure::new(Code::Unavailable, message));
        }
    }
    Ok(core.applier.progress.borrow().machine_version)
}

/// Whether Raft would give a reducer the log from its beginning, although the cluster has a snapshot.
fn would_replay_the_log(core: &Core, raft: &RaftNode) -> bool {
    if !core.config.has_initial_state() || raft.data_metrics().borrow_watched().purged.is_some() {
        return false;
    }
    let membership = raft.server_metrics().borrow_watched().membership_config.clone();
    let has_snapshot = |member: &Member| {
        let machine = core.network.peers.machine_at(core.config.reach(&member.name, &member.address));
        machine.is_some_and(|machine| machine.has_snapshot)
    };
    core.applier.progress.borrow().snapshot_log_id.is_some()
        || membership.nodes().any(|(_, member)| has_snapshot(member))
}

/// `None` if all snapshots are disputed. The log is then all that there is.
async fn snapshot_for(core: &Core, raft: &RaftNode, origin: Origin) -> Result<Option<OpenSnapshot>, Failure> {
    // Its snapshots may have the wrong state. It is about to hand over.
    core.applier.service.check()?;
    let directory = core.snapshots.directory();
    let stored = blocking(move || match origin {
        Origin::OldestSnapshot => Ok(directory.older()?.into_iter().find(|older| older.whole).map(|older| older.head)),
        Origin::NewestSnapshot | Origin::Log => directory.latest(),
    });
    // A copy of a disputed state would count as a second vote for it.
    let agreed = core.applier.divergence.agreed(*raft.node_id());
    match stored.await? {
        stored if core.problems.has(Problem::Diverged) => Ok(stored.filter(|snapshot| snapshot.index <= agreed)),
        Some(snapshot) => Ok(Some(snapshot)),
        // Another member has one, so the newcomer's code may already have a different initial state.
        None => core.snapshots.newest(raft).await.map(Some).map_err(|failure| {
            let message = format!("The new server was not added, because the leader has no snapshot for it: {failure}");
            Failure::new(Code::Unavailable, message)
        }),
    }
}

async fn send(core: &Core, raft: &RaftNode, id: u64, member: &Member, snapshot: &OpenSnapshot) -> Result<(), Failure> {
    let vote = raft.server_metrics().borrow_watched().vote;
    if !vote.committed || vote.leader_id.node_id != *raft.node_id() {
        return Err(Failure::not_leader());
    }
    let address = core.config.reach(&member.name, &member.address);
    let snapshot = Snapshot { meta: snapshot.meta.clone(), snapshot: snapshot.file.clone() };
    let response = network::send_snapshot(&core.network.peers, address, id, vote, snapshot, STALL_TIMEOUT).await?;
    // It ignores the snapshot if it has heard from a later leader.
    if response.vote == vote { Ok(()) } else { Err(Failure::not_leader()) }
}

/// Repeats `attempt` while the newcomer may still be starting.
async fn once_started<T, F: Future<Output = Result<T, Failure>>>(attempt: impl Fn() -> F) -> Result<T, Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match attempt().await {
            Err(failure) if failure.code == Code::NotLeader => return Err(failure),
            Err(failure) if Instant::now() >= deadline => {
                let message = format!("The new server did not get the cluster's state, and was not added: {failure}");
                return Err(Failure::new(Code::Unavailable, message));
            }
            Err(_) => sleep(RETRY).await,
            Ok(done) => return Ok(done),
        }
    }
}
