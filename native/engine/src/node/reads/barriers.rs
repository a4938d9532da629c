//! Barriers and reads. A linearizable read is a ReadIndex (Raft dissertation §6.4): the leader confirms with a quorum
//! that it still leads, and this node waits until it has applied what was committed then. Reads that arrive while a
//! confirmation is under way share the next one ([`rounds`]).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BufMut;
use futures_util::FutureExt;
use openraft::ReadPolicy;
use quorate_base::error::{Code, Failure};
use quorate_base::machine_version::BARRIER_KEY;
use quorate_base::planted::{self, Defect};
use quorate_session::session::Consistency;
use tokio::time::timeout;

use super::rounds;
use crate::node::core::Core;
use crate::node::leadership::state::view::Leader;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::Target;
use crate::node::peers::calls::{LogIndex, ReadIndex, ReadIndexRequest};
use crate::node::reads::state::read_queue::{Then, Waiting};

/// The wait before a failed barrier or read is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(20);

/// Queues an open request; a local read is served at once.
pub fn submit(core: &Arc<Core>, ticket: u64, consistency: Consistency, then: Then) {
    let one = Waiting { ticket, consistency, then };
    if consistency == Consistency::Local {
        return proceed(core, one);
    }
    match core.applier.service.refusal() {
        Some(refusal) => core.answer(ticket, Err(refusal)),
        None => core.reads.push(one),
    }
}

/// Answers a local get on the calling thread. `None` leaves it to [`submit`], which alone waits and reports failures.
pub fn try_local(core: &Core, operation: &[u8]) -> Option<Vec<u8>> {
    if !core.reads.started.load(Ordering::Acquire) || core.is_closing() {
        return None;
    }
    core.check_layout().ok()?;
    core.reader.as_ref()?.try_read(operation)?.ok()
}

/// Serves the queue until the node closes.
pub async fn run(core: Arc<Core>) {
    tokio::select! {
        biased;
        () = rounds::run(&core) => {}
        () = pass_barriers(&core) => {}
    }
}

async fn pass_barriers(core: &Arc<Core>) {
    let mut held: Vec<Waiting> = Vec::new();
    let mut leadership = core.leadership.subscribe();
    loop {
        if held.is_empty() {
            core.reads.pushed().await;
        }
        held.extend(core.reads.take());
        if let Some(failure) = core.problems.of(Problem::TakenOut).or_else(|| core.applier.service.refusal()) {
            held.drain(..).for_each(|one| core.answer(one.ticket, Err(failure.clone())));
        }
        held.retain(|one| core.requests.deadline(one.ticket).is_some());
        let (lease, strict): (Vec<_>, Vec<_>) = held.drain(..).partition(|one| one.consistency == Consistency::Lease);
        let (lease, strict) =
            tokio::join!(serve(core, lease, ReadPolicy::LeaseRead), serve(core, strict, ReadPolicy::ReadIndex));
        held.extend(lease.into_iter().chain(strict));
        if !held.is_empty() {
            drop(timeout(RETRY, leadership.changed()).await);
        }
    }
}

/// Passes one barrier for all of `waiting`; returns those that have to try again.
async fn serve(core: &Arc<Core>, waiting: Vec<Waiting>, policy: ReadPolicy) -> Vec<Waiting> {
    let Some(deadline) = waiting.iter().filter_map(|one| core.requests.deadline(one.ticket)).max() else {
        return Vec::new();
    };
    let patience = Duration::from_millis(core.config.election_timeout_ms * 2);
    let passed = tokio::select! {
        biased;
        passed = tokio::time::timeout_at(deadline, patient_barrier(core, policy, patience)) => passed,
        () = core.applier.service.until_stopped() => return waiting,
    };
    match passed {
        // The state may have been found to be wrong meanwhile, or may not be the cluster's yet.
        Ok(Ok(())) if !core.applier.service.is_out() && core.waits_to_start().is_none() => {
            waiting.into_iter().for_each(|one| await_intents(core, one));
            Vec::new()
        }
        Ok(_) | Err(_) => waiting,
    }
}

/// Waits until this node has applied everything that was committed when it was called.
pub async fn barrier(core: &Arc<Core>, policy: ReadPolicy) -> Result<(), Failure> {
    applied(core, read_index(core, policy).await?).await
}

/// A [`barrier`] that gives the leader `patience` to answer, and this node for as long as it follows that leader. A
/// replica that stays behind would never reach the newer index of a second attempt either.
pub async fn patient_barrier(core: &Arc<Core>, policy: ReadPolicy, patience: Duration) -> Result<(), Failure> {
    let leader = || {
        let view = core.leadership.borrow();
        (view.term, view.leader_id())
    };
    let asked = leader();
    core.out_of_service().map_or(Ok(()), Err)?;
    let log_index = timeout(patience, read_index(core, policy)).await.map_err(|_| core.read_timeout())??;
    loop {
        match timeout(patience, applied(core, log_index)).await {
            Ok(applied) => return applied,
            Err(_) if leader() == asked && !core.problems.has(Problem::TakenOut) && core.out_of_service().is_none() => {
            }
            Err(_) => return Err(core.read_timeout()),
        }
    }
}

/// Waits until this node, and its host if it has one, have applied the log up to `log_index`.
async fn applied(core: &Core, log_index: u64) -> Result<(), Failure> {
    let mut progress = core.applier.progress.subscribe();
    let index = {
        let reached = progress.wait_for(|progress| progress.next_log_index > log_index).await;
        reached.map_err(|_| Failure::closed())?.index
    };
    if core.host.is_some() {
        let mut applied = core.host_applied.subscribe();
        drop(applied.wait_for(|applied| *applied >= index).await.map_err(|_| Failure::closed())?);
    }
    Ok(())
}

/// The log index that a read must have applied, confirmed by the leader under `policy`.
pub async fn read_index(core: &Arc<Core>, policy: ReadPolicy) -> Result<u64, Failure> {
    let mut leadership = core.leadership.subscribe();
    let asked = leadership.borrow().clone();
    // A leader that is paused or cut off never answers, and later reads queue behind this one.
    let replaced = leadership.wait_for(|view| view.term != asked.term).map(drop);
    tokio::select! {
        biased;
        index = ask_leader(core, asked.leader, policy) => index,
        () = replaced => Err(Failure::new(Code::Unavailable, "The leader has changed.")),
    }
}

async fn ask_leader(core: &Arc<Core>, leader: Option<Leader>, policy: ReadPolicy) -> Result<u64, Failure> {
    match leader {
        Some(Leader::Me) => confirm(core, policy).await,
        Some(Leader::Other { id, address, .. }) => {
            let request = ReadIndexRequest { by_lease: policy == ReadPolicy::LeaseRead };
            let timeout = Duration::from_millis(core.config.election_timeout_ms * 2);
            let LogIndex(index) = core.network.ask::<ReadIndex>(Target::member(id, &address), request, timeout).await?;
            Ok(index)
        }
        None => Err(Failure::new(Code::Unavailable, "There is no leader.")),
    }
}

/// On the leader: confirms its leadership and gives the log index to wait for.
pub async fn confirm(core: &Arc<Core>, policy: ReadPolicy) -> Result<u64, Failure> {
    let lease = policy == ReadPolicy::LeaseRead;
    let stale =
        planted::is(Defect::StaleRead) || planted::is(Defect::PartitionReadUnconfirmed) && core.config.is_partition();
    if (lease && planted::is(Defect::LeaseAfterPause)) || stale {
        return Ok(core.applier.progress.borrow().next_log_index.saturating_sub(1));
    }
    match if lease { rounds::leased(core).await } else { None } {
        Some(index) => Ok(index),
        None => core.reads.next_round().await,
    }
}

/// A prepared transaction may have committed already, and be visible in another partition. Those that are prepared
/// later are concurrent with the read, so it cannot starve.
fn await_intents(core: &Arc<Core>, one: Waiting) {
    let finished = match (&core.reader, &one.then) {
        (Some(reader), Then::Read(operation)) if !planted::is(Defect::ReadIgnoresIntents) => {
            reader.intents_blocking(operation)
        }
        _ => None,
    };
    let Some((finished, since)) = finished else { return proceed(core, one) };
    let (core, Some(deadline)) = (core.clone(), core.requests.deadline(one.ticket)) else { return };
    // A connection serves few calls at a time, so reads of keys that stay locked wait at their senders, which try
    // again.
    let limit = (deadline - RETRY * 2).min(since + core.call_timeout() / 2);
    let waiting = async move {
        if tokio::time::timeout_at(limit, finished).await.is_ok() {
            return proceed(&core, one);
        }
        let message = "The keys are held by a transaction that waits for another partition. Try again, or see \
                       :problem in the status.";
        core.answer(one.ticket, Err(Failure::new(Code::Busy, message)));
    };
    tokio::spawn(waiting.boxed());
}

fn proceed(core: &Arc<Core>, one: Waiting) {
    let ticket = one.ticket;
    if let Then::Index(key) = &one.then {
        let index = core.visible_index();
        // After a seal, this index says nothing about the keys that have moved.
        if core.links().and(core.reader.as_ref()).is_some_and(|reader| !reader.sealed_ranges().is_empty()) {
            return reroute(core, one);
        }
        let mut answer = index.to_le_bytes().to_vec();
        if !core.is_store() && key == BARRIER_KEY {
            answer.put_u32_le(core.applier.progress.borrow().machine_version);
        }
        core.answer(ticket, Ok(answer.into()));
    } else if let Some(user) = core.requests.user(ticket)
        && let Err(failure) = core.check_layout().and_then(|()| core.reads.hand_over(user, one))
    {
        core.answer(ticket, Err(failure));
    }
}

pub(super) fn reroute(core: &Core, one: Waiting) {
    let ticket = one.ticket;
    if let Err(failure) = core.reads.push_moved(one) {
        core.answer(ticket, Err(failure));
    }
}
