//! Reads of a partitioned store.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use quorate_base::codec::Reader;
use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::READS_MAX;
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::backoff::Backoff;
use quorate_session::partitions::map::user;
use quorate_session::partitions::{ROOT_GROUP, Routes, end_of};
use quorate_session::session::Consistency;
use quorate_store::kv::op::{Barrier, CountAnswer, Read, ScanAnswer, revision_read, scoped_revision_read, with_splits};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::replica_gets::{Found, ReplicaGet, is_here, user_of};
use super::{calls, scan, watching};
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partition_service::{self, Reading, Request};
use crate::node::partitions::state::links::{Link, Links};
use crate::node::peers::messages::decode;
use crate::node::reads;
use crate::node::reads::state::read_queue::{Then, Waiting};
use crate::node::reads::state::unread;
use crate::node::report::partitions::is_down;

/// Before a read of locked keys is repeated.
const LOCKED_PAUSE: Backoff = Backoff { first: calls::RETRY, longest: Duration::from_millis(500) };

/// One request of a caller.
pub struct ReadContext<'a> {
    pub core: &'a Arc<Core>,
    pub links: &'a Links,
    /// The routes of this attempt.
    pub routes: &'a Routes,
    pub ticket: u64,
    pub consistency: Consistency,
    pub deadline: Instant,
}

/// The answer of a replica.
pub struct Answer {
    pub server: String,
    pub run: u64,
    pub body: Bytes,
}

/// What a caller wants to know.
pub enum Question {
    /// An operation of [`quorate_store::kv::op`].
    Read(Bytes),
    /// An encoded [`Barrier`]: the revision of the partition with its key. Without a key: that of the root group, after
    /// all partitions were asked.
    Revision(Bytes),
}

/// Answers the open request `ticket` from the node's own state, or from the partitions. `handle` is the core's runtime.
pub fn begin(core: &Arc<Core>, handle: &Handle, ticket: u64, consistency: Consistency, question: Question) {
    match question {
        _ if core.is_partitioned() => begin_in_partitions(core, handle, ticket, consistency, question),
        Question::Read(operation) => reads::submit(core, ticket, consistency, Then::Unrouted(operation)),
        Question::Revision(key) => reads::submit(core, ticket, consistency, Then::Index(key)),
    }
}

fn begin_in_partitions(core: &Arc<Core>, handle: &Handle, ticket: u64, consistency: Consistency, question: Question) {
    if let Question::Read(operation) = &question
        && let Some(get) = ReplicaGet::prepare(core, consistency, operation)
    {
        let core = core.clone();
        let handle = handle.clone();
        let question = Question::Read(operation.clone());
        let submitted = get.submit(ticket, move |found| match found {
            Some(found) if try_show(&core, &found) => core.answer(ticket, Ok(found.body)),
            found => drop(handle.spawn(serve(core, ticket, consistency, question, found).boxed())),
        });
        if submitted.is_ok() {
            return;
        }
    }
    handle.spawn(serve(core.clone(), ticket, consistency, question, None).boxed());
}

/// Like [`ReadContext::show`], but returns false where that, or the memory budget, would make the caller wait.
fn try_show(core: &Core, found: &Found) -> bool {
    let link = core.applier.links.to(found.partition);
    !unread::needs_charge(&found.body)
        && link.is_some_and(|link| watching::try_advance_read_floor(core, link, found.revision))
}

/// Routes the reads that began in an undivided store and ran into its first split. Runs until dropped.
pub async fn reroute(core: &Arc<Core>) {
    loop {
        for Waiting { ticket, consistency, then } in core.reads.moved().await {
            let question = match then {
                Then::Index(key) => Question::Revision(key),
                Then::Read(operation) | Then::Unrouted(operation) => Question::Read(operation),
            };
            tokio::spawn(serve(core.clone(), ticket, consistency, question, None).boxed());
        }
    }
}

/// See [`crate::node::Node::catch_up`].
pub fn catch_up(core: &Core) {
    if !planted::is(Defect::CatchUpSkipsPartitions) {
        core.applier.links.catch_ups.fetch_add(1, Ordering::AcqRel);
    }
}

/// The number of the latest [`catch_up`], unless the partition has passed a barrier since.
fn due_catch_up(links: &Links, link: &Link) -> Option<u64> {
    Some(links.catch_ups.load(Ordering::Acquire)).filter(|latest| link.caught_up.load(Ordering::Acquire) < *latest)
}

/// Answers a local get on the calling thread if this server's replica can; `None` leaves it to [`begin`].
pub fn try_local(core: &Core, operation: &[u8]) -> Option<Vec<u8>> {
    let Some(links) = core.links() else { return reads::try_local(core, operation) };
    let Ok(Read::Get { key }) = Read::decode(operation) else { return None };
    let Some(link) = links.to(links.routes().owner(&key)) else { return reads::try_local(core, operation) };
    if core.is_closing() || !is_here(core, link.number) || due_catch_up(links, link).is_some() {
        return None;
    }
    let replica = partition_service::replica(core, link.number).ok()?;
    // The leader may have acknowledged a write of this server that the replica has yet to apply.
    if replica.applier.progress.borrow().index < link.read_floor.load(Ordering::Acquire) {
        return None;
    }
    let answer = reads::try_local(&replica, operation)?;
    link.advance_read_floor(u64::from_le_bytes(*answer.first_chunk()?));
    Some(answer)
}

/// Answers `ticket`, with what this server's replica has `found` if that is given.
async fn serve(core: Arc<Core>, ticket: u64, consistency: Consistency, question: Question, mut found: Option<Found>) {
    let Some(deadline) = core.requests.deadline(ticket) else { return };
    let links = &core.applier.links;
    let answer = async {
        core.check_layout()?;
        core.problems.of(Problem::TakenOut).filter(|_| consistency != Consistency::Local).map_or(Ok(()), Err)?;
        let mut charge = None;
        loop {
            let routes = &links.routes();
            let context = ReadContext { core: &core, links, routes, ticket, consistency, deadline };
            let outcome = match (found.take(), &question) {
                (Some(found), _) => Ok(context.show(found).await),
                (None, Question::Read(operation)) => context.read(Read::decode(operation)?).await,
                (None, Question::Revision(barrier)) => context.revision(&Barrier::decode(barrier)).await,
            };
            match outcome {
                Err(failure) if failure.code == Code::Moved => context.newer_routes().await?,
                Err(Failure { code: Code::Busy, message }) => return Err(Failure::new(Code::Unavailable, message)),
                Ok(response) if unread::needs_charge(&response) => {
                    let repeatable = matches!(&question, Question::Read(operation) if unread::is_repeatable(operation));
                    let consumer = core.requests.user(ticket).and_then(|user| core.reads.consumers.of(user));
                    let Some(consumer) = consumer.filter(|_| repeatable) else { return Ok(response) };
                    let bytes = response.len();
                    if let Some(charge) = charge.take().or_else(|| consumer.try_charge(bytes)) {
                        return Ok(consumer.attach(charge, response));
                    }
                    drop(response);
                    charge = Some(consumer.charge(bytes, deadline).await?);
                }
                outcome => return outcome,
            }
        }
    };
    if let Ok(outcome) = timeout_at(deadline, answer).await {
        core.answer(ticket, outcome);
    }
}

impl ReadContext<'_> {
    async fn newer_routes(&self) -> Result<(), Failure> {
        tracing::debug!("A read waits for routes after version {}.", self.routes.version());
        let mut routes = self.links.subscribe();
        let newer = routes.wait_for(|routes| routes.version() > self.routes.version());
        timeout_at(self.deadline - calls::RETRY, newer).await.map(drop).map_err(|_| {
            let message = "The keys are moving to a new partition, which is not available to this server yet. Try \
                           again, or see :split in the status.";
            Failure::new(Code::Unavailable, message)
        })
    }

    async fn read(&self, read: Read) -> Outcome {
        match &read {
            Read::Get { key } | Read::Expiry { key } => Ok(self.ask(self.routes.owner(key), &read).await?.body),
            Read::Total { prefix } => Ok(self.ask(self.routes.of_prefix(prefix)?, &read).await?.body),
            Read::Count { prefix } => self.count(prefix, &read).await,
            Read::Scan { prefix, after, limit, keys_only } => {
                let page = |after| Read::Scan { prefix: prefix.clone(), after, limit: *limit, keys_only: *keys_only };
                self.scan(prefix, after, page).await
            }
            Read::Declared { prefix, after, limit } => {
                let page = |after| Read::Declared { prefix: prefix.clone(), after, limit: *limit };
                self.scan(prefix, after, page).await
            }
            Read::Session { key, node, incarnation } => {
                let owner = self.routes.owner(key);
                let node = if owner == ROOT_GROUP || *incarnation >= CLIENT_INCARNATIONS { *node } else { user(*node) };
                let read = Read::Session { key: key.clone(), node, incarnation: *incarnation };
                Ok(self.ask(owner, &read).await?.body)
            }
            Read::Walk { from, to, descending } => scan::begin(self, from, to, *descending).await,
            Read::Next { walk } => scan::next(self, *walk).await,
            Read::End { walk } => scan::end(self, *walk).await,
        }
    }

    async fn revision(&self, barrier: &Barrier) -> Outcome {
        let owners: Vec<u16> = match &barrier.key[..] {
            [] => (ROOT_GROUP..=self.routes.partitions()).collect(),
            key => vec![self.routes.owner(key)],
        };
        let revisions = try_join_all(owners.into_iter().map(|owner| self.barrier(owner, barrier))).await?;
        Ok(Bytes::copy_from_slice(&revisions[0].to_le_bytes()))
    }

    async fn barrier(&self, owner: u16, barrier: &Barrier) -> Result<u64, Failure> {
        let key = &barrier.key;
        if let Some(link) = self.links.to(owner) {
            if !barrier.scope.as_ref().is_some_and(Vec::is_empty) {
                watching::in_step(self.core, link).await;
            }
            let read = if barrier.scope.is_some() { scoped_revision_read(barrier) } else { revision_read(false, &[]) };
            return self.ask_encoded(owner, &read).await?.revision();
        }
        // The root group has no intents, and the keys that stay there need not wait for its split.
        let revision = self.ask_encoded(owner, &revision_read(!key.is_empty(), key)).await?.revision()?;
        // A revision is readable shortly before its events are delivered.
        drop(self.core.applier.progress.subscribe().wait_for(|progress| progress.index >= revision).await);
        Ok(revision)
    }

    async fn count(&self, prefix: &[u8], read: &Read) -> Outcome {
        let owners = self.routes.owners(prefix);
        let mut sum = CountAnswer { revision: 0, count: 0 };
        for answer in try_join_all(owners.into_iter().map(|owner| self.ask(owner, read))).await? {
            let part = CountAnswer::decode(answer.body)?;
            sum = CountAnswer { revision: part.revision, count: sum.count + part.count };
        }
        Ok(sum.encode().into())
    }

    /// The entries of the first non-empty range. A page is a consistent view, so it ends at a split key.
    async fn scan(&self, prefix: &Bytes, after: &Option<Bytes>, page_after: impl Fn(Option<Bytes>) -> Read) -> Outcome {
        let first = after.as_ref().map_or(prefix, |after| after.max(prefix));
        let mut pieces = self.routes.between(first, end_of(prefix).as_deref()).iter();
        let mut after = after.clone();
        let mut page = ScanAnswer { revision: 0, more: false, entries: Vec::new() };
        while page.entries.is_empty()
            && let Some(piece) = pieces.next()
        {
            let read = page_after(after.clone());
            page = ScanAnswer::decode(self.ask(piece.owner, &read).await?.body)?;
            // The partition may have a later piece, too.
            page.entries.retain(|entry| piece.to.as_ref().is_none_or(|to| entry.key < *to));
            page.more |= pieces.len() > 0;
            // The owner of the next piece has no key in this one.
            after = after.max(Some(piece.from.clone().into()));
        }
        Ok(page.encode().into())
    }

    /// The wire request for `read`.
    pub fn reading(&self, owner: u16, read: &[u8], least: u64, run: Option<u64>) -> Reading {
        let within_ms = self.left().as_millis().try_into().unwrap_or(u32::MAX);
        let operation = with_splits(self.routes.splits_of(owner), read.to_vec()).into();
        Reading { consistency: self.consistency as u8, operation, least, run, within_ms }
    }

    fn user(&self) -> u64 {
        user_of(self.core, self.ticket)
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Asks the replica of partition `owner` on `server`, once.
    pub async fn ask_at(&self, server: &str, owner: u16, reading: Reading) -> Result<Answer, Failure> {
        let answer = match owner {
            ROOT_GROUP => partition_service::read(self.core, self.user(), reading).await,
            _ => calls::call(self.core, server, Request::Read(owner, self.user(), reading), self.left()).await,
        };
        Answer::of(server, &answer?)
    }

    /// Asks partition `owner` until it answers.
    pub async fn ask(&self, owner: u16, read: &Read) -> Result<Answer, Failure> {
        self.ask_encoded(owner, &read.encode()).await
    }

    async fn ask_encoded(&self, owner: u16, read: &[u8]) -> Result<Answer, Failure> {
        let me = &self.core.config.name;
        let Some(link) = self.links.to(owner) else {
            return self.ask_at(me, owner, self.reading(owner, read, 0, None)).await;
        };
        if self.consistency == Consistency::Local && !self.catch_up(link).await {
            return self.linearizable().ask_and_show(link, read, 0).await;
        }
        // Before its last seal, a replica would also answer for the keys that have moved.
        let least = link.read_floor.load(Ordering::Acquire).max(self.routes.valid_from(owner));
        let least = if planted::is(Defect::LocalReadGoesBack) { 0 } else { least };
        if self.consistency == Consistency::Local && is_here(self.core, owner) {
            match self.ask_at(me, owner, self.reading(owner, read, least, None)).await {
                Ok(answer) => {
                    return answer.revision().map(|revision| link.advance_read_floor(revision)).map(|()| answer);
                }
                Err(failure) if failure.code == Code::Moved => return Err(failure),
                Err(failure) => tracing::debug!("A local read of partition {owner} goes to its leader: {failure}"),
            }
        }
        self.ask_and_show(link, read, least).await
    }

    fn linearizable(&self) -> ReadContext<'_> {
        ReadContext { consistency: Consistency::Linearizable, ..*self }
    }

    /// Passes the barrier that [`catch_up`] has asked for, if any. False if that fails or takes long: it may be
    /// waiting for a transaction or a split that does not concern the caller's keys.
    async fn catch_up(&self, link: &Link) -> bool {
        let Some(due) = due_catch_up(self.links, link) else { return true };
        // Otherwise every local read would wait in vain for as long as one transaction is stuck.
        if link.catch_up_failed.lock().is_some_and(|at| at.elapsed() < self.core.call_timeout()) {
            return false;
        }
        let patience = self.core.partition_poll_interval().min(self.left() / 2);
        let read = revision_read(false, &[]);
        let passed = matches!(timeout(patience, self.linearizable().ask_and_show(link, &read, 0)).await, Ok(Ok(_)));
        if passed {
            link.caught_up.fetch_max(due, Ordering::AcqRel);
        }
        *link.catch_up_failed.lock() = (!passed).then(Instant::now);
        passed
    }

    /// Waits until the caller may see what was `found`.
    async fn show(&self, found: Found) -> Bytes {
        if let Some(link) = self.links.to(found.partition) {
            watching::advance_read_floor(self.core, link, found.revision).await;
        }
        found.body
    }

    async fn ask_and_show(&self, link: &Link, read: &[u8], least: u64) -> Result<Answer, Failure> {
        let answer = self.ask_leader(link, read, least).await?;
        watching::advance_read_floor(self.core, link, answer.revision()?).await;
        Ok(answer)
    }

    async fn ask_leader(&self, link: &Link, read: &[u8], least: u64) -> Result<Answer, Failure> {
        let mut refusals = 0;
        loop {
            // Reads that wait for a dead partition must leave room for those of the others.
            let is_crowded = self.core.requests.len() > READS_MAX / 4;
            if is_crowded && link.leader.borrow().is_none() && is_down(self.core, self.links, link.number) {
                return Err(calls::no_leader(link));
            }
            // Just before the request's own deadline, whose failure would not name the partition.
            let leader = timeout_at(self.deadline - calls::RETRY, calls::leader(link)).await;
            let leader =
                leader.map_err(|_| self.core.check_layout().err().unwrap_or_else(|| calls::no_leader(link)))?;
            let request = Request::Read(link.number, self.user(), self.reading(link.number, read, least, None));
            match calls::call_leader(self.core, link, &leader, request, self.left()).await {
                Err(failure) if calls::is_retryable(&failure) => sleep(calls::RETRY).await,
                Err(Failure { code: Code::Busy, .. }) if self.left() > calls::RETRY * 5 => {
                    refusals += 1;
                    sleep(LOCKED_PAUSE.after(refusals).min(self.left() / 2)).await;
                }
                answer => return Answer::of(&leader, &answer?),
            }
        }
    }
}

impl Answer {
    fn of(server: &str, encoded: &[u8]) -> Result<Answer, Failure> {
        decode(encoded).map(|(run, body)| Answer { server: server.to_owned(), run, body })
    }

    fn revision(&self) -> Result<u64, Failure> {
        Reader::new(self.body.clone()).u64()
    }
}
