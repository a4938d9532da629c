//! What a node does with its store when the disk is nearly full.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_base::error::{Code, Failure};
use quorate_base::machine::Notes;
use quorate_base::runtime::chance::is_inline;

use super::KvReader;
use crate::kv::record::NOTE;
use crate::kv::state::shared::{Discard, Mode};

impl KvReader {
    /// From now on, a store without space keeps its changes in memory and stays readable, instead of failing. Applying
    /// then answers [`quorate_base::machine::Applied::Full`] when the memory is used up. It does the same once `dir`,
    /// which holds the store and its log, has been deleted: the store could not be rebuilt.
    pub fn wait_for_space_in(&self, dir: &Path) {
        self.shared.volume.get_or_init(|| dir.to_owned());
    }

    /// Tells the store how much of the free space the server keeps in reserve. Changes in memory count against the
    /// rest, so the store buffers fewer of them when that is little.
    pub fn set_disk_reserve(&self, bytes: u64) {
        self.shared.reserve_bytes.store(bytes, Ordering::Relaxed);
    }

    /// What the store could not write for lack of disk space, until it can.
    pub fn lack_of_room(&self) -> Option<Failure> {
        self.shared.lack_of_room.lock().clone()
    }

    /// Counts the parts of layers that have been written. While it grows, a store that makes applying wait is busy, not
    /// stalled.
    pub fn parts_written(&self) -> u64 {
        self.shared.parts_written.load(Ordering::Relaxed)
    }

    /// The disk space that the storage engine may take without further writes; 0 in a simulation, because that depends
    /// on real threads. May block.
    pub fn backlog_bytes(&self) -> u64 {
        self.shared.visible.read().db.as_ref().filter(|_| !is_inline()).map_or(0, |db| db.backlog_bytes())
    }

    /// Whether reads work.
    pub fn is_readable(&self) -> bool {
        self.shared.visible.try_read().is_some_and(|visible| matches!(visible.mode, Mode::Ready))
    }

    /// Makes as much durable as the disk has space for, verifies that state, and returns its notes. `read` gets the
    /// size of each record. Blocks. Fails with `Io`, `Unavailable`, `Closed`, as `read` does, and with `Corrupt`, after
    /// which the store is rebuilt.
    pub fn verify_durable(&self, mut read: impl FnMut(usize) -> Result<(), Failure>) -> Result<Notes, Failure> {
        let away = || Failure::new(Code::Unavailable, "The store is closed or being reopened; try again.");
        let behind = self.writer().ok_or_else(away)?;
        behind.write_all().or_else(|failure| self.lack_of_room().map(drop).ok_or(failure))?;
        self.guarded(|| {
            let mut open = behind.lock()?;
            let mut notes = Notes::new();
            open.store.checkpoint()?;
            open.store.verify_all(|(key, stored)| {
                let stored = stored.unwrap_or_default();
                if let [NOTE, name @ ..] = &key[..] {
                    notes.push((name.to_vec(), stored.to_vec()));
                }
                read(key.len() + stored.len())
            })?;
            Ok(notes)
        })
    }

    /// Fails the machine, so that its files are deleted when it is reopened. Call this until `discard` is done. The
    /// store is rebuilt from snapshot and log once `discard` is dropped. May block.
    pub fn discard(&self, discard: &Arc<Discard>) {
        *self.shared.discard.lock() = Arc::downgrade(discard);
        if let Some(behind) = self.writer() {
            behind.fail(Discard::failure());
        }
    }
}
