//! Copies the live records to a new generation, step by step, while the store is in use.
//!
//! This is the only way to shrink sled's file. fjall merges its tables as it takes writes, but an idle store keeps its
//! tombstones, and its manual compaction can be neither cancelled nor overlapped with heavy writing.
//!
//! Steps alternate with the store's writes. A write to a key that was already copied goes to both generations.

use quorate_base::error::{Code, Failure};
use quorate_base::memory;
use quorate_base::runtime::free_space;
use quorate_base::storage::Storage;

use super::directory::Location;
use super::generation::{Draft, Finished};
use super::interface::{Change, Reader};
use super::verify::Sweep;
use crate::kv::record::Meta;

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
    /// Fails with `Io`, also if the disk has no space for the state `meta`, and as [`check_memory`] does.
    pub fn begin(target: Location, shares: u64, meta: &Meta) -> Result<Rewrite, Failure> {
        check_room(&target, meta.bytes)?;
        check_memory(memory_for(target.storage, meta.entries.count, 0))?;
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
        let records = meta.entries.count.saturating_sub(self.copied.tally.records());
        check_memory(memory_for(self.target.storage, records, 0))?;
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
pub fn space_needed(storage: Storage, bytes: u64) -> u64 {
    match storage {
        Storage::Sled => 3 * bytes,
        Storage::Fjall => 3 * bytes / 2,
    }
}

/// The memory beyond the budget that `storage` needs when so many records are `added` and `deleted`.
pub fn memory_for(storage: Storage, added: u64, deleted: u64) -> u64 {
    match storage {
        Storage::Sled => super::sled::memory_for(added, deleted),
        Storage::Fjall => 0,
    }
}

/// Fails with `Overloaded` unless the process's memory limit has space for the `bytes` that a copy needs.
pub fn check_memory(bytes: u64) -> Result<(), Failure> {
    let missing = bytes.saturating_sub(memory::left_of_limit() as u64);
    if missing == 0 {
        return Ok(());
    }
    let message = format!(
        "This server's memory limit has no room for a copy of the store in sled. Raise it by at least {} MiB, or use \
         fjall.",
        missing.div_ceil(1 << 20)
    );
    Err(Failure::new(Code::Overloaded, message))
}

/// Fails unless `bytes` of records fit on the disk: filling it would stop the server.
fn check_room(target: &Location, bytes: u64) -> Result<(), Failure> {
    let doing = format!("Rewriting the store in {}", target.root.display());
    free_space::check(&target.root, space_needed(target.storage, bytes), doing).map_err(|lack| {
        Failure::new(lack.code, format!("{lack} The store is unchanged. Free some space and try again."))
    })
}
