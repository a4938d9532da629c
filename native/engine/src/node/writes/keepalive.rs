//! Sends session keepalives while the store has ephemeral keys (`kv::expiry`).

use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use openraft::ReadPolicy;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::runtime::watch;
use quorate_session::coordination::keepalive::Keepalive;
use quorate_session::partitions::ROOT_GROUP;
use quorate_session::pending::{Needs, Pending, Reply};
use quorate_store::kv::Expiries;
use quorate_store::kv::op::{ExpiryOp, QueueOp, Txn, Write};
use tokio::time::{Instant, sleep};

use crate::node::core::Core;
use crate::node::reads;
use crate::node::writes::renewals::{self, Owner};

/// How long one command of this module may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long closing waits until the session is over.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// Before that, how often and for how long it waits for requests that the end of the session could overtake.
const DRAIN_POLLS: u32 = 200;
const DRAIN_POLL: Duration = Duration::from_millis(5);

/// Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    if let Some(reader) = &core.reader {
        renew_session(core, reader.expiries()).await;
    }
    std::future::pending().await
}

/// Renews this node's session while it has entries, and ends those of earlier incarnations.
async fn renew_session(core: &Arc<Core>, expiries: watch::Receiver<Expiries>) {
    let lag = &Lag { core, target: Mutex::default() };
    let written = |_| {
        let mut expiries = expiries.clone();
        async move {
            // The store outlives this task.
            drop(expiries.wait_for(|expiries| has_session(core, expiries)).await);
            lag.await_recovery().await;
            0
        }
    };
    let next_leader = || {
        let mut leadership = core.leadership.subscribe();
        let term = core.leadership.borrow().term;
        async move { drop(leadership.wait_for(|view| view.leader.is_some() && view.term != term).await) }
    };
    let submit = |command, timeout| core.pending.call(command, Needs::NOTHING, timeout);
    let bypass = |ttl_ms| async move {
        lag.check().await?;
        renewals::renew(core, Owner::of(&core.pending)?, ttl_ms).await
    };
    Keepalive { session: &core.own_session, partition: ROOT_GROUP, heartbeat: None }
        .run(written, submit, bypass, next_leader)
        .await;
}

/// A member that is more than a TTL behind the log has failed: it would notice neither its turn for a lock nor the loss
/// of one. So it stops renewing. Only late renewals need this check, since the others are answered by its own replica.
struct Lag<'a> {
    core: &'a Arc<Core>,
    /// A log index, and a time at which it was committed.
    target: Mutex<Option<(u64, Instant)>>,
}

impl Lag<'_> {
    /// The target if it is not applied yet, and whether it is overdue.
    fn missing(&self) -> Option<(u64, bool)> {
        let (index, at) = (*self.target.lock())?;
        let is_overdue = at.elapsed() > Duration::from_millis(self.core.config.session_ms);
        (self.core.applier.progress.borrow().next_log_index <= index).then_some((index, is_overdue))
    }

    /// Fails with `Unavailable` if this member is too far behind, and as a read does.
    async fn check(&self) -> Result<(), Failure> {
        match self.missing() {
            Some((_, true)) => {
                return Err(Failure::new(Code::Unavailable, "This server is too far behind the leader."));
            }
            Some((_, false)) => {}
            None => {
                let index = reads::read_index(self.core, ReadPolicy::LeaseRead).await?;
                *self.target.lock() = Some((index, Instant::now()));
            }
        }
        Ok(())
    }

    async fn await_recovery(&self) {
        if let Some((index, true)) = self.missing() {
            drop(self.core.applier.progress.subscribe().wait_for(|progress| progress.next_log_index > index).await);
        }
    }
}

/// Whether this node has a session, of this start or an earlier one.
fn has_session(core: &Core, expiries: &Expiries) -> bool {
    let me = core.pending.identity();
    me.is_some_and(|(me, _)| expiries.sessions.binary_search_by_key(&me, |session| session.node).is_ok())
}

/// Rejects ephemeral writes if this node cannot hold a session: with `Invalid` if it does not forward, and so could
/// renew only as the leader; with `Unavailable` if it is being removed.
pub fn check_session(core: &Core, command: &Bytes) -> Result<(), Failure> {
    if !core.is_store() {
        return Ok(());
    }
    let leaves = core.own_session.is_given_up();
    if core.config.forward && !leaves {
        return Ok(());
    }
    // Taking jobs stays allowed: if the session ends, they are only delivered again.
    let takes_jobs = |write: &Write| matches!(write, Write::Take { .. } | Write::Queue { op: QueueOp::Claim(_), .. });
    let with_session = |write: &Write| write.needs_session() && !takes_jobs(write);
    match Txn::decode(command.clone()) {
        Ok(txn) if !txn.writes.iter().chain(&txn.else_writes).any(with_session) => Ok(()),
        // What cannot be decoded is refused by every member.
        Err(_) => Ok(()),
        Ok(_) if leaves => Err(Failure::new(
            Code::Unavailable,
            "This server is being removed from the cluster, so it cannot acquire locks or create ephemeral keys.",
        )),
        Ok(_) => Err(Failure::invalid(
            "Locks and ephemeral keys need a server that forwards writes: leave out :forward? false.",
        )),
    }
}

/// Ends the session before this server is removed, so that its locks are released promptly, and never while it still
/// believes that it holds them.
pub async fn leave(core: &Core) {
    let Some(reader) = &core.reader else { return };
    core.own_session.give_up();
    let owns = has_session(core, &reader.expiries().borrow());
    if owns && let Err(failure) = submit(core, ExpiryOp::End, TIMEOUT).await {
        tracing::debug!("The session of this node could not be ended before its removal: {failure}");
    }
}

async fn submit(core: &Core, upkeep: ExpiryOp, time_limit: Duration) -> Outcome {
    submit_to(&core.pending, upkeep, time_limit).await
}

async fn submit_to(pending: &Pending, upkeep: ExpiryOp, time_limit: Duration) -> Outcome {
    pending.call(upkeep.encode(), Needs::NOTHING, time_limit).await
}

/// Where this node has a session that must end before it closes, and there is a leader to tell.
fn sessions(core: &Core) -> Vec<&Pending> {
    let owns = core.reader.as_ref().is_some_and(|reader| has_session(core, &reader.expiries().borrow()));
    let own = (owns && core.leadership.borrow().leader.is_some()).then_some(&*core.pending);
    let links = core.all_links().filter(|link| *link.session_writes.borrow() > 0 && link.leader.borrow().is_some());
    own.into_iter().chain(links.map(|link| &link.pending)).collect()
}

/// Yields pauses while earlier requests that may need the session, such as writes under a lock, are being routed.
fn drain_pauses(core: &Core) -> impl Iterator<Item = Duration> {
    let needed = core.links().is_some() && !sessions(core).is_empty();
    let count = core.router.submitted();
    (0..DRAIN_POLLS).map_while(move |_| (needed && core.router.has_before(count, core.windows())).then_some(DRAIN_POLL))
}

/// [`end_session`] for a node without threads.
pub async fn end_session_inline(core: &Core) -> Outcome {
    for pause in drain_pauses(core) {
        sleep(pause).await;
    }
    for pending in sessions(core) {
        submit_to(pending, ExpiryOp::End, END_TIMEOUT).await?;
    }
    Ok(Bytes::new())
}

/// Ends this node's session, if any, so that its locks are released immediately. Blocks for at most two seconds.
pub fn end_session(core: &Core) {
    drain_pauses(core).for_each(std::thread::sleep);
    let end = |pending: &Pending| {
        let (done, ended) = mpsc::sync_channel(1);
        let reply = Reply::Call(Box::new(move |outcome: Outcome| drop(done.try_send(outcome))));
        pending.submit(ExpiryOp::End.encode(), Needs::NOTHING, END_TIMEOUT, reply).map(|_| ended)
    };
    let ending: Vec<_> = sessions(core).into_iter().map(end).collect();
    let begun = std::time::Instant::now();
    let wait = |ended: mpsc::Receiver<Outcome>| {
        ended.recv_timeout(END_TIMEOUT.saturating_sub(begun.elapsed())).unwrap_or_else(|_| Err(Failure::closed()))
    };
    if let Err(failure) = ending.into_iter().try_for_each(|ended| wait(ended?).map(drop)) {
        tracing::info!(
            "Cannot end this node's session; its locks and ephemeral keys remain until it expires: {failure}"
        );
    }
}
