//! Measures a replica's files, and estimates what rewriting them would free.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use quorate_base::datadir;
use quorate_base::error::Failure;
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::free_space::VolumeSpace;
use quorate_base::storage::Storage;
use quorate_raft::consensus::log;
use quorate_store::kv;

use crate::node::core::Core;

/// What a snapshot adds to each record, with its share of the chunks' headers.
const RECORD_BYTES: u64 = 9;

/// The directory with the log, the snapshots and the store of `core`.
pub fn directory(core: &Core) -> PathBuf {
    core.config.data_dir.join("group-0")
}

/// About the size of a snapshot that was taken now.
pub fn live_bytes(core: &Core) -> u64 {
    match core.reader.as_ref().map(kv::KvReader::usage) {
        Some(usage) => usage.data_bytes + usage.data_bytes / 1_024 + usage.keys * RECORD_BYTES,
        None => core.applier.progress.borrow().snapshot_bytes,
    }
}

/// A replica's use of its disk, in bytes.
pub struct Footprint {
    /// `None` if it is unknown, as in a simulation: then everything is tried, but no last resort.
    pub room: Option<VolumeSpace>,
    /// See [`live_bytes`].
    pub live: u64,
    /// Smaller gains are not worth any work.
    pub gain_min: u64,
    /// The snapshot, and the log without the file that is being written.
    pub history: u64,
    snapshot: u64,
    store: u64,
    peak: u64,
    storage: Storage,
}

impl Footprint {
    /// Fails with `Io`.
    pub async fn of(core: &Core) -> Result<Footprint, Failure> {
        let directory = directory(core);
        let measured = blocking(move || {
            let room = VolumeSpace::at(&directory);
            let store = room.map_or(Ok(0), |_| datadir::allocated_in(&directory.join("state")))?;
            Ok((room, log::closed_bytes(&directory.join("log"))?, store))
        });
        let (room, log, store) = measured.await?;
        let snapshot = core.applier.progress.borrow().snapshot_bytes;
        Ok(Footprint {
            room,
            live: live_bytes(core),
            gain_min: (core.config.log_bytes / 64).max(1),
            history: log + snapshot,
            snapshot,
            store,
            peak: core.reclaiming.peak.load(Ordering::Relaxed),
            storage: core.reader.as_ref().map(|store| store.usage().storage).unwrap_or_default(),
        })
    }

    /// What a new snapshot would free.
    pub fn snapshot_gain(&self) -> u64 {
        self.history.saturating_sub(self.live)
    }

    /// Whether much was written or deleted since the snapshot.
    pub fn has_stale_snapshot(&self) -> bool {
        self.snapshot.abs_diff(self.live) >= self.gain_min.max(self.live / 100)
    }

    /// What a compaction would free: the share of the deleted records, or else what overwrites have left.
    pub fn store_gain(&self) -> u64 {
        let deleted = self.peak.saturating_sub(self.live) as f64 / self.peak.max(1) as f64;
        let of_deletes = ((self.store as f64 * deleted) as u64).min(self.store.saturating_sub(self.live));
        of_deletes.max(self.store.saturating_sub(kv::space_needed(self.storage, self.live)))
    }

    /// Whether a new snapshot fits beside the current one.
    pub fn fits_snapshot(&self) -> bool {
        self.room.is_none_or(|room| room.fits(self.live))
    }

    /// Whether a copy of the store fits beside it.
    pub fn fits_store(&self) -> bool {
        self.room.is_none_or(|room| room.fits(kv::space_needed(self.storage, self.live)))
    }

    /// Fails with `Io` unless a new snapshot fits once `freed` bytes are deleted.
    pub fn check_snapshot(&self, freed: u64) -> Result<(), Failure> {
        let doing = "Even in place of the old snapshot and the log, a new snapshot";
        self.room.map_or(Ok(()), |room| room.after_deleting(freed).check(self.live, doing))
    }

    /// Fails with `Io` unless a snapshot of `bytes` and its store fit in place of everything.
    pub fn check_replacement(&self, bytes: u64) -> Result<(), Failure> {
        let freed = self.store + self.history;
        let needed = bytes + kv::space_needed(self.storage, bytes);
        let doing = "Even in place of this replica's own files, another member's state";
        self.room.map_or(Ok(()), |room| room.after_deleting(freed).check(needed, doing))
    }

    /// Whether such a replacement also fits if only the store is deleted before its snapshot has arrived.
    pub fn fits_beside_log(&self, bytes: u64) -> bool {
        self.room.is_some_and(|room| room.after_deleting(self.store).fits(bytes))
            && self.check_replacement(bytes).is_ok()
    }
}
