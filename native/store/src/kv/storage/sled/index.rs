//! sled keeps an index of all its pages in memory, which no budget can shrink. A copy of a store has another.

/// Measured after a load in key order, which leaves the pages half full.
const BYTES_PER_KEY: u64 = 35;
/// sled never evicts a page that it has freed, so a deleted key costs this much more until its page is used again or
/// the store is compacted.
const BYTES_PER_DELETED_KEY: u64 = 48;

/// By how many bytes the index grows when so many keys are `added` and `deleted`.
pub fn memory_for(added: u64, deleted: u64) -> u64 {
    added * BYTES_PER_KEY + deleted * BYTES_PER_DELETED_KEY
}
