//! Replaces the wrong state of this node by another member's.
//!
//! Nothing is applied meanwhile, so the received snapshot covers everything that this node has applied, and its index
//! never goes back. This node's own snapshots have the wrong state and are deleted when the new one is durable. The
//! other member sends the file like any snapshot; the token of the request distinguishes it from openraft's.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::random_u64;
use quorate_base::runtime::durable::blocking;
use quorate_raft::raft_types::Member;
use quorate_raft::snapshot::OpenSnapshot;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::node::apply::apply_queue::{Hold, Replacement, Work};
use crate::node::apply::machine_code::no_initial_state;
use crate::node::core::Core;
use crate::node::leadership::succession::{self, Reason};
use crate::node::peers::{Call, Kind, Pool, Raw, Target};
use crate::node::repair::digest_exchange::state_replaced;
use crate::node::repair::state::divergence::Expected;

/// How long a leadership transfer may take.
const HAND_OVER: Duration = Duration::from_secs(10);
/// Sending is given up when the receiver takes nothing for this long.
const STALL: Duration = Duration::from_secs(10);
/// How long a member that is behind is given to apply what this node has applied.
const CATCH_UP: Duration = Duration::from_secs(10);
/// How often to check whether the log has reached the new state.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Asks a member to send a snapshot. It responds once the snapshot has been sent.
pub struct GiveState;

impl Call for GiveState {
    const KIND: Kind = Kind::GiveState;
    const POOL: Pool = Pool::Bulk;
    type Request = Wanted;
    type Response = Raw;
}

/// Asks for a snapshot with at least the log entries below `next`, to be sent under `token`.
#[derive(Serialize, Deserialize)]
pub struct Wanted {
    pub token: u64,
    pub next: u64,
}

struct Donor {
    id: u64,
    member: Member,
    voter: bool,
}

/// Replaces the state of this node by that of the member `from`, or of one that agrees with the majority, and answers
/// `ticket` with the index of the new state.
pub async fn serve(core: Arc<Core>, from: Option<String>, ticket: u64) {
    let Some(deadline) = core.requests.deadline(ticket) else { return };
    let late = || {
        Failure::new(
            Code::Timeout,
            "The rebuild did not finish in time: the state is either unchanged or already replaced.",
        )
    };
    let outcome = timeout_at(deadline, rebuild(&core, from.as_deref(), deadline)).await.unwrap_or_else(|_| Err(late()));
    core.answer(ticket, outcome.map(|index| Bytes::copy_from_slice(&index.to_le_bytes())));
}

async fn rebuild(core: &Arc<Core>, from: Option<&str>, deadline: Instant) -> Result<u64, Failure> {
    let Ok(_one_at_a_time) = core.applier.divergence.rebuilding.try_lock() else {
        return Err(Failure::new(Code::Unavailable, "This server's state is already being replaced."));
    };
    core.applier.service.stopped().map_or(Ok(()), Err)?;
    let mut donors = donors(core)?;
    let is_chosen = |donor: &Donor| from.is_none_or(|name| donor.member.name == name);
    check_choice(core, from, donors.iter().any(is_chosen))?;
    hand_over_leadership(core, Reason::Rebuilding, &donors, deadline).await?;
    donors.retain(is_chosen);
    // A snapshot taken now would have the wrong state.
    let _no_snapshots = core.snapshots.suspend().await;
    let (held, next) = oneshot::channel();
    let (replace, replacement) = oneshot::channel();
    core.applier.queue.push(Work::Hold(Hold { held, replacement }));
    let next = next.await.map_err(|_| Failure::closed())?;
    let snapshot = take_from_any(core, &donors, next, deadline).await?;
    let index = snapshot.index;
    let last = snapshot.meta.last_log_id;
    let directory = core.snapshots.directory();
    let snapshot = blocking(move || directory.replace(snapshot)).await?;
    let (installed, done) = oneshot::channel();
    replace.send(Replacement { snapshot, installed }).map_err(|_| Failure::closed())?;
    done.await.map_err(|_| Failure::closed())?;
    // The new state may need a newer machine version.
    core.applier.service.stopped().map_or(Ok(()), Err)?;
    state_replaced(core).await;
    // openraft must not see a snapshot of entries that it has not committed yet, and this node's next one would be
    // such.
    while core.applier.last_queued() < last {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tracing::info!("Replaced this server's state by another member's, as of index {index}.");
    Ok(index)
}

/// Fails with `Membership` unless it is clear whose state is wanted.
fn check_choice(core: &Core, from: Option<&str>, is_donor: bool) -> Result<(), Failure> {
    let me = core.identity.read().node;
    let is_disputed = core.applier.divergence.diverged().iter().any(|one| one.node == me && !one.certain)
        && core.applier.divergence.wrong_at.lock().is_none();
    let message = match from {
        Some(name) if !is_donor => {
            format!("Cannot rebuild from {name:?}: it is not another member, or its state differs from the majority's.")
        }
        None if is_disputed => {
            "No majority shows which state is right, and it may be this server's. Compare the states, then name the \
             server to copy with :from."
                .into()
        }
        Some(_) | None => return Ok(()),
    };
    Err(Failure::new(Code::Membership, message))
}

/// The other members that may send their state: those that agree with the majority first, the busy leader after its
/// equals.
fn donors(core: &Core) -> Result<Vec<Donor>, Failure> {
    let raft = core.raft()?;
    let membership = raft.server_metrics().borrow_watched().membership_config.clone();
    let me = core.identity.read().node;
    let others = membership.nodes().filter(|(id, _)| **id != me);
    let voter = |id: &u64| membership.voter_ids().any(|voter| voter == *id);
    let mut donors: Vec<Donor> =
        others.map(|(id, member)| Donor { id: *id, member: member.clone(), voter: voter(id) }).collect();
    let diverged = core.applier.divergence.diverged();
    let leader = core.leadership.borrow().leader_id();
    let wrong = |donor: &Donor| diverged.iter().any(|one| one.node == donor.id && one.certain);
    donors.retain(|donor| !wrong(donor));
    donors.sort_by_key(|donor| (diverged.iter().any(|one| one.node == donor.id), Some(donor.id) == leader, donor.id));
    if donors.is_empty() {
        return Err(Failure::new(Code::Membership, "No other member has a state to rebuild from."));
    }
    Ok(donors)
}

/// Transfers the leadership if this node's state is known to be wrong. As the leader, it would send that state to every
/// member that needs a snapshot, until the wrong state had the majority.
pub async fn step_down_if_diverged(core: &Arc<Core>) {
    let me = core.identity.read().node;
    let is_wrong = core.applier.divergence.diverged().iter().any(|one| one.node == me && one.certain);
    // One that is out of service hands over in `step_down`.
    if !core.leads() || !is_wrong || core.applier.service.is_out() {
        return;
    }
    let transfer =
        async { hand_over_leadership(core, Reason::Diverged, &donors(core)?, Instant::now() + HAND_OVER).await };
    if let Err(failure) = transfer.await
        && let Some(line) = core.problems.said.line("diverged", format!("This diverged server still leads. {failure}"))
    {
        tracing::warn!("{}{line}", core.config.of_group());
    }
}

/// Transfers the leadership, if possible, before this node stops its consensus core.
pub async fn resign(core: &Arc<Core>) {
    if let Ok(donors) = donors(core)
        && let Err(failure) = hand_over_leadership(core, Reason::Reclaiming, &donors, Instant::now() + HAND_OVER).await
    {
        tracing::debug!("The leadership was not transferred: {failure}");
    }
}

/// Receives a snapshot of the member `id` with at least the log entries below `next`. Needs no consensus core.
pub async fn take_from_member(
    core: &Core,
    id: u64,
    member: Member,
    next: u64,
    deadline: Instant,
) -> Result<OpenSnapshot, Failure> {
    take_from(core, &Donor { id, member, voter: false }, next, deadline).await
}

/// Receives another member's snapshot with at least the log entries below `next`. `None` if none has a state to give.
/// Fails if one that might provide it does not answer, or cannot take a snapshot at the moment.
pub async fn take_if_available(core: &Core, next: u64, deadline: Instant) -> Result<Option<OpenSnapshot>, Failure> {
    let donors = match donors(core) {
        Err(failure) if failure.code == Code::Membership => Vec::new(),
        donors => donors?,
    };
    let mut outcome = Ok(None);
    for donor in donors {
        match take_from(core, &donor, next, deadline).await {
            Ok(snapshot) => return Ok(Some(snapshot)),
            Err(failure) if failure == no_initial_state() => {}
            Err(failure) => outcome = Err(failure),
        }
    }
    outcome
}

/// If this node leads, transfers the leadership: a leader that applies nothing answers nobody.
async fn hand_over_leadership(core: &Core, reason: Reason, donors: &[Donor], deadline: Instant) -> Result<(), Failure> {
    let voters: Vec<u64> = donors.iter().filter(|donor| donor.voter).map(|donor| donor.id).collect();
    if !core.leads() || voters.is_empty() {
        return Ok(());
    }
    let raft = core.raft()?;
    let deadline = deadline.min(Instant::now() + HAND_OVER);
    let late = |_| Err(Failure::new(Code::Timeout, "No successor was elected in time."));
    let outcome = timeout_at(deadline, succession::hand_over(core, &raft, reason, &voters)).await.unwrap_or_else(late);
    if core.leads() { outcome.map(drop) } else { Ok(()) }
}

async fn take_from_any(core: &Core, donors: &[Donor], next: u64, deadline: Instant) -> Result<OpenSnapshot, Failure> {
    let mut last = Failure::internal("No member was asked for its state.");
    for donor in donors {
        match take_from(core, donor, next, deadline).await {
            Ok(snapshot) => return Ok(snapshot),
            Err(failure) => {
                tracing::warn!("The server {:?} did not send its state: {failure}", donor.member.name);
                last = failure;
            }
        }
    }
    Err(last)
}

async fn take_from(core: &Core, donor: &Donor, next: u64, deadline: Instant) -> Result<OpenSnapshot, Failure> {
    let address = core.config.reach(&donor.member.name, &donor.member.address);
    let token = random_u64()?;
    let (taken, snapshot) = oneshot::channel();
    *core.applier.divergence.expected.lock() = Some(Expected { token, taken });
    let within = deadline.saturating_duration_since(Instant::now());
    let asked = core.network.ask::<GiveState>(Target::member(donor.id, address), Wanted { token, next }, within).await;
    *core.applier.divergence.expected.lock() = None;
    asked?;
    let snapshot = snapshot
        .await
        .map_err(|_| Failure::internal("The other member reported a snapshot as sent, but none arrived."))?;
    if snapshot.meta.last_log_id.map_or(0, |log_id| log_id.index + 1) < next {
        return Err(Failure::new(
            Code::Corrupt,
            "The received snapshot is older than the state that it should replace.",
        ));
    }
    Ok(snapshot)
}

/// Sends a snapshot to another member whose state is wrong.
pub async fn give(core: &Arc<Core>, to: u64, wanted: Wanted) -> Result<Raw, Failure> {
    let Wanted { token, next } = wanted;
    let me = core.identity.read().node;
    if core.applier.divergence.diverged().iter().any(|one| one.node == me && one.certain) {
        return Err(Failure::new(Code::Refused, "This server's state differs from the majority's, too."));
    }
    let now = *core.applier.progress.borrow();
    if now.initial_state.is_missing() || now.is_empty() && core.applier.service.stopped().is_some() {
        return Err(no_initial_state());
    }
    core.applier.service.check()?;
    let raft = core.raft()?;
    let member = raft.server_metrics().borrow_watched().membership_config.get_node(&to).cloned();
    let member = member
        .ok_or_else(|| Failure::new(Code::Membership, "Only members of the cluster can get this server's state."))?;
    let mut progress = core.applier.progress.subscribe();
    let behind = || {
        Failure::new(Code::Unavailable, "This server has applied fewer entries than the one that asks for its state.")
    };
    let reached = timeout(CATCH_UP, progress.wait_for(|progress| progress.next_log_index >= next)).await;
    drop(reached.map_err(|_| behind())?.map_err(|_| Failure::closed())?);
    let snapshot = core.snapshots.newest(&raft).await?;
    let head = Bytes::copy_from_slice(&token.to_le_bytes());
    core.network
        .peers
        .send_snapshot(core.config.reach(&member.name, &member.address), to, head, snapshot.file, STALL)
        .await
        .map(Raw)
}

/// The snapshot with this head, when it is one that this node has asked for.
pub fn expected(core: &Core, head: &[u8]) -> Option<Expected> {
    core.applier.divergence.expected.lock().take_if(|expected| *head == expected.token.to_le_bytes())
}

/// Receives that snapshot.
pub async fn receive(
    core: Arc<Core>,
    expected: Expected,
    mut chunks: BoxStream<'static, Result<Bytes, Failure>>,
) -> Result<Bytes, Failure> {
    let directory = core.snapshots.directory();
    let mut incoming = blocking(move || directory.receive()).await?;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        incoming = blocking(move || incoming.write_chunk(&chunk).map(|()| incoming)).await?;
    }
    let snapshot = blocking(move || incoming.finish()).await?;
    // The requester may have given up; then the file is deleted with its last handle.
    drop(expected.taken.send(snapshot));
    Ok(Bytes::new())
}
