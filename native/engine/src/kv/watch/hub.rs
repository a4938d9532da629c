//! The registered watches, and which of them missed events.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::base::error::{Code, Failure};
use crate::base::limits::WATCHES_MAX;
use crate::base::planted::{self, Defect};
use crate::kv::op::Event;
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

    /// Whether the watch is limited elsewhere, as those of clients are, and so does not count towards the node's limit.
    #[doc(hidden)]
    fn has_own_quota(&self) -> bool {
        false
    }
}

/// One registered watch.
pub(crate) struct Watch {
    pub sink: Arc<dyn WatchSink>,
    /// The first revision that it delivers.
    pub from: u64,
    pub exact: bool,
    /// The key, or the prefix.
    pub key: Vec<u8>,
}

impl Watch {
    pub fn wants(&self, change: &Change) -> bool {
        let key = change.user_key();
        let matches = if self.exact { key == self.key } else { key.starts_with(&self.key) };
        matches && change.revision >= self.from
    }

    /// Tells the watch that it has every change up to `revision`, if it wants to know. False when its sink refuses.
    pub fn complete(&self, revision: u64) -> bool {
        !self.sink.wants_progress() || self.sink.event(Event::Progress { revision }.encode())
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
        }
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
            if !watch.sink.event(change.event()) {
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
            !watch.sink.event(Event::Compacted { oldest: next }.encode())
        });
    }

    /// Sends watch `id` a progress event. False when there is no such watch, it missed something, or its sink
    /// refuses.
    pub fn progress(&self, id: u64) -> bool {
        let event = Event::Progress { revision: self.history.current() };
        match self.watches.get(&id) {
            Some(watch) if !self.owing.contains(&id) => watch.sink.event(event.encode()),
            _ => false,
        }
    }

    /// The state was replaced as of `revision`: all watches have lost everything up to it.
    pub fn reset(&mut self, revision: u64) {
        self.history.reset(revision);
        self.owing.extend(self.watches.iter().filter(|(_, watch)| watch.from <= revision).map(|(id, _)| *id));
        self.settle();
    }
}
