//! Recent changes, in memory, for watches that start in the past.

use std::collections::VecDeque;

use quorate_base::limits::{WATCH_HISTORY_BYTES, WATCH_HISTORY_CHANGES};
use quorate_base::memory::{HISTORY, Reservation};

use crate::kv::op::Event;
use crate::kv::record::Record;
use crate::kv::record::SharedBytes;

/// One change of one key.
#[derive(Clone, Debug)]
pub struct Change {
    pub revision: u64,
    /// With its space byte.
    pub key: SharedBytes,
    /// The new stored entry; `None` for a delete.
    pub stored: Option<SharedBytes>,
}

impl Change {
    /// The user's key.
    pub fn user_key(&self) -> &[u8] {
        &self.key[1..]
    }

    /// The event for watches.
    pub fn event(&self) -> Vec<u8> {
        self.encode(|value| value)
    }

    /// The same with an empty value.
    pub fn event_without_value(&self) -> Vec<u8> {
        self.encode(|_| &[])
    }

    fn encode(&self, shown: fn(&[u8]) -> &[u8]) -> Vec<u8> {
        // An entry that the overlay just created is always long enough to parse.
        match self.stored.as_deref().and_then(|stored| Record::parse(stored).ok()) {
            Some(record) => Event::put_bytes(self.revision, self.user_key(), record.create, shown(record.value)),
            None => Event::delete_bytes(self.revision, self.user_key()),
        }
    }

    fn bytes(&self) -> usize {
        std::mem::size_of::<Change>() + self.key.len() + self.stored.as_ref().map_or(0, |stored| stored.len())
    }
}

/// All changes of the revisions from `oldest` to `current`, in order, limited in number and bytes.
pub struct History {
    changes: VecDeque<Change>,
    bytes: usize,
    /// Position of the first change kept, counted from the start of this history.
    first: u64,
    oldest: u64,
    current: u64,
    changes_max: usize,
    bytes_max: usize,
    claim: Reservation<HISTORY>,
}

impl History {
    /// An empty history, with one of so many `shares` of the limits; the next change comes after revision `current`.
    pub fn new(current: u64, shares: usize) -> History {
        History::bounded(current, WATCH_HISTORY_CHANGES / shares, WATCH_HISTORY_BYTES / shares)
    }

    pub fn bounded(current: u64, changes_max: usize, bytes_max: usize) -> History {
        let (changes, claim) = Default::default();
        History { changes, bytes: 0, first: 0, oldest: current + 1, current, changes_max, bytes_max, claim }
    }

    /// Changes the limits to one of so many `shares`.
    pub fn set_shares(&mut self, shares: usize) {
        (self.changes_max, self.bytes_max) = (WATCH_HISTORY_CHANGES / shares, WATCH_HISTORY_BYTES / shares);
        self.evict();
        self.changes.shrink_to_fit();
    }

    /// The oldest revision from which on all changes are kept.
    pub fn oldest(&self) -> u64 {
        self.oldest
    }

    /// The revision up to which changes were appended.
    pub fn current(&self) -> u64 {
        self.current
    }

    /// Forgets everything; the next change comes after `current`.
    pub fn reset(&mut self, current: u64) {
        // Invalidates positions handed out before.
        let first = self.first + self.changes.len() as u64 + 1;
        *self = History { first, ..History::bounded(current, self.changes_max, self.bytes_max) };
    }

    /// Takes all `changes`, those of the revisions up to `current`.
    pub fn append(&mut self, current: u64, changes: &mut Vec<Change>) {
        self.current = current;
        self.bytes += changes.iter().map(Change::bytes).sum::<usize>();
        self.changes.extend(changes.drain(..));
        self.evict();
    }

    /// Drops what exceeds the limits or the memory budget. A revision that lost one change is hidden completely:
    /// `oldest` moves past it.
    pub fn evict(&mut self) {
        let bytes_max = self.bytes_max.min(self.claim.allowance_with_borrowing());
        while self.changes.len() > self.changes_max || self.bytes > bytes_max {
            let Some(front) = self.changes.pop_front() else { break };
            self.oldest = front.revision + 1;
            self.bytes -= front.bytes();
            self.first += 1;
        }
        self.claim.hold(self.bytes);
    }

    /// Position of the first change of `revision` or later. `None` when some of these are gone.
    pub fn position(&self, revision: u64) -> Option<u64> {
        if revision < self.oldest {
            return None;
        }
        Some(self.first + self.changes.partition_point(|change| change.revision < revision) as u64)
    }

    /// The changes of `revision` and later, as far as they are kept.
    pub fn since(&self, revision: u64) -> impl Iterator<Item = &Change> {
        self.changes.range(self.changes.partition_point(|change| change.revision < revision)..)
    }

    /// Up to `count` changes from `position` on; `None` when some of these are gone.
    pub fn from(&self, position: u64, count: usize) -> Option<Vec<Change>> {
        let skip = position.checked_sub(self.first)? as usize;
        Some(self.changes.iter().skip(skip).take(count).cloned().collect())
    }
}
