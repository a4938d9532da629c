//! Renews the lease on the tokens (see [`quorate_session::access`]), and answers the host's requests about them. A node
//! whose tokens nobody asks for does nothing here.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use openraft::ReadPolicy;
use quorate_base::codec::Reader;
use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::Moment;
use quorate_session::access::{Confirmation, RENEWAL, TOKENS_PREFIX, Tokens};
use quorate_session::pending::Reply;
use quorate_session::requests::Effect;
use quorate_session::session::Consistency;
use quorate_store::kv::op::{Read, ScanAnswer, ScanEntry};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::reads;
use crate::node::reads::state::read_queue::{Then, Waiting};

const RETRY: Duration = Duration::from_millis(50);
/// Short election timeouts must not make a round fail on a busy server.
const PATIENCE_MIN: Duration = Duration::from_secs(2);

/// How long one step of a round may take.
pub fn patience(core: &Core) -> Duration {
    core.call_timeout().max(PATIENCE_MIN)
}

/// Renews the lease on demand, and regularly while clients are connected. Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    let lease = &core.clients.lease;
    let mut watching = false;
    lease.wanted.notified().await;
    loop {
        let mut due = Instant::now() + RENEWAL;
        while let Err(failure) = renew(core, &mut watching).await {
            *lease.problem.lock() = Some(failure);
            answer_host(core);
            sleep(RETRY).await;
        }
        *lease.problem.lock() = None;
        answer_host(core);
        if core.config.clients.is_none() {
            lease.wanted.notified().await;
            continue;
        }
        while timeout_at(due, lease.wanted.notified()).await.is_err() && core.clients.connected() == 0 {
            due = Instant::now() + RENEWAL;
        }
    }
}

async fn renew(core: &Arc<Core>, watching: &mut bool) -> Result<(), Failure> {
    let lease = &core.clients.lease;
    if let Some(reader) = core.reader.as_ref().filter(|_| !*watching) {
        reader.watch(0, false, TOKENS_PREFIX, lease.clone())?;
        *watching = true;
    }
    let round = lease.started.fetch_add(1, Ordering::AcqRel) + 1;
    let began = Moment::now();
    catch_up(core).await?;
    let stale = lease.stale.swap(false, Ordering::AcqRel);
    let tokens = match lease.last().filter(|_| !stale) {
        Some(tokens) => tokens,
        None => {
            let stored = read_stored(core).await.inspect_err(|_| lease.stale.store(true, Ordering::Release))?;
            let configured = core.config.clients.as_ref().map_or(&[][..], |port| &port.tokens);
            Arc::new(Tokens::new(round, stored, configured)?)
        }
    };
    lease.latest.send_modify(|latest| *latest = Some(Confirmation { round, began, tokens }));
    Ok(())
}

/// Waits for a quorum of `group`, and until its store has all committed writes. A hosted machine may lag, because
/// clients cannot read it.
pub async fn catch_up(group: &Arc<Core>) -> Result<(), Failure> {
    group.out_of_service().map_or(Ok(()), Err)?;
    group.raft()?;
    group.problems.of(Problem::TakenOut).map_or(Ok(()), Err)?;
    if group.is_store() && !planted::is(Defect::ClientGatewayLags) {
        return reads::patient_barrier(group, ReadPolicy::ReadIndex, patience(group)).await;
    }
    let confirmed = timeout(patience(group), reads::read_index(group, ReadPolicy::ReadIndex));
    confirmed.await.map_err(|_| group.read_timeout())?.map(drop)
}

/// Reads through the reading thread, because this one must not wait for the disk.
async fn read_stored(core: &Core) -> Result<Vec<ScanEntry>, Failure> {
    let mut stored = Vec::<ScanEntry>::new();
    let mut more = core.is_store();
    while more {
        let after = stored.last().map(|last| last.key.clone());
        let scan = Read::Scan { prefix: Bytes::from_static(TOKENS_PREFIX), after, limit: 0, keys_only: false };
        let (reply, answer) = oneshot::channel();
        let reply = Reply::Call(Box::new(move |outcome| drop(reply.send(outcome))));
        let ticket = core.requests.open_reserved(0, patience(core), reply, Effect::Report)?;
        let then = Then::Read(scan.encode().into());
        core.reads.hand_over(0, Waiting { ticket, consistency: Consistency::Local, then })?;
        let page = ScanAnswer::decode(answer.await.map_err(|_| Failure::closed())??)?;
        stored.extend(page.entries);
        more = page.more;
    }
    Ok(stored)
}

/// See [`quorate_session::session::Kind::ConfirmTokens`].
pub fn confirm(core: &Core, ticket: u64) {
    let lease = &core.clients.lease;
    if lease.current().is_some() {
        return core.answer(ticket, Ok(Bytes::new()));
    }
    lease.waiting.lock().push((ticket, Moment::now()));
    lease.wanted.notify_one();
}

/// Answers the requests that the last round covers. A node that is removed fails the others.
fn answer_host(core: &Core) {
    let lease = &core.clients.lease;
    let refusal = core.problems.of(Problem::TakenOut);
    let latest = lease.latest.borrow().clone();
    let mut waiting = std::mem::take(&mut *lease.waiting.lock());
    waiting.retain(|(ticket, received)| {
        if latest.as_ref().is_some_and(|latest| latest.covers(*received)) {
            core.answer(*ticket, Ok(Bytes::new()));
        } else if let Some(refusal) = &refusal {
            core.answer(*ticket, Err(refusal.clone()));
        }
        core.requests.deadline(*ticket).is_some()
    });
    lease.waiting.lock().append(&mut waiting);
}

/// See [`quorate_session::session::Op::Tokens`].
pub fn list(core: &Core, body: Bytes) -> Result<Vec<u8>, Failure> {
    let lease = &core.clients.lease;
    let mut reader = Reader::new(body);
    let mut out = Vec::new();
    let expired_too = reader.u8()? == 1;
    let known = reader.u64()?;
    if let Some(tokens) = if expired_too { lease.last() } else { lease.current() } {
        out.put_u64_le(tokens.version());
        if tokens.version() != known {
            out.put_slice(tokens.describe().as_bytes());
        }
    }
    Ok(out)
}

/// See [`quorate_session::session::Op::Authorize`].
pub fn authorize(core: &Core, body: Bytes) -> Result<Vec<u8>, Failure> {
    let mut reader = Reader::new(body);
    let hash = reader.bytes()?;
    let question = reader.take(reader.remaining())?;
    let tokens = core.clients.lease.last();
    let rights = tokens.as_ref().and_then(|tokens| tokens.stored(&hash));
    Ok(vec![rights.map_or(Ok(false), |rights| rights.answer(&question))?.into()])
}
