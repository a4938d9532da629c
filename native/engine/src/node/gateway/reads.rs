//! Checks a client's reads, and runs them as reads of this node, or as queries of its host.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::TIMEOUT_MAX;
use quorate_base::machine::Outcome;
use quorate_session::access::MachineUse;
use quorate_session::pending::Reply;
use quorate_session::protocol::{Query, Response};
use quorate_session::requests::Effect;
use quorate_session::router::reads::partitions_of;
use quorate_session::session::Consistency;
use quorate_store::kv::op::{Read, check_prefix};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use super::budget::{Allowance, Held};
use super::context::{Caller, Gateway};
use super::cursors::{self, Cursors};
use super::operations::Target;
use super::outbox::Outbox;
use crate::node::machine::asking;
use crate::node::partitions::reading::{self, Question};

/// Listings of one connection that run at a time, besides one for each [`Lane`]. Their pages are filtered before they
/// count towards its budget.
const LISTINGS_MAX: usize = 16;
/// What a read costs in addition to its bytes.
const READ_OVERHEAD: usize = 1 << 10;

/// What a listing may wait for. Each has a turn of its own, so that a dead partition cannot hold up the others.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Partitions(u128),
    Cursor(u64),
}

/// The reads of one connection.
pub struct Reads<'a> {
    gateway: &'a Gateway,
    caller: &'a Caller,
    outbox: Arc<Outbox>,
    pub cursors: Arc<Cursors>,
    allowance: Allowance,
    listings: Semaphore,
    lanes: Mutex<BTreeMap<Lane, Arc<Semaphore>>>,
    /// Those that wait for [`Reads::begin_queries`], by their consistency.
    queries: Mutex<BTreeMap<u8, Vec<HostQuery>>>,
}

/// A query of an application's state machine.
struct HostQuery {
    terms: Terms,
    body: Bytes,
    held: Held,
}

impl HostQuery {
    fn finish(self, outbox: &Outbox, outcome: Outcome) {
        drop(self.held);
        respond(outbox, self.terms.id, outcome);
    }
}

/// The terms of one query.
#[derive(Clone, Copy)]
struct Terms {
    id: u64,
    consistency: Consistency,
    deadline: Instant,
}

impl<'a> Reads<'a> {
    pub fn new(gateway: &'a Gateway, caller: &'a Caller, outbox: Arc<Outbox>) -> Reads<'a> {
        let cursors = Cursors::new(
            Arc::downgrade(&caller.target),
            gateway.handle.clone(),
            gateway.cursors.clone(),
            &gateway.cursor_users,
        );
        Reads {
            gateway,
            caller,
            outbox,
            cursors,
            allowance: gateway.reads.allowance(),
            listings: Semaphore::new(LISTINGS_MAX),
            lanes: Mutex::default(),
            queries: Mutex::default(),
        }
    }

    /// Starts `query`, and returns what remains to be done. Exactly one response reaches the outbox.
    pub fn begin(&self, query: Query) -> Option<BoxFuture<'_, ()>> {
        let id = query.id;
        let Some(held) = self.allowance.hold(query.body.len() + READ_OVERHEAD) else {
            self.outbox.push(Response::Read(id, None));
            return None;
        };
        self.try_begin(query, held).map_err(|failure| respond(&self.outbox, id, Err(failure))).ok()?
    }

    fn try_begin(&self, query: Query, held: Held) -> Result<Option<BoxFuture<'_, ()>>, Failure> {
        let terms = self.terms(&query)?;
        let Caller { target, rights, trail, .. } = self.caller;
        if !query.barrier && !target.is_store() {
            let allowed = rights.check_machine(MachineUse::Query, target.config.group.as_deref());
            allowed.inspect_err(|failure| trail.refused("runQuery", Target::None, failure))?;
            self.queries.lock().entry(query.consistency).or_default().push(HostQuery { terms, body: query.body, held });
            return Ok(None);
        }
        let outbox = self.outbox.clone();
        let reply = move |outcome| {
            drop(held);
            respond(&outbox, terms.id, outcome);
        };
        if query.barrier {
            check_prefix(&query.body)?;
            return self.run(terms, Question::Revision(query.body), reply).map(|()| None);
        }
        let read = Read::decode(&query.body)?;
        self.check(&read).inspect_err(|failure| self.caller.trail.refused_read(&read, failure))?;
        match read {
            Read::Get { .. } | Read::Expiry { .. } | Read::Total { .. } | Read::Session { .. } => {
                self.run(terms, Question::Read(query.body), reply)?;
            }
            Read::End { walk } => {
                self.cursors.close(walk);
                reply(Ok(Bytes::from_static(&[0; 8])));
            }
            // The unused reply holds the listing's part of the budget.
            listing => return Ok(Some(self.list(terms, listing).map(move |()| drop(reply)).boxed())),
        }
        Ok(None)
    }

    /// Starts the queries for the host that [`Reads::begin`] has collected. Those that arrive together share a barrier.
    pub fn begin_queries(&self) -> impl Iterator<Item = BoxFuture<'_, ()>> {
        let batches = mem::take(&mut *self.queries.lock());
        batches.into_values().map(|batch| self.run_queries(batch).boxed())
    }

    async fn run_queries(&self, batch: Vec<HostQuery>) {
        let Some(latest) = batch.iter().map(|one| one.terms).max_by_key(|terms| terms.deadline) else { return };
        let queries = batch.iter().map(|one| (one.body.clone(), one.terms.deadline)).collect();
        // The host has applied all that the barrier waited for, so any later state of it will do.
        match self.barrier(latest).await.and_then(|_| asking::run_queries(&self.caller.target, queries)) {
            Ok(results) => {
                let mut running = FuturesUnordered::new();
                for (one, result) in batch.into_iter().zip(results) {
                    running.push(result.map(move |outcome| one.finish(&self.outbox, outcome)));
                }
                while running.next().await.is_some() {}
            }
            Err(failure) => batch.into_iter().for_each(|one| one.finish(&self.outbox, Err(failure.clone()))),
        }
    }

    async fn barrier(&self, terms: Terms) -> Outcome {
        let (reply, passed) = oneshot::channel();
        self.run(terms, Question::Revision(Bytes::new()), move |index| drop(reply.send(index)))?;
        passed.await.map_err(|_| Failure::closed())?
    }

    fn check(&self, read: &Read) -> Result<(), Failure> {
        if matches!(read, Read::Session { node, .. } if *node != self.caller.id) {
            return Err(Failure::new(Code::Denied, "A client can only inspect its own session."));
        }
        self.caller.rights.check_read(read)
    }

    fn terms(&self, query: &Query) -> Result<Terms, Failure> {
        let consistency = match Consistency::try_from(query.consistency)? {
            // The handshake's barrier covers only the root group; a partition's replica may be behind the client.
            Consistency::Local if self.caller.target.is_partitioned() => Consistency::Linearizable,
            consistency => consistency,
        };
        let deadline = Instant::now() + Duration::from_millis(query.timeout_ms.into()).min(TIMEOUT_MAX);
        Ok(Terms { id: query.id, consistency, deadline })
    }

    fn lane(&self, read: &Read) -> Arc<Semaphore> {
        let lane = match read {
            Read::Next { walk } => Lane::Cursor(*walk),
            read => Lane::Partitions(partitions_of(&self.caller.target.routes(), read)),
        };
        let mut lanes = self.lanes.lock();
        lanes.retain(|_, turn| Arc::strong_count(turn) > 1);
        lanes.entry(lane).or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
    }

    async fn list(&self, terms: Terms, read: Read) {
        let lane = self.lane(&read);
        let _turn = tokio::select! {
            biased;
            own = lane.acquire() => own,
            shared = self.listings.acquire() => shared,
        };
        let cursor = if let Read::Next { walk } = read { walk } else { terms.id };
        let outcome = self.caller.rights.read(read.clone(), |read| self.fetch(terms, cursor, read)).await;
        self.caller.trail.listed(&read, &outcome);
        if outcome.is_err() {
            self.cursors.close(cursor);
        }
        if !offer(&self.outbox, terms.id, outcome) {
            // Otherwise the retry would skip this page.
            self.cursors.close(cursor);
            self.outbox.push(Response::Read(terms.id, None));
        }
    }

    async fn fetch(&self, terms: Terms, cursor: u64, mut read: Read) -> Outcome {
        if let Read::Next { walk } = &mut read {
            *walk = self.cursors.resume(cursor).ok_or_else(cursors::lost)?;
        }
        let walks = matches!(read, Read::Walk { .. } | Read::Next { .. });
        let cursors = self.cursors.clone();
        let (reply, answer) = oneshot::channel();
        // In the callback, so that the cursor is closed even if the connection has ended by then.
        self.run(terms, Question::Read(read.encode().into()), move |page: Outcome| {
            drop(reply.send(if walks { page.and_then(|page| cursors.keep(cursor, page)) } else { page }));
        })?;
        answer.await.map_err(|_| Failure::closed())?
    }

    fn run(
        &self,
        terms: Terms,
        question: Question,
        reply: impl FnOnce(Outcome) + Send + 'static,
    ) -> Result<(), Failure> {
        let target = &self.caller.target;
        let left = terms.deadline - Instant::now();
        let ticket = target.requests.open_reserved(self.caller.id, left, Reply::Call(Box::new(reply)), Effect::None)?;
        reading::begin(target, &self.gateway.handle, ticket, terms.consistency, question);
        Ok(())
    }
}

/// Queues `outcome`, unless there is no room or it only says that this server is closing.
fn offer(outbox: &Outbox, id: u64, outcome: Outcome) -> bool {
    let bytes = match &outcome {
        Ok(answer) => answer.len(),
        Err(failure) if failure.code == Code::Closed => return false,
        Err(failure) => failure.message.len(),
    };
    outbox.offer(Response::Read(id, Some(outcome)), bytes)
}

fn respond(outbox: &Outbox, id: u64, outcome: Outcome) {
    if !offer(outbox, id, outcome) {
        outbox.push(Response::Read(id, None));
    }
}
