//! Keeps the wait queues up to date. A *tracker* is one watch and one scan, shared by everybody who uses its locks, so
//! that acquiring a lock takes one write and no read. It ends when the process stops using them.
//!
//! A member has one tracker for all locks. A client has one for each lock unless it uses many: its token may cover only
//! some locks, and a thousand clients should not all receive each other's events.
//!
//! Events are applied on the thread that delivers them, so a slow host delays no decision and loses no event.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_store::kv::WatchSink;
use quorate_store::kv::lock_keys::{LOCKS, lock_of};
use quorate_store::kv::op::{Event, Read, ScanAnswer};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::Usage;
use super::store::Context;
use super::wait_queues::{Claim, WaitQueues};
use crate::session::Consistency;

/// How often a tracker checks whether it is still used, and offers notices again.
const TICK: Duration = Duration::from_millis(500);
/// How long an unused tracker is kept.
const LINGER_TICKS: u32 = 4;
/// The pause after a scan that failed.
const RETRY: Duration = Duration::from_millis(200);
/// Keys read per request.
const PAGE_KEYS: u32 = 1_000;
/// A client with more locks than this tracks all of them.
const SEPARATE_MAX: usize = 64;

struct Tracker {
    prefix: Bytes,
    state: Mutex<State>,
    /// Notified when events were lost.
    gap: Notify,
}

struct State {
    queues: WaitQueues,
    /// Counts the gaps, so that a page from before one is discarded.
    gaps: u64,
    users: usize,
    idle_ticks: u32,
}

/// Locked before a watch's source, which is locked before a tracker's state.
#[derive(Default)]
struct Registry {
    /// By prefix.
    trackers: BTreeMap<Bytes, Arc<Tracker>>,
    /// The tracker, the key and the lock of each id.
    users: BTreeMap<u64, (Arc<Tracker>, Bytes, Bytes)>,
}

/// The locks that a process uses. See [`super::Coordinator`] for the methods.
pub(super) struct Locks {
    context: Arc<Context>,
    registry: Mutex<Registry>,
}

impl Locks {
    pub fn new(context: Arc<Context>) -> Arc<Locks> {
        Arc::new(Locks { context, registry: Mutex::default() })
    }

    /// Returns whether the queues are loaded.
    pub fn track(self: &Arc<Self>, id: u64, key: Bytes, observes: bool) -> Result<bool, Failure> {
        let lock = lock_of(&key).ok_or_else(|| Failure::invalid("This is not the key of a lock."))?;
        let mut registry = self.registry.lock();
        if registry.users.contains_key(&id) {
            return Err(Failure::invalid(format!("The id {id} is already used for a lock.")));
        }
        let tracker = self.tracker_for(&mut registry, &lock, observes)?;
        let mut state = tracker.state.lock();
        (state.users, state.idle_ticks) = (state.users + 1, 0);
        if observes {
            state.queues.observe(id, lock.clone());
        }
        registry.users.insert(id, (tracker.clone(), key, lock));
        Ok(state.queues.is_loaded())
    }

    pub fn claim(&self, id: u64, claim: Claim) {
        if let Some((tracker, key, _)) = self.registry.lock().users.get(&id) {
            if self.context.store.is_client() {
                self.context.store.session().claims.insert(key.clone(), claim.token);
            }
            tracker.state.lock().queues.claim(id, key.clone(), claim);
        }
    }

    pub fn forget(&self, id: u64) {
        if let Some((tracker, key, lock)) = self.registry.lock().users.remove(&id) {
            self.context.store.session().claims.remove(&key);
            let mut state = tracker.state.lock();
            state.users -= 1;
            state.queues.forget(id, lock);
        }
    }

    /// The number of trackers, of their users, and of the keys in their queues.
    pub fn usage(&self) -> Usage {
        let Registry { trackers, users } = &*self.registry.lock();
        let lock_keys = trackers.values().map(|tracker| tracker.state.lock().queues.len()).sum();
        Usage { trackers: trackers.len(), lock_users: users.len(), lock_keys, ..Usage::default() }
    }

    fn tracker_for(
        self: &Arc<Self>,
        registry: &mut Registry,
        lock: &Bytes,
        observes: bool,
    ) -> Result<Arc<Tracker>, Failure> {
        let is_client = self.context.store.is_client();
        let all = Bytes::from_static(LOCKS);
        let has = |prefix| registry.trackers.contains_key(prefix);
        // In a client's shared tracker, a lock that it may not read would look free. One that it may write does not.
        let shares = !is_client || !observes && (has(&all) || !has(lock) && registry.trackers.len() >= SEPARATE_MAX);
        match shares.then(|| self.running(registry, &all)) {
            None | Some(Err(Failure { code: Code::Denied, .. })) => self.running(registry, lock),
            Some(shared) => shared,
        }
    }

    fn running(self: &Arc<Self>, registry: &mut Registry, prefix: &Bytes) -> Result<Arc<Tracker>, Failure> {
        if let Some(tracker) = registry.trackers.get(prefix) {
            return Ok(tracker.clone());
        }
        let state = State { queues: WaitQueues::new(self.context.notices.clone()), gaps: 0, users: 0, idle_ticks: 0 };
        let tracker = Arc::new(Tracker { prefix: prefix.clone(), state: Mutex::new(state), gap: Notify::new() });
        let watch = self.context.store.watch(prefix, tracker.clone())?;
        registry.trackers.insert(prefix.clone(), tracker.clone());
        let locks = self.clone();
        let running = tracker.clone();
        self.context.spawn(async move {
            tokio::select! {
                biased;
                () = locks.keep_loaded(&running) => {}
                () = locks.end_when_idle(&running) => {}
            }
            locks.context.store.unwatch(watch);
        });
        Ok(tracker)
    }

    async fn end_when_idle(&self, tracker: &Tracker) {
        loop {
            sleep(TICK).await;
            let mut registry = self.registry.lock();
            let mut state = tracker.state.lock();
            state.queues.publish_untold();
            // Queues of more than a page are kept, since reloading them would be slow.
            let is_idle = state.users == 0 && state.queues.len() <= PAGE_KEYS as usize;
            state.idle_ticks = if is_idle { state.idle_ticks + 1 } else { 0 };
            if state.idle_ticks >= LINGER_TICKS {
                return registry.retire(tracker);
            }
        }
    }

    /// Runs until dropped.
    async fn keep_loaded(&self, tracker: &Tracker) {
        loop {
            let Err(failure) = tracker.load(&self.context).await else {
                tracker.gap.notified().await;
                continue;
            };
            // The token has lost its rights, so nobody would hear of a turn or a loss. New claims check theirs.
            if failure.code == Code::Denied {
                self.registry.lock().retire(tracker);
                tracker.state.lock().queues.dismiss_all();
            }
            tracing::debug!("Failed to read the locks' wait queues; retrying. {failure}");
            sleep(RETRY).await;
        }
    }
}

impl Registry {
    /// Gives `tracker` no new users.
    fn retire(&mut self, tracker: &Tracker) {
        if self.trackers.get(&tracker.prefix).is_some_and(|current| std::ptr::eq(&**current, tracker)) {
            self.trackers.remove(&tracker.prefix);
        }
    }
}

impl Tracker {
    /// Returns early if there is a gap meanwhile.
    async fn load(&self, context: &Context) -> Result<(), Failure> {
        let gaps = {
            let mut state = self.state.lock();
            state.queues.begin_load();
            state.gaps
        };
        let mut after = None;
        loop {
            let is_first = after.is_none();
            let scan = Read::Scan { prefix: self.prefix.clone(), after, limit: PAGE_KEYS, keys_only: false };
            let page = ScanAnswer::decode(context.read(Consistency::Local, &scan).await?)?;
            let mut state = self.state.lock();
            if state.gaps != gaps {
                return Ok(());
            }
            state.queues.page(is_first, &page);
            if !page.more {
                return Ok(());
            }
            after = page.entries.last().map(|last| last.key.clone());
        }
    }
}

impl WatchSink for Tracker {
    fn event(&self, event: Vec<u8>) -> bool {
        let event = Event::decode(event.into());
        let mut state = self.state.lock();
        match event {
            Ok(Event::Put { key, create, value, .. }) => state.queues.put(key, create, value),
            Ok(Event::Delete { key, revision }) => state.queues.delete(key, revision),
            Ok(Event::Progress { .. }) => {}
            Ok(Event::Compacted { .. }) | Err(_) => {
                state.gaps += 1;
                state.queues.begin_load();
                self.gap.notify_one();
            }
        }
        true
    }
}
