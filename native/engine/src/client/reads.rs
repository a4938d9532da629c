//! The reads that a client has yet to send, or may have to send again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::base::limits::CLIENT_READS_MAX;
use crate::kv::op::Read;
use crate::node::state::requests::Requests;
use crate::protocol::Query;

/// The pause after a gateway had no room for an answer.
const RETRY: Duration = Duration::from_millis(10);
/// The gateway's deadline is this much earlier, because its error is more specific than the client's.
const MARGIN: Duration = Duration::from_millis(20);

/// Queries by their tickets.
#[derive(Default)]
pub struct Reads {
    unsent: BTreeMap<u64, Query>,
    sent: BTreeMap<u64, Query>,
    /// Of those, the ones that were sent before watches moved. Their answers may be ahead of these watches.
    outdated: BTreeSet<u64>,
    /// Queries that wait for watches to move.
    held: BTreeMap<u64, Query>,
    /// How many may be in flight. Halved when the gateway has no room, so that large answers are not read in vain.
    window: usize,
    /// Nothing is sent before this time.
    pub paused_until: Option<Instant>,
}

impl Reads {
    pub fn push(&mut self, query: Query) {
        self.unsent.insert(query.id, query);
    }

    /// Starts over on a new connection.
    pub fn restart(&mut self) {
        self.unsent.append(&mut self.sent);
        self.outdated.clear();
        (self.window, self.paused_until) = (CLIENT_READS_MAX, None);
    }

    /// The queries to send now.
    pub fn take(&mut self, requests: &Requests) -> Vec<Query> {
        let (now, mut taken) = (Instant::now(), Vec::new());
        self.paused_until.take_if(|until| *until <= now);
        while self.paused_until.is_none()
            && self.sent.len() < self.window
            && let Some((id, mut query)) = self.unsent.pop_first()
        {
            let Some(left) = requests.deadline(id).map(|deadline| deadline - now) else { continue };
            query.timeout_ms = (left - MARGIN.min(left / 10)).as_millis().try_into().unwrap_or(u32::MAX);
            self.sent.insert(id, query.clone());
            taken.push(query);
        }
        taken
    }

    /// Watches have moved to a new partition.
    pub fn watches_moved(&mut self) {
        // A cursor cannot repeat a page.
        let repeatable = |query: &&Query| query.barrier || !matches!(Read::decode(&query.body), Ok(Read::Next { .. }));
        self.outdated.extend(self.sent.values().filter(repeatable).map(|query| query.id));
        self.unsent.append(&mut self.held);
    }

    /// Returns whether the caller may have the answer. Otherwise the query is sent again, after the watches.
    pub fn answered(&mut self, id: u64, overtakes: impl FnOnce(&Query) -> bool) -> bool {
        self.window = (self.window + 1).min(CLIENT_READS_MAX);
        match (self.sent.remove(&id), self.outdated.remove(&id)) {
            (Some(query), _) if overtakes(&query) => self.held.insert(id, query),
            (Some(query), true) => self.unsent.insert(id, query),
            _ => return true,
        };
        false
    }

    /// The gateway wants this query again later.
    pub fn retry(&mut self, id: u64) {
        self.outdated.remove(&id);
        self.unsent.extend(self.sent.remove_entry(&id));
        (self.window, self.paused_until) = (self.window.div_ceil(2), Some(Instant::now() + RETRY));
    }

    /// The caller has timed out. A query that was sent occupies the window until the gateway answers.
    pub fn expired(&mut self, id: u64) {
        self.unsent.remove(&id);
        self.held.remove(&id);
    }
}
