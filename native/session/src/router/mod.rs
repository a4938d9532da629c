//! Routes a member's or client's transactions to the windows of their partitions, which deliver them exactly once.
//!
//! A request normally goes straight into one window. It is queued here if it spans partitions (`coordinator`), was
//! refused with `Moved` or `Busy`, or must not overtake such a request. It keeps its ticket and deadline throughout.
//!
//! Requests take effect in submission order if one writes a key that the other uses:
//! - A request waits for earlier queued ones that it conflicts with (`conflicts`).
//! - Those that were in the window behind a refused one are refused too, by the partition's fence. The router lets the
//!   window drain, lifts the fence, and resubmits in order.
//! - After a split, the child gets nothing until the parent's window has drained.
//!
//! Requests for one partition keep their order too, unless one of them backs off after `Busy` or waits for a
//! coordinator. Others then overtake it, or one locked key would stop all of the sender's writes to that partition.

mod conflicts;
mod coordinator;
mod dispatch;
mod plan;
mod queue;
pub mod reads;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod transactions;

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::Failure;
use quorate_base::limits::IN_FLIGHT_MAX;
use quorate_base::runtime::{coarse, watch};
use quorate_store::kv::op::{Txn, Write};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use self::dispatch::{Dispatch, Hold};
use self::queue::Queue;
use self::transactions::Transactions;
use crate::delivery::deliver;
use crate::observer::Observer;
use crate::partitions::Routes;
use crate::pending::{Due, Fate, Needs, Origin, Pending, Reply, Routed};

/// The member or client that a router works for. Called with the router locked.
pub trait Sender: Sync {
    /// The owner in the ids of its transactions.
    fn id(&self) -> u64;
    /// Its current routes.
    fn routes(&self) -> Arc<Routes>;
    /// The window of a partition in these routes.
    fn window(&self, partition: u16) -> &Pending;
    /// Checks that `body` may enter this window, and returns what it waits for there.
    fn admit(&self, partition: u16, body: &Bytes) -> Result<Needs, Failure>;
    /// Whether this partition is believed to have a leader within reach. If not, the router soon asks again.
    fn can_reach(&self, partition: u16) -> bool;
    /// Whether it may have ephemeral keys in this partition.
    fn has_session(&self, partition: u16) -> bool;
    /// Starts its keepalives in this partition.
    fn keep_session(&self, partition: u16);
    /// The windows may have new deadlines.
    fn submitted(&self) {}
}

/// What is known about a request that was queued.
#[derive(Clone, Copy)]
enum Trail {
    Fate(Fate),
    /// It entered a window under this ticket.
    Resubmitted(u64),
}

#[derive(Default)]
struct State {
    /// Trails the sender's routes, so that each change comes with its `holds`.
    routes: Option<Arc<Routes>>,
    /// Counts all requests.
    submitted: u64,
    /// Counts those that got their ticket here.
    tickets: u64,
    queue: Queue,
    /// The windows that take no requests for now.
    holds: BTreeMap<u16, Hold>,
    transactions: Transactions,
    /// By ticket, in two generations of bounded size.
    trails: [BTreeMap<u64, Trail>; 2],
    /// Answers to deliver once the lock is released.
    due: Vec<Due>,
    closed: bool,
}

impl State {
    fn note(&mut self, ticket: u64, trail: Trail) {
        if self.trails[0].len() >= IN_FLIGHT_MAX {
            self.trails[1] = mem::take(&mut self.trails[0]);
        }
        self.trails[0].insert(ticket, trail);
    }
}

/// See the module's documentation.
#[derive(Default)]
pub struct Router {
    state: Mutex<State>,
    wake: Arc<Notify>,
}

impl Router {
    /// Accepts a command and returns its ticket; `txn` is the decoded `body`, if the caller has it. Fails as
    /// `Node::submit`.
    pub fn submit(
        &self,
        sender: &dyn Sender,
        (body, txn): (Bytes, Option<Txn>),
        timeout: Duration,
        reply: Reply,
    ) -> Result<u64, Failure> {
        let deadline = coarse::deadline(timeout);
        let mut state = self.state.lock();
        if state.closed {
            return Err(Failure::closed());
        }
        let origin = Origin { order: state.submitted, ticket: 0, refusals: 0 };
        state.submitted += 1;
        Dispatch { state: &mut state, sender, wake: &self.wake }.accept(Routed { origin, body, deadline, reply }, txn)
    }

    /// Drives the queued requests, until dropped.
    pub async fn run(&self, sender: &dyn Sender, mut routes: watch::Receiver<Arc<Routes>>, observer: &dyn Observer) {
        loop {
            let (timer, due) = {
                let mut state = self.state.lock();
                let timer = Dispatch { state: &mut state, sender, wake: &self.wake }.turn();
                (timer, mem::take(&mut state.due))
            };
            sender.submitted();
            deliver(due, observer);
            tokio::task::consume_budget().await;
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                Ok(()) = routes.changed() => {}
                () = sleep_until(timer.unwrap_or_else(Instant::now)), if timer.is_some() => {}
            }
        }
    }

    /// What became of the request with `ticket`. `in_window` answers that for a ticket of a window.
    pub fn fate(&self, ticket: u64, in_window: impl FnOnce(u64) -> Fate) -> Fate {
        let trail = self.state.lock().trails.iter().find_map(|trails| trails.get(&ticket).copied());
        match trail.unwrap_or(Trail::Resubmitted(ticket)) {
            Trail::Fate(fate) => fate,
            Trail::Resubmitted(ticket) => in_window(ticket),
        }
    }

    /// The queued requests, and their bytes.
    pub fn in_flight(&self) -> (usize, usize) {
        self.state.lock().queue.size()
    }

    /// The number of requests so far.
    pub fn submitted(&self) -> u64 {
        self.state.lock().submitted
    }

    /// Whether one of the first `count` requests is unanswered, here or in `windows`.
    pub fn has_before<'a>(&self, count: u64, mut windows: impl Iterator<Item = &'a Pending>) -> bool {
        let state = self.state.lock();
        state.queue.first().is_some_and(|first| first < count) || windows.any(|window| window.has_routed_before(count))
    }

    /// Forgets all that it knew of a cluster that has been replaced. `clear` empties the windows and replaces the
    /// routes while nobody can submit. Returns its answers, and fails the queued requests as `unknown` or `unsent`.
    pub fn restart(
        &self,
        sender: &dyn Sender,
        (unknown, unsent): (&Failure, &Failure),
        clear: impl FnOnce() -> Vec<Due>,
    ) -> Vec<Due> {
        let mut state = self.state.lock();
        let mut due = clear();
        for request in mem::take(&mut state.queue).into_requests() {
            let (fate, failure) =
                if request.coordinator.is_some() { (Fate::Unknown, unknown) } else { (Fate::Discarded, unsent) };
            let Routed { origin, reply, .. } = request.command;
            state.note(origin.ticket, Trail::Fate(fate));
            due.push((origin.ticket, reply, Err(failure.clone())));
        }
        (state.holds, state.transactions) = Default::default();
        state.routes = Some(sender.routes());
        due
    }

    /// Refuses new requests and answers the queued ones with `Closed`. The resolvers settle what they leave behind.
    pub fn close(&self) -> Vec<Due> {
        let mut state = self.state.lock();
        state.closed = true;
        let commands = mem::take(&mut state.queue).into_requests().map(|request| request.command);
        let answer = |command: Routed| {
            state.note(command.origin.ticket, Trail::Fate(Fate::Unknown));
            (command.origin.ticket, command.reply, Err(Failure::closed()))
        };
        commands.map(answer).collect()
    }
}

fn needs_session(txn: &Txn) -> bool {
    txn.writes.iter().chain(&txn.else_writes).any(Write::needs_session)
}
