//! Starts and ends watches.

use std::sync::Arc;

use super::history::{Change, History};
use super::hub::{Watch, WatchSink};
use super::interest::Interest;
use super::op::{Event, check_key, check_prefix};
use super::reader::KvReader;
use crate::base::error::Failure;

/// How many past changes are delivered at once; applies wait meanwhile.
const REPLAY_CHANGES: usize = 512;

impl KvReader {
    /// Starts a watch on `key` (`exact`) or on all keys with this prefix, beginning with the changes of revision
    /// `from` (0: the next one). Past changes are delivered before this returns, later ones as they are applied: in
    /// order, each once, until [`KvReader::unwatch`]; a sink that wants progress gets one progress event after the past
    /// changes, and then one after each `apply` call. If `from` is no longer in the history (which is empty after a
    /// start and after the installation of a snapshot), the first event is *compacted*. Returns the watch's id.
    ///
    /// Fails with `Invalid` when `key` is out of bounds, `Overloaded` when there are
    /// [`WATCHES_MAX`](crate::base::limits::WATCHES_MAX) watches; perhaps after events were delivered.
    pub fn watch(&self, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<u64, Failure> {
        if exact {
            check_key(key)?
        } else {
            check_prefix(key)?
        };
        let mut hub = self.shared.hub.lock();
        hub.check_room(sink.as_ref())?;
        let past = from != 0 && from <= hub.history.current();
        let from = if from == 0 { hub.history.current() + 1 } else { from };
        let mut watch = Watch { sink, from, exact, key: key.to_vec() };
        let mut position = hub.history.position(from);
        loop {
            // Changes evicted while the lock was free count as a gap, like a start before the history.
            let chunk = position.and_then(|position| hub.history.from(position, REPLAY_CHANGES));
            let Some(chunk) = chunk else {
                let oldest = hub.history.oldest();
                watch.from = oldest;
                if !watch.sink.event(Event::Compacted { oldest }.encode()) {
                    return hub.register(watch, true);
                }
                position = hub.history.position(oldest);
                continue;
            };
            if chunk.len() < REPLAY_CHANGES {
                let owes = !(replay(&watch, &chunk) && (!past || watch.complete(hub.history.current())));
                return hub.register(watch, owes);
            }
            drop(hub);
            let taken = replay(&watch, &chunk);
            hub = self.shared.hub.lock();
            if !taken {
                return hub.register(watch, true);
            }
            position = position.map(|position| position + chunk.len() as u64);
        }
    }

    /// Starts watches with one pass over the history, and returns their ids. Their sinks must have their own quota and
    /// accept every event.
    pub(crate) fn watch_all(&self, mut watches: Vec<Watch>) -> Result<Vec<u64>, Failure> {
        let mut interest = Interest::default();
        (0..).zip(&watches).for_each(|(number, watch)| interest.add(number, watch.exact, &watch.key));
        let backlog = Backlog::of(&self.shared.hub.lock().history, &watches);
        let starts: Vec<u64> = watches.iter().map(|watch| watch.from).collect();
        // Most of the work is done without the lock, which applying needs.
        backlog.deliver(&mut watches, &interest);
        let mut hub = self.shared.hub.lock();
        Backlog::of(&hub.history, &watches).deliver(&mut watches, &interest);
        let current = hub.history.current();
        let past = starts.into_iter().map(|from| from <= current);
        let register = |(watch, past): (Watch, bool)| {
            let owes = past && !watch.complete(current);
            hub.register(watch, owes)
        };
        watches.into_iter().zip(past).map(register).collect()
    }

    /// Ends a watch; false when the id is unknown. No event arrives after this has returned.
    pub fn unwatch(&self, id: u64) -> bool {
        self.shared.hub.lock().unregister(id)
    }

    /// Offers their compacted event again to all watches that missed something. Call it when a sink has room again;
    /// otherwise the event waits for the next change.
    pub fn settle_watches(&self) {
        self.shared.hub.lock().settle();
    }

    /// Calls `observe` with the revision up to which the watches have their events, and delivers none meanwhile.
    pub(crate) fn between_transactions<T>(&self, observe: impl FnOnce(u64) -> T) -> T {
        let hub = self.shared.hub.lock();
        observe(hub.history.current())
    }

    /// Delivers a progress event to watch `id`. False when there is no such watch, or it is behind.
    pub fn progress(&self, id: u64) -> bool {
        self.shared.hub.lock().progress(id)
    }
}

/// The part of the history that some watches have yet to see.
struct Backlog {
    oldest: u64,
    current: u64,
    changes: Vec<Change>,
}

impl Backlog {
    fn of(history: &History, watches: &[Watch]) -> Backlog {
        let from = watches.iter().map(|watch| watch.from).min().unwrap_or(u64::MAX);
        Backlog {
            oldest: history.oldest(),
            current: history.current(),
            changes: history.since(from).cloned().collect(),
        }
    }

    /// `interest` knows the watches by their positions.
    fn deliver(self, watches: &mut [Watch], interest: &Interest) {
        for watch in watches.iter_mut().filter(|watch| watch.from < self.oldest) {
            watch.from = self.oldest;
            watch.sink.event(Event::Compacted { oldest: self.oldest }.encode());
        }
        for change in &self.changes {
            let concerned = interest.of(change.user_key()).map(|position| &watches[position as usize]);
            for watch in concerned.filter(|watch| watch.from <= change.revision) {
                watch.sink.event(change.event());
            }
        }
        watches.iter_mut().for_each(|watch| watch.from = watch.from.max(self.current + 1));
    }
}

fn replay(watch: &Watch, changes: &[Change]) -> bool {
    changes.iter().filter(|change| watch.wants(change)).all(|change| watch.sink.event(change.event()))
}
