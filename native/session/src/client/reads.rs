//! The reads that a client has yet to send, or may have to send again.
//!
//! Reads of the same partitions form a lane. No lane can fill the window, so a dead partition delays only its own.
//!
//! Queries of an application's state machine linger until they are as many as those in flight, or for [`GATHER`] at
//! most. Otherwise they trickle in, and the servers spend most of their time on barriers for a few each.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use quorate_base::limits::{CLIENT_READS_MAX, PARTITIONS_MAX};
use quorate_store::kv::op::{Barrier, Read};
use tokio::time::Instant;

use crate::pace::GATHER;
use crate::partitions::Routes;
use crate::protocol::Query;
use crate::requests::Requests;
use crate::router::reads::partitions_of;

/// The most queries in flight. The rest of the gateway's limit is for probes.
const SENT_MAX: usize = CLIENT_READS_MAX - PARTITIONS_MAX;
/// The largest window. The room beyond it is for the first query of each lane.
const WINDOW_MAX: usize = SENT_MAX - 2 * PARTITIONS_MAX;
/// The pause after a gateway had no room for an answer.
const RETRY: Duration = Duration::from_millis(10);
/// The gateway's deadline is this much earlier, because its error is more specific than the client's.
const MARGIN: Duration = Duration::from_millis(20);

/// The partitions that `query` may wait for, as a bit set.
fn lane_of(routes: &Routes, query: &Query) -> u128 {
    match query.barrier {
        _ if routes.partitions() == 0 => 1,
        true => match &Barrier::decode(&query.body).key[..] {
            [] => (2 << routes.partitions()) - 1,
            key => 1 << routes.owner(key),
        },
        false => Read::decode(&query.body).map_or(0, |read| partitions_of(routes, &read)),
    }
}

struct Entry {
    query: Query,
    lane: u128,
    sent_at: Instant,
}

#[derive(Default)]
struct Lane {
    unsent: BTreeMap<u64, Query>,
    sent: usize,
}

/// Queries by their tickets.
#[derive(Default)]
pub struct Reads {
    lanes: BTreeMap<u128, Lane>,
    sent: BTreeMap<u64, Entry>,
    /// Of those, the ones that were sent before watches moved. Their answers may be ahead of these watches.
    outdated: BTreeSet<u64>,
    /// Queries that wait for watches to move.
    held: BTreeMap<u64, Entry>,
    /// How many may be in flight. Halved when the gateway has no room, so that large answers are not read in vain.
    window: usize,
    /// Nothing is sent before this time.
    paused_until: Option<Instant>,
    /// How many of the unsent ones may linger.
    lingering: usize,
    /// When they stop doing so.
    linger_until: Option<Instant>,
}

impl Reads {
    /// Queues `query`, which `lingers` or not. Returns whether the connection has to look at it.
    pub fn push(&mut self, routes: &Routes, query: Query, lingers: bool) -> bool {
        self.lanes.entry(lane_of(routes, &query)).or_default().unsent.insert(query.id, query);
        self.lingering += usize::from(lingers);
        if lingers && self.lingering == 1 {
            self.linger_until = Some(Instant::now() + GATHER);
        }
        // The first one sets the timer.
        self.lingering == 1 || !self.wait_for_more()
    }

    fn wait_for_more(&self) -> bool {
        (1..self.sent.len()).contains(&self.lingering)
            && self.lanes.values().map(|lane| lane.unsent.len()).sum::<usize>() <= self.lingering
    }

    /// When to call [`Reads::take`] again, even if nothing else happens.
    pub fn due_at(&self) -> Option<Instant> {
        self.paused_until.or(self.linger_until.filter(|_| self.lingering > 0))
    }

    fn requeue(&mut self, entry: Entry) {
        self.lanes.entry(entry.lane).or_default().unsent.insert(entry.query.id, entry.query);
    }

    fn take_sent(&mut self, id: u64) -> Option<Entry> {
        let entry = self.sent.remove(&id)?;
        self.lanes.entry(entry.lane).and_modify(|lane| lane.sent -= 1);
        Some(entry)
    }

    /// Starts over on a new connection.
    pub fn restart(&mut self) {
        mem::take(&mut self.sent).into_values().for_each(|entry| self.requeue(entry));
        self.lanes.values_mut().for_each(|lane| lane.sent = 0);
        self.outdated.clear();
        (self.window, self.paused_until) = (WINDOW_MAX, None);
    }

    /// The queries to send now.
    pub fn take(&mut self, routes: &Routes, requests: &Requests) -> Vec<Query> {
        let now = Instant::now();
        let mut taken = Vec::new();
        self.paused_until.take_if(|until| *until <= now);
        if self.linger_until.is_some_and(|until| now < until) && self.wait_for_more() {
            return taken;
        }
        self.lingering = 0;
        // A lane leaves as much of the window free as it uses.
        let has_room = |all: usize, own: usize| match own {
            _ if routes.partitions() == 0 => all < self.window,
            0 => all < SENT_MAX,
            _ => all + own < self.window,
        };
        for (partitions, lane) in &mut self.lanes {
            while self.paused_until.is_none()
                && has_room(self.sent.len(), lane.sent)
                && let Some((id, mut query)) = lane.unsent.pop_first()
            {
                let Some(left) = requests.deadline(id).map(|deadline| deadline - now) else { continue };
                query.timeout_ms = (left - MARGIN.min(left / 10)).as_millis().try_into().unwrap_or(u32::MAX);
                self.sent.insert(id, Entry { query: query.clone(), lane: *partitions, sent_at: now });
                lane.sent += 1;
                taken.push(query);
            }
        }
        self.lanes.retain(|_, lane| lane.sent > 0 || !lane.unsent.is_empty());
        taken
    }

    /// The partitions of the queries that have been in flight for at least `time`.
    pub fn waiting_for(&self, routes: &Routes, time: Duration) -> u128 {
        let waiting = self.sent.values().filter(|entry| entry.sent_at.elapsed() >= time);
        waiting.fold(0, |set, entry| set | lane_of(routes, &entry.query))
    }

    /// The partitions that may have caused the query `id` to fail.
    pub fn suspects(&self, routes: &Routes, id: u64) -> u128 {
        match self.sent.get(&id).map(|entry| lane_of(routes, &entry.query)) {
            // A cursor may be anywhere.
            Some(0) => (2 << routes.partitions()) - 1,
            lane => lane.unwrap_or(0),
        }
    }

    /// Watches have moved to a new partition.
    pub fn watches_moved(&mut self) {
        // A cursor cannot repeat a page.
        let repeatable = |query: &&Query| query.barrier || !matches!(Read::decode(&query.body), Ok(Read::Next { .. }));
        self.outdated.extend(self.sent.values().map(|entry| &entry.query).filter(repeatable).map(|query| query.id));
        mem::take(&mut self.held).into_values().for_each(|entry| self.requeue(entry));
    }

    /// Returns whether the caller may have the answer. Otherwise the query is sent again, after the watches.
    pub fn answered(&mut self, id: u64, overtakes: impl FnOnce(&Query) -> bool) -> bool {
        self.window = (self.window + 1).min(WINDOW_MAX);
        match (self.take_sent(id), self.outdated.remove(&id)) {
            (Some(entry), _) if overtakes(&entry.query) => drop(self.held.insert(id, entry)),
            (Some(entry), true) => self.requeue(entry),
            _ => return true,
        }
        false
    }

    /// The gateway wants this query again later.
    pub fn retry(&mut self, id: u64) {
        self.outdated.remove(&id);
        if let Some(entry) = self.take_sent(id) {
            self.requeue(entry);
        }
        (self.window, self.paused_until) = (self.window.div_ceil(2), Some(Instant::now() + RETRY));
    }

    /// The caller has timed out. A query that was sent occupies the window until the gateway answers.
    pub fn expired(&mut self, id: u64) {
        self.lanes.values_mut().for_each(|lane| drop(lane.unsent.remove(&id)));
        self.held.remove(&id);
    }
}
