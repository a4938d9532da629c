//! Copies the live records to a new generation, step by step, while the store is in use.
//!
//! This is the only way to shrink sled's file. fjall merges its tables as it takes writes, but an idle store keeps its
//! tombstones, and its manual compaction can be neither cancelled nor overlapped with heavy writing.
//!
//! Steps alternate with the store's writes. A write to a key that was already copied goes to both generations.

use super::directory::Location;
use super::generation::{Draft, Finished};
use super::interface::{Change, Reader};
use super::verify::Sweep;
use crate::base::error::Failure;
use crate::base::storage::Storage;
use crate::kv::record::Meta;
use crate::runtime::room;

/// How far a compaction has come, in bytes of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Copied so far.
    pub done: u64,
    /// To be copied in all. It changes as the store does.
    pub total: u64,
}

pub struct Rewrite {
    draft: Draft,
    target: Location,
    /// Tallies what the draft holds. Without checking that, a copy would give damaged data valid checksums.
    copied: Sweep,
}

impl Rewrite {
    /// Fails with `Io`, also if the disk has no room for the state `meta`, and as [`check_memory`] does.
    pub fn begin(target: Location, shares: u64, meta: &Meta) -> Result<Rewrite, Failure> {
        check_room(&target, meta.bytes)?;
        check_memory(target.storage, meta.entries.count)?;
        let draft = Draft::create(target.clone(), shares)?;
        Ok(Rewrite { draft, target, copied: Sweep::new() })
    }

    /// Takes note of `changes` that are about to be written to `source`.
    pub fn follow(&mut self, source: &dyn Reader, changes: &[Change]) -> Result<(), Failure> {
        self.copied.follow(source, changes)?.iter().try_for_each(|change| self.draft.push(change.clone()))
    }

    /// Copies the next records of `source`, whose state is `meta`. Returns true when all are copied.
    pub fn step(&mut self, source: &dyn Reader, meta: &Meta) -> Result<bool, Failure> {
        check_room(&self.target, meta.bytes.saturating_sub(self.copied.tally.bytes()))?;
        check_memory(self.target.storage, meta.entries.count.saturating_sub(self.copied.tally.records()))?;
        self.copied.step(source, self.draft.batch_bytes(), |change| self.draft.push(change))
    }

    pub fn progress(&self, meta: &Meta) -> Progress {
        Progress { done: self.copied.tally.bytes().min(meta.bytes), total: meta.bytes }
    }

    /// Must directly follow the last step.
    pub fn finish(self, meta: &Meta) -> Result<Finished, Failure> {
        self.copied.tally.check(meta)?;
        self.draft.finish(meta)
    }
}

/// The most disk space that a new generation takes for `bytes` of records.
pub fn room_for(storage: Storage, bytes: u64) -> u64 {
    match storage {
        Storage::Sled => 3 * bytes,
        Storage::Fjall => 3 * bytes / 2,
    }
}

/// Fails with `Overloaded` unless the process's memory limit has room for so many more `records` in `storage`.
pub fn check_memory(storage: Storage, records: u64) -> Result<(), Failure> {
    match storage {
        Storage::Sled => super::sled::check_memory(records),
        Storage::Fjall => Ok(()),
    }
}

/// Fails unless `bytes` of records fit on the disk: filling it would stop the server.
fn check_room(target: &Location, bytes: u64) -> Result<(), Failure> {
    let doing = format_args!("Rewriting the store in {}", target.root.display());
    room::check(&target.root, room_for(target.storage, bytes), doing).map_err(|lack| {
        Failure::new(lack.code, format!("{lack} The store is unchanged. Free some space and try again."))
    })
}
