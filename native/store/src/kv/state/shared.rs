//! State shared by the machine and its readers.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, RwLock};
use quorate_base::error::{Code, Failure};
use quorate_base::storage::Storage;

use super::coordination::Ownership;
use super::entry_sizes::EntrySizes;
use super::layers::Layers;
use super::merged::Merged;
use super::undo::UndoLogs;
use crate::kv::op::ImportPhase;
use crate::kv::record::{Meta, SharedBytes};
use crate::kv::storage::{Order, Progress, Reader, Snapshot, Store};

/// Whether the store can be read.
#[derive(Clone, Debug)]
pub enum Mode {
    Ready,
    /// A snapshot is being loaded, or its loading failed.
    Installing,
    /// The machine failed.
    Broken(String),
    /// The machine was stopped on purpose, for a [`Discard`]. Reads wait for the rebuilt store.
    Discarded,
    /// The machine was reopened and is behind the revision that readers have seen.
    Behind,
    /// The machine was dropped.
    Closed,
}

impl Mode {
    /// The mode of a store at `revision` whose readers have seen `before`: nobody may see an older state.
    pub fn at(revision: u64, before: u64) -> Mode {
        if revision < before { Mode::Behind } else { Mode::Ready }
    }

    /// The mode of a store whose machine has stopped with `failure`.
    pub fn after(failure: &Failure) -> Mode {
        if *failure == Discard::failure() { Mode::Discarded } else { Mode::Broken(failure.message.clone()) }
    }
}

/// The state that readers see. Applying locks it for writing while it adds the effects of a call to the layers, so a
/// reader that locks it sees the store at exactly `revision`.
pub struct Visible {
    /// `None` after the machine was dropped, so that readers do not keep the directory locked.
    pub db: Option<Arc<dyn Reader>>,
    /// The layers on top of it.
    pub layers: Layers,
    pub mode: Mode,
    /// Never decreases: while the store is unavailable, `mode` says so.
    pub revision: u64,
    pub entries: u64,
}

impl Visible {
    /// Shows readers the state `meta`, unless they have seen a later one.
    pub fn show(&mut self, meta: &Meta) {
        self.mode = Mode::at(meta.revision, self.revision);
        self.revision = self.revision.max(meta.revision);
        self.entries = meta.entries.count;
    }

    /// What the machine has applied, even if readers may not see it. A compaction replaces the storage, so the machine
    /// has no reference of its own.
    pub fn applied(&self) -> Result<View<'_>, Failure> {
        Ok(View { layers: &self.layers, db: self.db.as_ref().ok_or_else(Failure::closed)? })
    }

    /// The store, at `revision` while the lock is held. Fails with the reason when it cannot be read.
    pub fn view(&self) -> Result<View<'_>, Failure> {
        match (&self.mode, &self.db) {
            (Mode::Ready, Some(db)) => Ok(View { layers: &self.layers, db }),
            (Mode::Installing, _) => {
                Err(Failure::new(Code::Unavailable, "The store is being replaced by a snapshot; try again."))
            }
            (Mode::Behind, _) => {
                Err(Failure::new(Code::Unavailable, "The store was reopened and is catching up; try again."))
            }
            (Mode::Discarded, _) => Err(Discard::failure()),
            (Mode::Broken(why), _) => {
                Err(Failure::new(Code::StateMachine, format!("The key-value store failed: {why}")))
            }
            (Mode::Closed, _) | (Mode::Ready, None) => Err(Failure::closed()),
        }
    }
}

/// The store's current state: the layers on top of the storage.
pub struct View<'a> {
    pub layers: &'a Layers,
    pub db: &'a Arc<dyn Reader>,
}

impl View<'_> {
    pub fn get(&self, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        match self.layers.find(key) {
            Some(stored) => Ok(stored),
            None => self.db.get(key),
        }
    }

    /// The entries of `from..end`.
    pub fn range(&self, from: &[u8], end: &[u8]) -> Merged<'_> {
        Merged::over(self.layers.slots(), self.db.as_ref(), from, end, Order::Ascending)
    }
}

/// The size of one replica of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The storage engine.
    pub storage: Storage,
    /// The number of keys.
    pub keys: u64,
    /// The size of the live records: keys, values, revisions and expiry times.
    pub data_bytes: u64,
    /// The size of the store's files, without snapshots and the log. It is a few seconds old.
    pub disk_bytes: u64,
    /// The number of compactions that have finished since the start.
    pub compactions: u64,
    /// The compaction in progress.
    pub compaction: Option<Progress>,
}

/// The part of a replica in splits, whose keys are stored twice for a while.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SplitUsage {
    /// As in [`Usage`], at the same revision as the other fields.
    pub data_bytes: u64,
    /// It is being filled by a split, or was by one that was cancelled.
    pub importing: bool,
    /// The split that filled it, and its size when it took over. After a restart, that is its size at the start.
    pub imported: Option<(u64, u64)>,
    /// The split whose keys it has yet to purge, and [`Ownership::purged_bytes`].
    pub purging: Option<(u64, u64)>,
}

/// A snapshot of the storage that [`Shared::end_walks`] can release.
pub type Pin = Mutex<Snapshot>;

/// A request to delete the store's files. While it exists, the store is not reopened.
#[derive(Default)]
pub struct Discard {
    pub(in crate::kv) done: AtomicBool,
}

impl Discard {
    /// Whether the files are gone.
    pub fn is_done(&self) -> bool {
        self.done.load(Ordering::Acquire)
    }

    pub fn failure() -> Failure {
        Failure::new(
            Code::Unavailable,
            "The store is being rebuilt to free disk space; try again, or use another server.",
        )
    }
}

pub struct Shared {
    pub visible: RwLock<Visible>,
    /// Matches `visible` whenever that is readable, but can be read without waiting for that lock.
    pub ownership: RwLock<Arc<Ownership>>,
    pub undo: UndoLogs,
    pins: Mutex<Vec<Weak<Pin>>>,
    /// Has its own lock, because `visible` may be held while reading the disk.
    pub usage: Mutex<Usage>,
    pub split_usage: Mutex<SplitUsage>,
    pub entry_sizes: Mutex<EntrySizes>,
    /// See [`crate::kv::StoreOptions::shares`].
    pub shares: AtomicU64,
    /// A directory on the store's disk, if its writer waits for room there.
    pub volume: OnceLock<PathBuf>,
    /// See [`crate::kv::KvReader::set_disk_reserve`].
    pub reserve_bytes: AtomicU64,
    /// See [`crate::kv::KvReader::lack_of_room`].
    pub lack_of_room: Mutex<Option<Failure>>,
    /// See [`crate::kv::KvReader::parts_written`].
    pub parts_written: AtomicU64,
    pub discard: Mutex<Weak<Discard>>,
}

impl Shared {
    /// A store that is not open yet.
    pub fn new(shares: u64) -> Shared {
        let visible = Visible { db: None, layers: Layers::default(), mode: Mode::Closed, revision: 0, entries: 0 };
        let (ownership, undo, pins, usage, volume, lack_of_room, discard) = Default::default();
        Shared {
            visible: RwLock::new(visible),
            ownership,
            undo,
            pins,
            usage,
            split_usage: Mutex::default(),
            entry_sizes: Mutex::default(),
            shares: shares.into(),
            volume,
            reserve_bytes: AtomicU64::new(0),
            lack_of_room,
            parts_written: AtomicU64::new(0),
            discard,
        }
    }

    pub fn shares(&self) -> u64 {
        self.shares.load(Ordering::Relaxed)
    }

    pub fn ownership(&self) -> Arc<Ownership> {
        self.ownership.read().clone()
    }

    /// Directs readers to the current generation of `store`, unless the machine was dropped.
    pub fn read_from(&self, store: &Store) {
        if let Some(db) = &mut self.visible.write().db {
            *db = store.reader();
        }
    }

    pub fn publish_size(&self, meta: &Meta, ownership: &Ownership) {
        let importing = ownership.phase() < ImportPhase::Active;
        let filled_by = ownership.child.as_ref().filter(|_| !importing).map(|child| child.state.cursor.attempt);
        // This replica may be behind the child's, and not know of the seal yet.
        let tracked = ownership.tracking.span.as_ref().map(|_| (ownership.tracking.attempt, 0));
        let sealed = ownership.seals.last().filter(|seal| !seal.purged);
        let mut split = self.split_usage.lock();
        *split = SplitUsage {
            data_bytes: meta.bytes,
            importing,
            imported: filled_by.map(|attempt| split.imported.unwrap_or((attempt, meta.bytes))),
            purging: sealed.map(|seal| (seal.attempt, ownership.purged_bytes)).or(tracked),
        };
        drop(split);
        let mut usage = self.usage.lock();
        (usage.keys, usage.data_bytes) = (meta.entries.count, meta.bytes);
    }

    pub fn pin(&self, snapshot: Snapshot) -> Arc<Pin> {
        let pin = Arc::new(Mutex::new(snapshot));
        let mut pins = self.pins.lock();
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(&pin));
        pin
    }

    /// Ends every running walk and snapshot with `why` at its next step.
    pub fn end_walks(&self, why: &Failure) {
        self.undo.lose_all(why);
        for pin in self.pins.lock().drain(..).filter_map(|pin| pin.upgrade()) {
            *pin.lock() = Box::new(std::iter::once(Err(why.clone())));
        }
    }
}
