//! Checks a client's commands, and relays them to the group that owns their keys.

use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_base::command::UNNUMBERED;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{BATCH_COMMANDS_MAX, CLIENT_SESSION_MS_MAX};
use quorate_base::pipelined::Pipelined;
use quorate_session::access::MachineUse;
use quorate_session::observer::AuditKind;
use quorate_session::partitions::Routes;
use quorate_session::pending::check_size;
use quorate_session::protocol::{Commands, Executed, Response, Write, Written};
use quorate_store::kv::op::{Decide, ExpiryOp, GetAnswer, KeyRange, Prepare, Read, TwoPhase, Txn, TxnId};
use tokio::time::{sleep, timeout};

use super::audit::Batch;
use super::context::{Caller, Gateway};
use super::operations::Target;
use super::outbox::Outbox;
use crate::node::core::Core;
use crate::node::partition_service::Request;
use crate::node::partitions::{calls, watching};
use crate::node::peers::messages::decode;
use crate::node::writes::client_commands;

/// Slows down a client whose writes are refused for lack of space, since each refusal takes a few bytes of the log.
const NO_SPACE_PAUSE: Duration = Duration::from_millis(50);

/// The partition of a write.
#[derive(Clone, Copy)]
pub struct Destination {
    pub partition: u16,
    /// Whether the response must wait for the watches to have the changes.
    pub watched: bool,
}

/// What `write` counts towards the gateway's budget, in bytes.
pub fn size(write: &Write) -> usize {
    let (Write::Execute(commands) | Write::Pipelined(_, commands)) = write else { return 0 };
    commands.bodies.iter().map(|(_, body)| body.len() + size_of::<(u64, Bytes)>()).sum()
}

/// The answer to a write that exceeds it. The client sends the write again.
pub fn no_room() -> Failure {
    Failure::new(Code::Unavailable, "The server has too many writes in progress. Write less at once, or add a server.")
}

/// Performs `write` within a bounded time, and queues the response.
pub async fn serve(gateway: &Gateway, caller: &Caller, outbox: &Outbox, to: Destination, write: Write) {
    let id = write.id();
    let result = match write {
        Write::Execute(commands) => execute(gateway, caller, to, None, commands).await,
        Write::Pipelined(place, commands) => execute(gateway, caller, to, Some(place), commands).await,
        control => gateway.on_core(relay(caller.target.clone(), caller.id, to, control).boxed()).await,
    };
    let size = |(_, _, outcome): &Executed| outcome.as_ref().map_or_else(|failure| failure.message.len(), Bytes::len);
    let bytes = if let Ok(Written::Executed(all)) = &result { all.iter().map(size).sum() } else { 0 };
    if !outbox.offer(Response::written(to.partition, id, result), bytes) {
        // The results stay cached for the retry.
        let failure = Failure::new(Code::Unavailable, "Too many responses are waiting to be sent.");
        outbox.push(Response::written(to.partition, id, Err(failure)));
    }
}

async fn execute(
    gateway: &Gateway,
    caller: &Caller,
    mut to: Destination,
    place: Option<Pipelined>,
    mut batch: Commands,
) -> Result<Written, Failure> {
    let span = batch.bodies.first().zip(batch.bodies.last()).map(|((first, _), (last, _))| (*first, *last));
    if batch.bodies.len() > BATCH_COMMANDS_MAX
        || !batch.bodies.is_sorted_by(|(one, _), (next, _)| one < next)
        || span.is_some_and(|(first, last)| last >= UNNUMBERED || place.is_some_and(|place| !place.fits(first, last)))
    {
        return Err(Failure::invalid("The batch has too many commands, or invalid sequence numbers."));
    }
    let mut refused: Vec<Executed> = Vec::new();
    let mut audited = Batch::new(&caller.trail, &caller.target, caller.id, to.partition, batch.incarnation);
    batch.bodies.retain_mut(|(sequence, body)| match admit(caller, to.partition, body) {
        Ok(is_audited) => {
            if is_audited {
                audited.add(*sequence, body.clone());
            }
            true
        }
        Err(failure) => {
            match caller.target.is_store() {
                true => caller.trail.refused_command(body, &failure),
                false => caller.trail.refused("submitCommand", Target::None, &failure),
            }
            refused.push((*sequence, 0, Err(failure)));
            false
        }
    });
    if batch.bodies.is_empty() {
        return Ok(Written::Executed(refused));
    }
    // A keepalive must not wait for watches.
    to.watched &= batch.bodies.iter().any(|(_, body)| ExpiryOp::decode(body).is_none());
    let write = match place {
        Some(place) => Write::Pipelined(place, batch),
        None => Write::Execute(batch),
    };
    let relaying = relay(caller.target.clone(), caller.id, to, write);
    let mut written = if to.partition == 0 { relaying.await } else { gateway.on_core(relaying.boxed()).await }?;
    if let Written::Executed(executed) = &mut written {
        audited.finish(executed);
        if executed.iter().any(|(.., outcome)| matches!(outcome, Err(Failure { code: Code::NoSpace, .. }))) {
            sleep(NO_SPACE_PAUSE).await;
        }
        executed.append(&mut refused);
    }
    Ok(written)
}

/// Checks a command, and returns whether it belongs in the audit log.
fn admit(caller: &Caller, partition: u16, body: &mut Bytes) -> Result<bool, Failure> {
    check_size(body)?;
    if !caller.target.is_store() {
        caller.rights.check_machine(MachineUse::Submit, caller.target.config.group.as_deref())?;
        return Ok(caller.trail.wants(AuditKind::Write));
    }
    match ExpiryOp::decode(body) {
        Some(ExpiryOp::End) => return Ok(false),
        Some(ExpiryOp::Renew { last_ms }) => return check_session_ttl(last_ms).map(|()| false),
        Some(ExpiryOp::Tick { .. }) => return Err(Failure::new(Code::Denied, "Only the leader advances the clock.")),
        None => {}
    }
    if let Some(mut step) = TwoPhase::decode(body) {
        if step.part_mut().is_some_and(|part| caller.rights.remove_options(part)) {
            *body = step.encode()?;
        }
        check_step(caller, partition, &step)?;
        let is_audited = caller.trail.wants_step(partition, &step);
        // The right to read a key must not keep its writers waiting beyond the usual grace period.
        if let TwoPhase::Prepare(prepare) = step
            && prepare.extension_ms > 0
            && !caller.rights.may_write_read_set(&prepare.part)
        {
            *body = TwoPhase::Prepare(Prepare { extension_ms: 0, ..prepare }).encode()?;
        }
        return Ok(is_audited);
    }
    let mut txn = Txn::decode(body.clone())?;
    if caller.rights.remove_options(&mut txn) {
        *body = txn.encode()?.into();
    }
    check_txn(caller, partition, &txn).map(|()| caller.trail.wants_txn(&txn))
}

/// Fails with `Invalid` unless a client's session may last so long.
pub fn check_session_ttl(ttl_ms: u64) -> Result<(), Failure> {
    if ttl_ms <= CLIENT_SESSION_MS_MAX {
        return Ok(());
    }
    Err(Failure::invalid(format!("A client's session lasts at most {CLIENT_SESSION_MS_MAX} ms.")))
}

/// The value of an unpartitioned key on this server.
fn stored(core: &Core, key: &Bytes) -> Result<Option<Bytes>, Failure> {
    let Some(reader) = &core.reader else { return Ok(None) };
    let answer = GetAnswer::decode(reader.read(&Read::Get { key: key.clone() }.encode())?.into())?;
    Ok(answer.found.map(|entry| entry.value))
}

fn check_txn(caller: &Caller, partition: u16, txn: &Txn) -> Result<(), Failure> {
    caller.rights.check_command(txn)?;
    caller.rights.check_replaced_options(txn, |key| stored(&caller.target, key))?;
    match caller.target.links() {
        Some(links) if !ever_belonged(&links.routes(), partition, txn) => {
            Err(Failure::invalid(format!("The command does not belong to partition {partition}.")))
        }
        _ => Ok(()),
    }
}

/// A former owner must see the command too: only it knows whether an earlier copy took effect before the split.
fn ever_belonged(routes: &Routes, partition: u16, txn: &Txn) -> bool {
    let descends =
        |owner| successors(Some(owner), |child| Some(routes.origin(*child)?.parent)).any(|it| it == partition);
    let within =
        |range: &KeyRange| routes.between(&range.from, range.to.as_deref()).iter().all(|it| descends(it.owner));
    routes.of_txn(txn) == Ok(partition) || txn.footprint().all.ranges().iter().all(within)
}

fn check_step(caller: &Caller, partition: u16, step: &TwoPhase) -> Result<(), Failure> {
    let own = |id: &TxnId| id.owner == caller.id;
    let last = caller.target.routes().partitions();
    // The resolvers could never settle a transaction that names a missing partition.
    let (allowed, valid) = match step {
        TwoPhase::Prepare(Prepare { id, decider, .. }) => (own(id), *decider < partition && partition <= last),
        TwoPhase::Decide(Decide { id, participants, .. }) => {
            let above = participants.iter().all(|other| (partition + 1..=last).contains(other));
            (own(id), above && !participants.is_empty() && participants.is_sorted_by(|one, next| one < next))
        }
        TwoPhase::Finish { id, keep, .. } => (own(id) && !keep, true),
        TwoPhase::Forget { ids } => (ids.iter().all(own), true),
        TwoPhase::Resolve { .. } => (false, true),
        TwoPhase::Resume => (true, true),
    };
    if !allowed {
        return Err(Failure::new(Code::Denied, "A client may coordinate only its own transactions."));
    }
    if !valid {
        return Err(Failure::invalid("A transaction's partitions must exist, and the lowest must decide."));
    }
    step.part().map_or(Ok(()), |part| check_txn(caller, partition, part))
}

async fn relay(core: Arc<Core>, client: u64, to: Destination, write: Write) -> Result<Written, Failure> {
    let Some(link) = core.link(to.partition) else { return client_commands::write(&core, client, write).await };
    let within = core.call_timeout();
    // A retried batch is answered from the cache, but a registration would start over.
    let limit = if write == Write::Register { client_commands::commit_timeout(&core) } else { within };
    let mut redirected = false;
    let written = loop {
        let leader = timeout(within, calls::leader(link)).await.map_err(|_| calls::no_leader(link))?;
        let request = Request::Client(to.partition, client, write.clone());
        match calls::call_leader(&core, link, &leader, request, limit).await {
            // After a handover there is a new leader already, and the client would pause before its own retry.
            Err(failure) if matches!(failure.code, Code::NotLeader | Code::Unavailable) && !redirected => {
                redirected = true
            }
            answer => break decode(&answer?)?,
        }
    };
    if let Written::Executed(executed) = &written {
        let revision = executed.iter().map(|(_, index, _)| *index).max().unwrap_or(0);
        link.advance_read_floor(revision);
        if to.watched {
            timeout(within, watching::advance_read_floor(&core, link, revision))
                .await
                .map_err(|_| calls::no_leader(link))?;
        }
    }
    Ok(written)
}
