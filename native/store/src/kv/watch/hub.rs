//! The registered watches, and which of them missed events.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::WATCHES_MAX;
use quorate_base::planted::{self, Defect};
use serde::{Deserialize, Serialize};

use crate::kv::op::{Event, KeyRange, Seal};
use crate::kv::watch::history::{Change, History};
use crate::kv::watch::interest::Interest;

/// Receives the events of a watch. Called under a lock, by the applying thread and by threads that call
/// [`KvReader`](crate::kv::KvReader): it must not block and must not call the reader.
pub trait WatchSink: Send + Sync {
    /// Accepts `event` (see [`crate::kv::op`]), or returns false when it cannot. The watch has then lost the event and
    /// gets a compacted event instead, as soon as the sink accepts it.
    fn event(&self, event: Vec<u8>) -> bool;

    /// Whether the watch also gets a progress event after each `apply` call that changed something for it: then it has all
    /// changes of the transactions in that call. Always the same answer.
    fn wants_progress(&self) -> bool {
        false
    }

    /// Whether put events need their values. If not, they may be empty. Always the same answer.
    fn wants_values(&self) -> bool {
        true
    }

    /// Whether the watch is limited elsewhere, as those of clients are, and so does not count towards the node's limit.
    fn has_own_quota(&self) -> bool {
        false
    }

    /// [`WatchSink::event`] for an event from a partition other than the root group.
    fn partition_event(&self, _partition: u16, event: Vec<u8>) -> bool {
        self.event(event)
    }
}

/// A range of keys that left the store at `revision`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedRange {
    pub revision: u64,
    pub keys: KeyRange,
}

/// One registered watch.
pub struct Watch {
    pub sink: Arc<dyn WatchSink>,
    /// The first revision that it delivers.
    pub from: u64,
    pub exact: bool,
    /// The key, or the prefix.
    pub key: Vec<u8>,
    /// For a watch that resumes at a cursor: the partitions in which it starts, and after which revisions.
    pub positions: BTreeMap<u16, u64>,
    /// The revision at which its keys left the store. It is told no later position, because resuming there would skip
    /// changes in their new partition.
    sealed: u64,
}

impl Watch {
    pub fn new(from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Watch {
        Watch { sink, from, exact, key: key.to_vec(), positions: BTreeMap::new(), sealed: u64::MAX }
    }

    /// Whether all its keys are in `from..to`.
    pub fn lies_within(&self, from: &[u8], to: Option<&[u8]>) -> bool {
        let key = self.key.as_slice();
        from <= key && to.is_none_or(|to| key < to && (self.exact || !to.starts_with(key)))
    }

    /// Finds the seal of its keys, if there is one.
    pub fn observe(&mut self, seals: &[SealedRange]) {
        let seal = seals.iter().find(|seal| self.lies_within(&seal.keys.from, seal.keys.to.as_deref()));
        self.sealed = seal.filter(|_| !planted::is(Defect::PositionPastSeal)).map_or(u64::MAX, |seal| seal.revision);
    }

    /// Continues at `oldest` or later. Returns whether that may skip a change.
    pub fn skip_to(&mut self, oldest: u64) -> bool {
        let skips = self.from < oldest && self.from <= self.sealed;
        self.from = self.from.max(oldest);
        skips
    }

    /// Tells the watch that it has lost changes before `oldest`. False when its sink refuses.
    pub fn compacted(&self, oldest: u64) -> bool {
        self.sink.event(Event::Compacted { oldest: oldest.min(self.sealed.saturating_add(1)) }.encode())
    }

    /// Its prefix, if it relies on all keys with that prefix being in one partition.
    pub fn progress_prefix(&self) -> Option<Vec<u8>> {
        (!self.exact && self.sink.wants_progress()).then(|| self.key.clone())
    }

    pub fn wants(&self, change: &Change) -> bool {
        let key = change.user_key();
        let matches = if self.exact { key == self.key } else { key.starts_with(&self.key) };
        matches && change.revision >= self.from
    }

    /// Delivers `change`. False when its sink refuses.
    pub fn offer(&self, change: &Change) -> bool {
        self.sink.event(if self.sink.wants_values() { change.event() } else { change.event_without_value() })
    }

    /// Tells the watch that it has every change up to `revision`, if it wants to know. False when its sink refuses.
    pub fn complete(&self, revision: u64) -> bool {
        !self.sink.wants_progress() || self.sink.event(Event::Progress { revision: revision.min(self.sealed) }.encode())
    }
}

/// All watches of a store, and the history from which they start.
pub struct Hub {
    pub history: History,
    watches: HashMap<u64, Watch>,
    interest: Interest,
    /// Watches that missed something and have not been told yet.
    owing: BTreeSet<u64>,
    next_id: u64,
    /// Watches that count towards the limit.
    counted: usize,
    seals: Vec<SealedRange>,
}

impl Hub {
    pub fn new(revision: u64, shares: u64) -> Hub {
        Hub {
            history: History::new(revision, shares as usize),
            watches: HashMap::new(),
            interest: Interest::default(),
            owing: BTreeSet::new(),
            next_id: 0,
            counted: 0,
            seals: Vec::new(),
        }
    }

    pub fn seals(&self) -> &[SealedRange] {
        &self.seals
    }

    /// Call it before publishing the revision of a new seal.
    pub fn set_seals(&mut self, seals: &[Seal]) {
        let ranges = seals.iter().flat_map(|seal| seal.span.ranges().iter().map(|keys| (seal.revision, keys.clone())));
        let seals: Vec<_> = ranges.map(|(revision, keys)| SealedRange { revision, keys }).collect();
        if self.seals != seals {
            self.watches.values_mut().for_each(|watch| watch.observe(&seals));
            self.seals = seals;
        }
    }

    /// The revision up to which the watch `id` has been served, and whether it is owed a compacted event.
    pub fn position(&self, id: u64) -> (u64, bool) {
        (self.history.current(), self.owing.contains(&id))
    }

    /// See [`Watch::progress_prefix`].
    pub fn progress_prefixes(&self) -> BTreeSet<Vec<u8>> {
        self.watches.values().filter_map(Watch::progress_prefix).collect()
    }

    /// Fails with `Overloaded` when there are [`WATCHES_MAX`] watches.
    pub fn check_room(&self, sink: &dyn WatchSink) -> Result<(), Failure> {
        if self.counted < WATCHES_MAX || sink.has_own_quota() {
            return Ok(());
        }
        Err(Failure::new(Code::Overloaded, format!("{WATCHES_MAX} watches are registered already.")))
    }

    /// Registers a watch that is up to date, or, with `owes`, one that must get a compacted event first.
    pub fn register(&mut self, watch: Watch, owes: bool) -> Result<u64, Failure> {
        self.check_room(watch.sink.as_ref())?;
        self.counted += usize::from(!watch.sink.has_own_quota());
        self.next_id += 1;
        let id = self.next_id;
        self.interest.add(id, watch.exact, &watch.key);
        self.watches.insert(id, watch);
        if owes {
            self.owing.insert(id);
        }
        Ok(id)
    }

    /// Removes a watch. False when there is no such watch.
    pub fn unregister(&mut self, id: u64) -> bool {
        let Some(watch) = self.watches.remove(&id) else { return false };
        self.counted -= usize::from(!watch.sink.has_own_quota());
        self.interest.remove(id, watch.exact, &watch.key);
        self.owing.remove(&id);
        true
    }

    /// Takes and delivers all `changes`, those of the revisions up to `revision`.
    pub fn publish(&mut self, revision: u64, changes: &mut Vec<Change>) {
        self.settle();
        if !self.watches.is_empty() {
            let mut concerned = BTreeSet::new();
            changes.iter().for_each(|change| self.deliver(change, &mut concerned));
            self.complete(revision, concerned);
        }
        self.history.append(revision, changes);
    }

    /// Delivers `change`, and adds the watches that got it and want progress to `concerned`.
    fn deliver(&mut self, change: &Change, concerned: &mut BTreeSet<u64>) {
        for id in self.interest.of(change.user_key()) {
            let Some(watch) = self.watches.get(&id) else { continue };
            if change.revision < watch.from || self.owing.contains(&id) {
                continue;
            }
            if !watch.offer(change) {
                self.owing.insert(id);
            } else if watch.sink.wants_progress() {
                concerned.insert(id);
                if planted::is(Defect::ProgressWithin) {
                    watch.complete(change.revision);
                }
            }
        }
    }

    fn complete(&mut self, revision: u64, concerned: BTreeSet<u64>) {
        for id in concerned {
            if !self.owing.contains(&id) && self.watches.get(&id).is_some_and(|watch| !watch.complete(revision)) {
                self.owing.insert(id);
            }
        }
    }

    /// Sends compacted events to the watches that missed something, if their sinks accept them; these then continue
    /// with later changes.
    pub fn settle(&mut self) {
        let next = self.history.current() + 1;
        let watches = &mut self.watches;
        self.owing.retain(|id| {
            let Some(watch) = watches.get_mut(id) else { return false };
            watch.from = watch.from.max(next);
            !watch.compacted(next)
        });
    }

    /// Sends watch `id` a progress event. False when there is no such watch, it missed something, or its sink
    /// refuses.
    pub fn progress(&self, id: u64) -> bool {
        let event = |watch: &Watch| Event::Progress { revision: self.history.current().min(watch.sealed) };
        match self.watches.get(&id) {
            Some(watch) if !self.owing.contains(&id) => watch.sink.event(event(watch).encode()),
            _ => false,
        }
    }

    /// The state was replaced as of `revision`: all watches have lost everything up to it.
    pub fn reset(&mut self, revision: u64) {
        self.history.reset(revision);
        self.owing.extend(self.watches.iter_mut().filter_map(|(id, watch)| watch.skip_to(revision + 1).then_some(*id)));
        self.settle();
    }
}
