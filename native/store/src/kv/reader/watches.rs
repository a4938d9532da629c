//! The watch operations of a [`KvReader`].

use std::sync::Arc;

use quorate_base::error::Failure;

use super::KvReader;
use crate::kv::watch::hub::{Watch, WatchSink};

impl KvReader {
    /// Starts a watch on `key` (`exact`) or on all keys with this prefix, beginning with the changes of revision
    /// `from` (0: the next one). Past changes are delivered before this returns, later ones as they are applied: in
    /// order, each once, until [`KvReader::unwatch`]; a sink that wants progress gets one progress event after the past
    /// changes, and then one after each `apply` call. If `from` is no longer in the history (which is empty after a
    /// start and after the installation of a snapshot), the first event is *compacted*. Returns the watch's id.
    ///
    /// Fails with `Invalid` when `key` is out of bounds, `Overloaded` when there are
    /// [`WATCHES_MAX`](quorate_base::limits::WATCHES_MAX) watches; perhaps after events were delivered.
    pub fn watch(&self, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<u64, Failure> {
        self.watches.watch(from, exact, key, sink)
    }

    /// See [`crate::kv::watch::watching::Watches::watch_all`].
    pub fn watch_all(&self, watches: Vec<Watch>) -> Result<Vec<u64>, Failure> {
        self.watches.watch_all(watches)
    }

    /// Ends a watch; false when the id is unknown. No event arrives after this has returned.
    pub fn unwatch(&self, id: u64) -> bool {
        self.watches.lock().unregister(id)
    }

    /// Offers their compacted event again to all watches that missed something. Call it when a sink has room again;
    /// otherwise the event waits for the next change.
    pub fn settle_watches(&self) {
        self.watches.lock().settle();
    }

    /// Calls `observe` with the revision up to which the watches have their events, and delivers none meanwhile.
    pub fn between_transactions<T>(&self, observe: impl FnOnce(u64) -> T) -> T {
        let hub = self.watches.lock();
        observe(hub.history.current())
    }

    /// Delivers a progress event to watch `id`. False when there is no such watch, or it is behind.
    pub fn progress(&self, id: u64) -> bool {
        self.watches.lock().progress(id)
    }
}
