//! Watches whose changes the host takes in batches of whole transactions, each with the cursor after it.
//!
//! They want no progress events, so they hold up neither splits nor reads. One whose host is slow stops reading, and
//! later resumes from its own cursor: only the end of the history makes it miss a change.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::{Code, Failure};
use quorate_store::kv::op::{Event, check_key, check_prefix};
use quorate_store::kv::{Watch, WatchSink};

use super::Events;
use crate::partitions::ROOT_GROUP;
use crate::partitions::cursor::{Cursor, Positions, entered};
use crate::records;
use crate::routed_watches::{Standing, WatchSource};

/// The event that says that there is a batch to take, see [`crate::session::Op::WatchFrom`].
const READY: [u8; 9] = [6, 0, 0, 0, 0, 0, 0, 0, 0];

/// Flags of a batch, see [`crate::session::Op::TakeChanges`].
const LOST: u8 = 1;
const MORE: u8 = 2;
const HAS_REVISION: u8 = 4;

/// One partition's changes that the host has yet to take, with their revisions.
#[derive(Default)]
struct Queue {
    changes: VecDeque<(u64, Bytes)>,
    bytes: usize,
    /// It ignores this revision and all later ones.
    stop: Option<u64>,
    /// The changes before `stop` are gone.
    lost: bool,
}

impl Queue {
    fn last(&self) -> Option<u64> {
        self.changes.back().map(|(revision, _)| *revision)
    }

    fn push(&mut self, encoded: Bytes, (changes_max, bytes_max): (usize, usize)) {
        match Event::decode(encoded.clone()) {
            _ if self.stop.is_some() => {}
            Ok(Event::Put { revision, .. } | Event::Delete { revision, .. }) => {
                let is_full = self.changes.len() >= changes_max || self.bytes >= bytes_max;
                if is_full && self.last().is_some_and(|last| last < revision) {
                    self.stop = Some(revision);
                } else {
                    self.bytes += encoded.len();
                    self.changes.push_back((revision, encoded));
                }
            }
            Ok(Event::Compacted { oldest }) => {
                // A gateway may drop events, even in the middle of a transaction, that the history still has.
                let last = self.last();
                self.changes.retain(|(revision, _)| Some(*revision) != last);
                self.lost = self.changes.is_empty();
                self.stop = if self.lost { Some(oldest) } else { last };
            }
            Ok(Event::Progress { .. }) => {}
            Err(failure) => tracing::error!("The store produced a malformed event: {failure}"),
        }
    }

    fn take(&mut self, upto: u64, out: &mut Vec<u8>) {
        let count = self.changes.partition_point(|(revision, _)| *revision <= upto);
        for (_, event) in self.changes.drain(..count) {
            self.bytes -= event.len();
            put_bytes(out, &event);
        }
    }
}

/// Receives the events of one watch. Each partition has its own limit, so that a busy one starves no other.
struct Inbox {
    events: Arc<Events>,
    id: u64,
    limit: (usize, usize),
    queues: Mutex<BTreeMap<u16, Queue>>,
    /// The host has been told to take a batch.
    announced: AtomicBool,
}

impl WatchSink for Inbox {
    fn event(&self, event: Vec<u8>) -> bool {
        self.partition_event(ROOT_GROUP, event)
    }

    fn partition_event(&self, partition: u16, event: Vec<u8>) -> bool {
        self.queues.lock().entry(partition).or_default().push(event.into(), self.limit);
        // This exceeds the limit of the events queue by one record for each watch.
        if !self.announced.swap(true, Ordering::AcqRel) {
            let mut record = Vec::new();
            records::watch(&mut record, self.id, &READY);
            self.events.queue.push(record);
        }
        true
    }
}

/// One such watch.
pub struct Resumable {
    source: Arc<dyn WatchSource>,
    exact: bool,
    key: Bytes,
    inbox: Arc<Inbox>,
    /// After the last batch.
    cursor: Cursor,
    /// By partition, the revisions at which it counts as caught up.
    target: Vec<u64>,
    /// Its id in `source`; `None` after a queue has stopped, until the next batch is asked for.
    reading: Option<u64>,
}

impl Resumable {
    /// Starts the watch `id` for the `body` of [`crate::session::Op::WatchFrom`]. `None` if it would start at a
    /// position that this process does not know of.
    pub fn start(
        source: Arc<dyn WatchSource>,
        events: Arc<Events>,
        id: u64,
        body: Bytes,
    ) -> Result<Option<Resumable>, Failure> {
        let mut reader = Reader::new(body);
        let changes_max = reader.u32()? as usize;
        let bytes_max = reader.u32()? as usize;
        let exact = reader.u8()? == 1;
        let key = reader.bytes()?;
        (if exact { check_key(&key) } else { check_prefix(&key) })?;
        let Standing { cluster, routes, newest, .. } = match source.standing(None) {
            Err(Failure { code: Code::Unavailable, .. }) => return Ok(None),
            standing => standing?,
        };
        let now = Cursor::new(&cluster, &routes, &newest, exact, &key);
        let limit = (changes_max, bytes_max / now.positions().len().max(1));
        let cursor = match reader.u8()? {
            0 => Some(now),
            1 => Some(now.after_revision(&routes, reader.u64()?)?),
            _ => now.decode(&routes, &reader.bytes()?)?,
        };
        reader.end()?;
        let is_known = |(number, at): (&u16, &u64)| newest.get(usize::from(*number)).is_some_and(|newest| at <= newest);
        let Some(cursor) = cursor.filter(|cursor| cursor.positions().iter().all(is_known)) else { return Ok(None) };
        let inbox = Arc::new(Inbox { events, id, limit, queues: Mutex::default(), announced: AtomicBool::new(false) });
        let mut watch = Resumable { source, exact, key, inbox, cursor, target: newest, reading: None };
        watch.resume()?;
        Ok(Some(watch))
    }

    fn resume(&mut self) -> Result<(), Failure> {
        self.inbox.queues.lock().clear();
        let mut watch = Watch::new(self.cursor.floor() + 1, self.exact, &self.key, self.inbox.clone());
        watch.positions.clone_from(self.cursor.positions());
        self.reading = Some(self.source.add(watch)?);
        Ok(())
    }

    fn pause(&mut self) {
        if let Some(id) = self.reading.take() {
            self.source.remove(id);
        }
    }

    /// Answers [`crate::session::Op::TakeChanges`]. After a failure the watch is where it was.
    pub fn take(&mut self, mode: u8) -> Result<Vec<u8>, Failure> {
        if self.reading.is_none() && self.cursor.belongs_to(&self.source.standing(None)?.cluster) {
            self.resume()?;
        }
        let inbox = self.inbox.clone();
        inbox.announced.store(false, Ordering::Release);
        // These transactions are complete once `standing` returns, since it waits for a delivery that has begun.
        let begun: Positions = inbox.queues.lock().iter().filter_map(|(n, queue)| Some((*n, queue.last()?))).collect();
        let standing = self.source.standing(self.reading)?;
        if mode == 2 {
            self.target.clone_from(&standing.newest);
        }
        let mut queues = inbox.queues.lock();
        let mut cursor = self.cursor.clone();
        let reached = reached(&standing, &begun, &queues);
        let reached = |partition: u16| reached.get(&partition).copied().unwrap_or(0);
        cursor.advance(&standing.routes, reached);
        let entered = entered(&standing.routes, cursor.positions());
        let is_foreign = !cursor.belongs_to(&standing.cluster);
        let is_lost = is_foreign || queues.iter().any(|(number, queue)| queue.lost && entered.contains(number));
        let is_behind = |(number, at): (&u16, &u64)| {
            queues.get(number).is_none_or(|queue| queue.stop.is_none())
                && self.target.get(usize::from(*number)).is_some_and(|target| at < target)
        };
        if mode != 0 && !is_lost && cursor.positions().iter().any(is_behind) {
            return Ok(Vec::new());
        }
        let revision = cursor.revision(&standing.seals).filter(|_| !is_foreign);
        let more = is_lost || queues.values().any(|queue| queue.stop.is_some());
        if is_lost {
            // The oldest changes that are left may be gone, too, before the host has read the keys again.
            cursor = Cursor::new(&standing.cluster, &standing.routes, &standing.newest, self.exact, &self.key);
        }
        let flags = [(is_lost, LOST), (more, MORE), (revision.is_some(), HAS_REVISION)];
        let mut batch = vec![flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum::<u8>()];
        batch.put_u64_le(revision.unwrap_or(0));
        put_bytes(&mut batch, &cursor.encode()?);
        // Parents have lower numbers than their children, so each key's changes stay in order.
        for (number, queue) in queues.iter_mut().filter(|(number, _)| !is_lost && entered.contains(*number)) {
            queue.take(reached(*number), &mut batch);
        }
        drop(queues);
        self.cursor = cursor;
        if more {
            self.pause();
        }
        Ok(batch)
    }
}

impl Drop for Resumable {
    fn drop(&mut self) {
        self.pause();
    }
}

/// The revisions up to which `queues` have received everything.
fn reached(standing: &Standing, begun: &Positions, queues: &BTreeMap<u16, Queue>) -> Positions {
    let mut reached = standing.positions.clone();
    reached.iter_mut().for_each(|(number, at)| *at = begun.get(number).map_or(*at, |begun| (*at).max(*begun)));
    // The watch may have left a parent.
    for split in standing.routes.splits().iter().rev() {
        if reached.contains_key(&split.child) {
            let parent = reached.entry(split.parent).or_default();
            *parent = split.sealed.max(*parent);
        }
    }
    for (number, at) in &mut reached {
        if let Some(stop) = queues.get(number).and_then(|queue| queue.stop) {
            *at = stop.saturating_sub(1).min(*at);
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A queue for two changes, after deletions at `revisions`.
    fn filled(revisions: &[u64]) -> Queue {
        let mut queue = Queue::default();
        for revision in revisions {
            queue.push(Event::delete_bytes(*revision, b"k").into(), (2, 1_000));
        }
        queue
    }

    fn state(queue: &Queue) -> (Vec<u64>, Option<u64>, bool) {
        (queue.changes.iter().map(|(revision, _)| *revision).collect(), queue.stop, queue.lost)
    }

    #[test]
    fn a_full_queue_stops_between_transactions() {
        assert_eq!(state(&filled(&[4, 5, 5, 5, 7, 8])), (vec![4, 5, 5, 5], Some(7), false));
    }

    #[test]
    fn a_transaction_that_dropped_events_may_have_cut_is_read_again() {
        let after_gap = |revisions: &[u64]| {
            let mut queue = filled(revisions);
            queue.push(Event::Compacted { oldest: 9 }.encode().into(), (2, 1_000));
            state(&queue)
        };
        assert_eq!(after_gap(&[4, 5]), (vec![4], Some(5), false));
        assert_eq!(after_gap(&[5]), (vec![], Some(9), true));
    }
}
