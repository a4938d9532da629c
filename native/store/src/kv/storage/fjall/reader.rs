//! Reads from fjall.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace};
use lsm_tree::Guard as _;
use parking_lot::Mutex;
use quorate_base::error::Failure;

use super::files::{L0_TABLES, failure};
use super::gaps::Gaps;
use super::long_keys;
use crate::kv::record::SharedBytes;
use crate::kv::storage::interface::{Entries, Order, Reader, Snapshot};

/// fjall does not say how many tombstones it skipped, so a gap is cached if crossing it took this long.
const SLOW_SEEK: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_micros(500) };
/// About the most tables that one merge rewrites.
const MERGED_TABLES: u64 = 12;

pub struct Tree {
    pub records: Keyspace,
    pub gaps: Mutex<Gaps>,
    pub db: Database,
}

impl Tree {
    /// The records of `from..end` as they are now.
    fn scan(&self, from: &[u8], end: &[u8], order: Order) -> Snapshot {
        Box::new(long_keys::range((from, end), order, |from, end| {
            // The iterator holds the tables and memtables that it needs. Holding on to the snapshot as well would keep
            // every later memtable in memory, for as long as a backup takes.
            let snapshot = self.db.snapshot();
            let mut items = self.records.tree.range(from..end, snapshot.seqno(), None);
            std::iter::from_fn(move || if order == Order::Ascending { items.next() } else { items.next_back() })
                .map(|item| item.into_inner().map_err(|error| failure("Reading the store", error)))
        }))
    }
}

impl Reader for Tree {
    /// The next flush, and the merge that follows it. Neither can be postponed, and one that fails keeps its files.
    fn backlog_bytes(&self) -> u64 {
        let tables = self.records.table_count() as u64;
        let merged = if tables + 1 < u64::from(L0_TABLES) { 0 } else { tables.min(MERGED_TABLES) };
        self.db.write_buffer_size() + self.records.disk_space() / tables.max(1) * merged
    }

    fn get(&self, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        let key = long_keys::encode_key(key);
        let value = self.records.get(&key).map_err(|error| failure("Reading an entry", error))?;
        value.map(|value| Ok(long_keys::decode(&key, &value)?.1)).transpose()
    }

    fn range(&self, from: &[u8], end: &[u8], order: Order) -> Entries<'_> {
        let (start, epoch) = self.gaps.lock().skip(from);
        if *start >= *end {
            return Box::new(std::iter::empty());
        }
        let began = Instant::now();
        let mut entries = self.scan(&start, end, order).peekable();
        let gap_end = match entries.peek() {
            Some(Ok((first, _))) if order == Order::Ascending => Some(first.clone()),
            Some(_) => None,
            None => Some(end.into()),
        };
        if let Some(gap_end) = gap_end.filter(|_| began.elapsed() >= SLOW_SEEK) {
            self.gaps.lock().learn(from.into()..gap_end, epoch);
        }
        Box::new(entries)
    }

    fn snapshot(self: Arc<Self>, from: &[u8], end: &[u8]) -> Option<Snapshot> {
        let mut held = (self.scan(from, end, Order::Ascending), self);
        Some(Box::new(std::iter::from_fn(move || {
            let (entries, _keeps_the_files) = &mut held;
            entries.next()
        })))
    }
}
