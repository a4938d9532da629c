//! Copies the live records to a new generation, step by step, while the store is in use.
//!
//! This is the only way to shrink sled's file. fjall merges its tables as it takes writes, but an idle store keeps its
//! tombstones, and its manual compaction can be neither cancelled nor overlapped with heavy writing.
//!
//! Steps alternate with the store's writes. A write to a key that was already copied goes to both generations.

use super::directory::Location;
use super::generation::{Draft, Finished, weight};
use super::interface::{ALL, Change, Order, Reader};
use super::verify::Tally;
use crate::base::error::{Code, Failure};
use crate::base::storage::Storage;
use crate::kv::record::{META, Meta, just_after};

/// Disk space that a rewrite leaves to the log.
const SPARE_BYTES: u64 = 16 << 20;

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
    /// All keys before this one are copied.
    cursor: Vec<u8>,
    /// What the draft holds. Without checking it, a copy would give damaged data valid checksums.
    copied: Tally,
    /// The weight of the writes ahead of the cursor since the last step. Steps grow with it, so that the copy ends.
    added: usize,
}

impl Rewrite {
    /// Fails with `Io`, also if the disk has no room for the state `meta`.
    pub fn begin(target: Location, shares: u64, meta: &Meta) -> Result<Rewrite, Failure> {
        check_room(&target, meta.bytes)?;
        let draft = Draft::create(target.clone(), shares)?;
        Ok(Rewrite { draft, target, cursor: ALL.0.to_vec(), copied: Tally::default(), added: 0 })
    }

    /// Takes note of `changes` that are about to be written to `source`.
    pub fn follow(&mut self, source: &dyn Reader, changes: &[Change]) -> Result<(), Failure> {
        let (behind, ahead) = changes.split_at(changes.partition_point(|(key, _)| **key < *self.cursor));
        self.added += ahead.iter().map(weight).sum::<usize>();
        for (key, stored) in behind {
            if let Some(former) = source.get(key)? {
                self.copied.remove(key, &former);
            }
            if let Some(stored) = stored {
                self.copied.add(key, stored)?;
            }
            self.draft.push((key.clone(), stored.clone()))?;
        }
        Ok(())
    }

    /// Copies the next records of `source`, whose state is `meta`. Returns true when all are copied.
    pub fn step(&mut self, source: &dyn Reader, meta: &Meta) -> Result<bool, Failure> {
        check_room(&self.target, meta.bytes.saturating_sub(self.copied.bytes()))?;
        let mut budget = self.draft.batch_bytes().max(2 * std::mem::take(&mut self.added));
        for item in source.range(&self.cursor, ALL.1, Order::Ascending) {
            let (key, stored) = item?;
            if key == META {
                continue;
            }
            self.copied.add(&key, &stored)?;
            let change = (key.clone(), Some(stored));
            budget = budget.saturating_sub(weight(&change));
            self.draft.push(change)?;
            if budget == 0 {
                self.cursor = just_after(&key);
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub fn progress(&self, meta: &Meta) -> Progress {
        Progress { done: self.copied.bytes().min(meta.bytes), total: meta.bytes }
    }

    /// Must directly follow the last step.
    pub fn finish(self, meta: &Meta) -> Result<Finished, Failure> {
        self.copied.check(meta)?;
        self.draft.finish(meta)
    }
}

/// Fails unless `bytes` of records fit on the disk: filling it would stop the server.
fn check_room(target: &Location, bytes: u64) -> Result<(), Failure> {
    let root = target.root.display();
    let free = fs2::available_space(&target.root)
        .map_err(|error| Failure::io(format!("Measuring the free space of {root}"), &error))?;
    let needed = SPARE_BYTES
        + match target.storage {
            Storage::Sled => 3 * bytes,
            Storage::Fjall => 3 * bytes / 2,
        };
    if free >= needed {
        return Ok(());
    }
    let (needed, free) = (needed >> 20, free >> 20);
    let message = format!(
        "Rewriting the store in {root} needs {needed} MiB of disk space, but only {free} MiB are free. \
         The store is unchanged. Free some space and try again."
    );
    Err(Failure::new(Code::Io, message))
}
