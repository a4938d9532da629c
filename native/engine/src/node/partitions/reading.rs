//! Reads of a partitioned store.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::{calls, scan, watching};
use crate::base::codec::Reader;
use crate::base::command::CLIENT_INCARNATIONS;
use crate::base::error::{Code, Failure};
use crate::base::machine::Outcome;
use crate::base::planted::{self, Defect};
use crate::kv::op::{CountAnswer, Read, ScanAnswer};
use crate::node::core::Core;
use crate::node::state::links::{Link, Links};
use crate::node::state::messages::decode;
use crate::node::state::read_queue::Then;
use crate::node::tasks::partition_service::{self, Reading, Request};
use crate::node::tasks::reads;
use crate::partitions::map::user;
use crate::partitions::{EVERYWHERE, end_of};
use crate::session::Consistency;

/// One request of a caller.
pub struct Asking<'a> {
    pub core: &'a Arc<Core>,
    pub links: &'a Links,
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
    /// An operation of [`crate::kv::op`].
    Read(Bytes),
    /// The revision of the partition with this key. Without a key: that of the root group, after all partitions were
    /// asked.
    Revision(Bytes),
}

/// Answers the open request `ticket` from the node's own state, or from the partitions. `handle` is the core's runtime.
pub fn begin(core: &Arc<Core>, handle: &Handle, ticket: u64, consistency: Consistency, question: Question) {
    match question {
        _ if core.links().is_some() => drop(handle.spawn(serve(core.clone(), ticket, consistency, question).boxed())),
        Question::Read(operation) => reads::submit(core, ticket, consistency, Then::Read(operation)),
        Question::Revision(_) => reads::submit(core, ticket, consistency, Then::Index),
    }
}

/// Answers a local get on the calling thread if this server's replica can; `None` leaves it to [`begin`].
pub fn try_local(core: &Core, operation: &[u8]) -> Option<Vec<u8>> {
    let Some(links) = core.links() else { return reads::try_local(core, operation) };
    let Ok(Read::Get { key }) = Read::decode(operation) else { return None };
    let Some(link) = links.to(links.routes().owner(&key)) else { return reads::try_local(core, operation) };
    if core.is_closing() || !is_here(core, link.number) {
        return None;
    }
    let replica = partition_service::replica(core, link.number).ok()?;
    // The leader may have acknowledged a write of this server that the replica has yet to apply.
    if replica.applier.progress.borrow().index < link.shown.load(Ordering::Acquire) {
        return None;
    }
    let answer = reads::try_local(&replica, operation)?;
    link.show(u64::from_le_bytes(*answer.first_chunk()?));
    Some(answer)
}

fn is_here(core: &Core, owner: u16) -> bool {
    let (map, me) = (core.map(), &core.config.name);
    map.is_some_and(|map| map.partition(owner).is_some_and(|one| one.is_on(me) && !one.joining.contains(me)))
}

async fn serve(core: Arc<Core>, ticket: u64, consistency: Consistency, question: Question) {
    let (Some(links), Some(deadline)) = (core.links(), core.requests.deadline(ticket)) else { return };
    let asking = Asking { core: &core, links, ticket, consistency, deadline };
    let answer = async {
        core.check_layout()?;
        match question {
            Question::Read(operation) => asking.read(Read::decode(&operation)?).await,
            Question::Revision(key) => asking.revision(&key).await,
        }
    };
    if let Ok(outcome) = tokio::time::timeout_at(deadline, answer).await {
        core.answer(ticket, outcome);
    }
}

impl Asking<'_> {
    async fn read(&self, read: Read) -> Outcome {
        match &read {
            Read::Get { key } => Ok(self.ask(self.links.routes().owner(key), &read).await?.body),
            Read::Total { prefix } => Ok(self.ask(self.links.routes().of_prefix(prefix)?, &read).await?.body),
            Read::Count { prefix } => self.count(prefix, &read).await,
            Read::Scan { prefix, after, limit, keys_only } => {
                let page = |after| Read::Scan { prefix: prefix.clone(), after, limit: *limit, keys_only: *keys_only };
                self.scan(prefix, after, page).await
            }
            Read::Declared { prefix, after, limit } => {
                let page = |after| Read::Declared { prefix: prefix.clone(), after, limit: *limit };
                self.scan(prefix, after, page).await.map_err(|failure| self.unsupported(failure))
            }
            Read::Expiry { key } => {
                let answer = self.ask(self.links.routes().owner(key), &read).await;
                Ok(answer.map_err(|failure| self.unsupported(failure))?.body)
            }
            Read::Session { key, node, incarnation } => {
                let owner = self.links.routes().owner(key);
                let node = if owner == EVERYWHERE || *incarnation >= CLIENT_INCARNATIONS { *node } else { user(*node) };
                let read = Read::Session { key: key.clone(), node, incarnation: *incarnation };
                Ok(self.ask(owner, &read).await.map_err(|failure| self.unsupported(failure))?.body)
            }
            Read::Walk { from, to, descending } => scan::begin(self, from, to, *descending).await,
            Read::Next { walk } => scan::next(self, *walk).await,
            Read::End { walk } => scan::end(self, *walk).await,
        }
    }

    /// Explains the `failure` of a read that a partition's leader on 0.3.0 rejects as malformed.
    fn unsupported(&self, failure: Failure) -> Failure {
        let missing = self.core.require(2, "This read of a partition").err();
        missing.filter(|_| failure.code == Code::Invalid).unwrap_or(failure)
    }

    async fn revision(&self, key: &[u8]) -> Outcome {
        let owners: Vec<u16> = match key {
            [] => (EVERYWHERE..=self.links.all().len() as u16).collect(),
            key => vec![self.links.routes().owner(key)],
        };
        for link in owners.iter().filter_map(|owner| self.links.to(*owner)) {
            watching::in_step(link).await;
        }
        // The store knows the number of all its keys without reading any.
        let read = Read::Count { prefix: Bytes::new() };
        let answers = try_join_all(owners.into_iter().map(|owner| self.ask(owner, &read))).await?;
        Reader::new(answers[0].body.clone()).take(8)
    }

    async fn count(&self, prefix: &[u8], read: &Read) -> Outcome {
        let owners = self.links.routes().owners(prefix);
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
        let routes = self.links.routes();
        let mut pieces = routes.between(first, end_of(prefix).as_deref()).iter();
        let (mut after, mut page) = (after.clone(), ScanAnswer { revision: 0, more: false, entries: Vec::new() });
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
    pub fn reading(&self, read: &Read, least: u64, run: Option<u64>) -> Reading {
        let within_ms = self.left().as_millis().try_into().unwrap_or(u32::MAX);
        Reading { consistency: self.consistency as u8, operation: read.encode().into(), least, run, within_ms }
    }

    fn left(&self) -> std::time::Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Asks the replica of partition `owner` on `server`, once.
    pub async fn ask_at(&self, server: &str, owner: u16, reading: Reading) -> Result<Answer, Failure> {
        let answer = match owner {
            EVERYWHERE => partition_service::read(self.core, reading).await,
            _ => calls::call(self.core, server, Request::Read(owner, reading), self.left()).await,
        };
        Answer::of(server, &answer?)
    }

    /// Asks partition `owner` until it answers.
    pub async fn ask(&self, owner: u16, read: &Read) -> Result<Answer, Failure> {
        let me = &self.core.config.name;
        let Some(link) = self.links.to(owner) else { return self.ask_at(me, owner, self.reading(read, 0, None)).await };
        let least = if planted::is(Defect::LocalReadGoesBack) { 0 } else { link.shown.load(Ordering::Acquire) };
        if self.consistency == Consistency::Local && is_here(self.core, owner) {
            match self.ask_at(me, owner, self.reading(read, least, None)).await {
                Ok(answer) => return answer.revision().map(|revision| link.show(revision)).map(|()| answer),
                Err(failure) => tracing::debug!("A local read of partition {owner} goes to its leader: {failure}"),
            }
        }
        let answer = self.ask_leader(link, read, least).await?;
        watching::show(link, answer.revision()?).await;
        Ok(answer)
    }

    async fn ask_leader(&self, link: &Link, read: &Read, least: u64) -> Result<Answer, Failure> {
        loop {
            // Just before the request's own deadline, whose failure would not name the partition.
            let leader = tokio::time::timeout_at(self.deadline - calls::RETRY, calls::leader(link)).await;
            let leader =
                leader.map_err(|_| self.core.check_layout().err().unwrap_or_else(|| calls::no_leader(link)))?;
            let request = Request::Read(link.number, self.reading(read, least, None));
            match calls::call_leader(self.core, link, &leader, request, self.left()).await {
                Err(failure) if calls::is_retryable(&failure) => sleep(calls::RETRY).await,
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
