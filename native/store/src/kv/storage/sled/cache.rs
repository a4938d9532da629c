//! Keeps sled's cache within its size.
//!
//! sled evicts only the pages that its LRU list knows of, and each of the list's 256 shards hears of accesses in
//! batches of 64. So up to 16,384 pages stay in memory whatever the capacity, in every store. When memory is tight, we
//! read one key 64 times now and then, which completes the batch of the shard that its page belongs to.

use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_base::limits::SLED_CACHE_BYTES;
use quorate_base::memory::{self, ENGINES, Reservation};
use sled::Db;

const SHARDS: usize = 256;
const BATCH_ACCESSES: usize = 64;
/// How much larger pages are in memory than on disk, which is what sled counts.
const EXPANSION: u64 = 3;
/// Memory used by a record of a cached page besides its bytes.
const OVERHEAD_BYTES: usize = 128;
/// The usual number of records in a page.
pub const PAGE_RECORDS: usize = 12;
/// Reading more often than this would cost more than the pages that it frees.
const STEP_BYTES_MIN: usize = 4 << 10;
/// The size of sled's empty page table. It takes no memory until it is written to.
const UNTOUCHED_BYTES: isize = 6 << 20;

/// One database's part of the memory budget.
pub struct Cache {
    claim: Reservation<ENGINES>,
    /// The estimated size of the pages that were accessed since the last completed batch.
    accessed: AtomicUsize,
}

impl Cache {
    pub fn new(shares: u64) -> Cache {
        memory::record(-UNTOUCHED_BYTES);
        Cache { claim: Reservation::for_engine(EXPANSION * SLED_CACHE_BYTES / shares, shares), accessed: 0.into() }
    }

    /// The capacity to give to sled.
    pub fn capacity(&self) -> u64 {
        self.claim.bytes() as u64 / EXPANSION
    }

    /// Call this after an access to `key` that may have loaded so many `records` like this one. Fails as a read does.
    pub fn accessed(&self, db: &Db, key: &[u8], stored: &[u8], records: usize) -> sled::Result<()> {
        if !memory::is_tight() {
            return Ok(());
        }
        let bytes = records * (OVERHEAD_BYTES + key.len() + stored.len());
        // Each shard then has about one step of pages that it does not know of: a quarter of the claim in all.
        let step = (self.claim.bytes() / 4 / SHARDS).max(STEP_BYTES_MIN);
        if self.accessed.fetch_add(bytes, Ordering::Relaxed) + bytes < step {
            return Ok(());
        }
        self.accessed.store(0, Ordering::Relaxed);
        (0..BATCH_ACCESSES).try_for_each(|_| db.get(key).map(drop))
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        memory::record(UNTOUCHED_BYTES);
    }
}
