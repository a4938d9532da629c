//! A disk with a synced and a volatile layer. The current state is in real files, because the engine lists and reads directories
//! through the operating system. Changes go through this module, which records them, so that a power cut can undo what was not
//! synced: a random subset of sectors, lengths, and the newest changes of names in a directory.
//!
//! raft-engine syncs its directory directly through the operating system, right after it has synced a file that it created or
//! renamed. This module cannot see that. So in a directory called `log`, the sync of a file also makes its name durable, with all
//! earlier changes of names.

mod faults;
mod file;
mod names;
mod state;
#[cfg(test)]
mod tests;
mod volatile;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_engine::disk::{Disk, DiskFile, DiskSpace, Open};
use quorate_linear::rng::Rng;

pub use faults::{Faults, Full, Harm};
use file::SimFile;
use state::State;

/// The power of a machine, which its disk and node share.
#[derive(Debug)]
pub struct Power(AtomicBool);

impl Power {
    /// Power, on.
    pub fn new() -> Arc<Power> {
        Arc::new(Power(AtomicBool::new(true)))
    }

    /// True as long as there is power.
    pub fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Turns it off or on.
    pub fn set(&self, on: bool) {
        self.0.store(on, Ordering::Relaxed);
    }
}

/// The disk of one node. Cloning shares it.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    power: Arc<Power>,
}

impl SimDisk {
    /// A disk with its files below `root`. Removed files, which a power cut may restore, are kept in `graves`. Both directories
    /// must exist, on the same file system. Existing files count as durable.
    pub fn new(root: &Path, graves: &Path, rng: Rng, power: Arc<Power>) -> SimDisk {
        let state = State::new(root.to_path_buf(), graves.to_path_buf(), rng);
        SimDisk { state: Arc::new(Mutex::new(state)), power }
    }

    /// Gives it a size, beyond which files do not grow. Until then it has no known size.
    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().capacity = Some(bytes);
    }

    /// What is left of its capacity, if it has one. Fails as the operating system does.
    pub fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(self.state.lock().space()?.map(|space| space.free_bytes))
    }

    /// Sets its faults.
    pub fn set_faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.state.lock().faults);
    }

    /// Its current faults.
    pub fn faults(&self) -> Faults {
        self.state.lock().faults
    }

    /// Counts of its faults so far.
    pub fn harm(&self) -> Harm {
        self.state.lock().harm
    }

    /// Cuts the power and turns it on again. Unsynced data survives only by chance (`survive` percent of it certainly does). No
    /// file may be open. Fails as the operating system does.
    pub fn cut(&self, survive: u64) -> io::Result<()> {
        let outcome = self.state.lock().cut(survive);
        self.power.set(true);
        outcome
    }

    /// Forgets all records after the directory was emptied directly. Fails as the operating system does.
    pub fn forget(&self) -> io::Result<()> {
        self.state.lock().forget()
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state.lock();
        state.permit(&self.power)?;
        change(&mut state)
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        let state = || self.state.clone();
        let (file, id) = match how {
            Open::Read | Open::ReadWrite | Open::Direct => self.state.lock().open(path, how != Open::Read)?,
            Open::Create | Open::CreateNew => self.change(|state| state.create(path, how == Open::CreateNew))?,
        };
        Ok(Box::new(SimFile { state: state(), power: self.power.clone(), file, id, direct: how == Open::Direct }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(|state| state.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change(|state| state.remove(path))
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.change(|state| state.create_dir(dir))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.change(|state| state.sync_dir(dir))
    }

    fn space(&self, _dir: &Path) -> io::Result<Option<DiskSpace>> {
        self.state.lock().space()
    }
}

/// The directory that holds `path`.
fn parent(path: &Path) -> PathBuf {
    path.parent().map(Path::to_path_buf).unwrap_or_default()
}
