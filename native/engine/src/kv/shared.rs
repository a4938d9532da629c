//! State shared by the machine and its readers.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::{Mutex, RwLock};
use sled::IVec;

use super::database::Database;
use super::expiry::Lives;
use super::hub::Hub;
use super::layers::Layers;
use super::merged::{Merged, Order};
use super::undo::UndoLogs;
use crate::base::error::{Code, Failure};
use crate::runtime::watch;

/// Whether the store can be read.
#[derive(Clone, Debug)]
pub(super) enum Mode {
    Ready,
    /// A snapshot is being loaded, or its loading failed.
    Installing,
    /// The machine failed.
    Broken(String),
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
}

/// The state that readers see. Applying locks it for writing while it adds the effects of a call to the layers, so a
/// reader that locks it sees the store at exactly `revision`.
pub(super) struct Visible {
    /// `None` after the machine was dropped, so that readers do not keep the directory locked.
    pub db: Option<Arc<Database>>,
    /// The layers on top of it.
    pub layers: Layers,
    pub mode: Mode,
    /// Never decreases: while the store is unavailable, `mode` says so.
    pub revision: u64,
    pub entries: u64,
}

impl Visible {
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
            (Mode::Broken(why), _) => {
                Err(Failure::new(Code::StateMachine, format!("The key-value store failed: {why}")))
            }
            (Mode::Closed, _) | (Mode::Ready, None) => Err(Failure::closed()),
        }
    }
}

/// The store's current state: the layers on top of sled.
pub(super) struct View<'a> {
    pub layers: &'a Layers,
    pub db: &'a Arc<Database>,
}

impl View<'_> {
    pub fn get(&self, key: &[u8]) -> Result<Option<IVec>, Failure> {
        match self.layers.find(key) {
            Some(stored) => Ok(stored),
            None => self.db.get(key).map_err(|error| self.db.read_failure("Reading an entry", &error)),
        }
    }

    /// The entries of `from..end`.
    pub fn range(&self, from: &[u8], end: &[u8]) -> Merged<'_> {
        Merged::over(self.layers.slots(), self.db, from, end, Order::Ascending)
    }
}

pub(super) struct Shared {
    pub visible: RwLock<Visible>,
    pub undo: UndoLogs,
    pub hub: Mutex<Hub>,
    /// Number of running counts.
    pub counts: AtomicUsize,
    /// What ends by itself in the present state.
    pub lives: watch::Sender<Lives>,
    /// See [`super::KvMachine::open_sharing`].
    pub shares: u64,
}

impl Shared {
    pub fn new(db: Arc<Database>, revision: u64, entries: u64, shares: u64) -> Shared {
        let visible = Visible { db: Some(db), layers: Layers::default(), mode: Mode::Ready, revision, entries };
        Shared {
            visible: RwLock::new(visible),
            undo: UndoLogs::default(),
            hub: Mutex::new(Hub::new(revision, shares)),
            shares,
            counts: AtomicUsize::new(0),
            lives: watch::channel(Lives::default()).0,
        }
    }
}
