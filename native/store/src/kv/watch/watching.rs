//! Starts and ends watches.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_base::error::Failure;

use crate::kv::op::{check_key, check_prefix};
use crate::kv::watch::history::Change;
use crate::kv::watch::hub::{Hub, Watch, WatchSink};
use crate::kv::watch::interest::Interest;

/// How many past changes are delivered at once; applies wait meanwhile.
const REPLAY_CHANGES: usize = 512;

/// The watches of a store.
pub struct Watches(Mutex<Hub>);

impl Watches {
    /// The next change comes after `revision`.
    pub fn new(revision: u64, shares: u64) -> Watches {
        Watches(Mutex::new(Hub::new(revision, shares)))
    }

    /// No event is delivered while the hub is locked.
    pub fn lock(&self) -> MutexGuard<'_, Hub> {
        self.0.lock()
    }

    /// Starts a watch at revision `from`, delivers its past changes, and returns its id.
    pub fn watch(&self, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<u64, Failure> {
        if exact {
            check_key(key)?
        } else {
            check_prefix(key)?
        };
        let mut hub = self.lock();
        hub.check_room(sink.as_ref())?;
        let past = from != 0 && from <= hub.history.current();
        let from = if from == 0 { hub.history.current() + 1 } else { from };
        let mut watch = Watch::new(from, exact, key, sink);
        watch.observe(hub.seals());
        let mut position = hub.history.position(from);
        loop {
            // Changes evicted while the lock was free count as a gap, like a start before the history.
            let chunk = position.and_then(|position| hub.history.from(position, REPLAY_CHANGES));
            let Some(chunk) = chunk else {
                let oldest = hub.history.oldest();
                if watch.skip_to(oldest) && !watch.compacted(oldest) {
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
            hub = self.lock();
            watch.observe(hub.seals());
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
        let backlog = Backlog::of(&self.lock(), &mut watches);
        let starts: Vec<u64> = watches.iter().map(|watch| watch.from).collect();
        // Most of the work is done without the lock, which applying needs.
        backlog.deliver(&mut watches, &interest);
        let mut hub = self.lock();
        Backlog::of(&hub, &mut watches).deliver(&mut watches, &interest);
        let current = hub.history.current();
        let past = starts.into_iter().map(|from| from <= current);
        let register = |(watch, past): (Watch, bool)| {
            let owes = past && !watch.complete(current);
            hub.register(watch, owes)
        };
        watches.into_iter().zip(past).map(register).collect()
    }
}

/// The part of the history that some watches have yet to see.
struct Backlog {
    oldest: u64,
    current: u64,
    changes: Vec<Change>,
}

impl Backlog {
    fn of(hub: &Hub, watches: &mut [Watch]) -> Backlog {
        watches.iter_mut().for_each(|watch| watch.observe(hub.seals()));
        let history = &hub.history;
        let from = watches.iter().map(|watch| watch.from).min().unwrap_or(u64::MAX);
        Backlog {
            oldest: history.oldest(),
            current: history.current(),
            changes: history.since(from).cloned().collect(),
        }
    }

    /// `interest` knows the watches by their positions.
    fn deliver(self, watches: &mut [Watch], interest: &Interest) {
        for watch in watches.iter_mut() {
            if watch.skip_to(self.oldest) {
                watch.compacted(self.oldest);
            }
        }
        for change in &self.changes {
            let concerned = interest.of(change.user_key()).map(|position| &watches[position as usize]);
            for watch in concerned.filter(|watch| watch.from <= change.revision) {
                watch.offer(change);
            }
        }
        watches.iter_mut().for_each(|watch| watch.from = watch.from.max(self.current + 1));
    }
}

fn replay(watch: &Watch, changes: &[Change]) -> bool {
    changes.iter().filter(|change| watch.wants(change)).all(|change| watch.offer(change))
}
