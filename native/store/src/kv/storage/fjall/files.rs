//! Opens fjall's files, and tells damage from failures of the disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use fjall::compaction::Leveled;
use fjall::config::{PartitioningPolicy, PinningPolicy};
use fjall::{Database, Error, Keyspace, KeyspaceCreateOptions, KvSeparationOptions, LsmError};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{FJALL_CACHE_BYTES, FJALL_MEMTABLE_BYTES, FJALL_OPEN_FILES_MAX};
use quorate_base::memory::{self, ENGINES, Reservation};
use quorate_base::runtime::platform;

use super::integrity;

const KEYSPACE: &str = "records";
/// fjall runs one compaction per flush, so this leaves seven of every eight to the lower levels.
pub const L0_TABLES: u8 = 8;
/// Stores that share a node get no less than this fraction of a limit.
const SHARES_MAX: u64 = 16;
/// Under a memory budget, values from this size on are kept out of the tables.
const SEPARATE_BYTES: u32 = 256 << 10;
/// The memory of the cache and of two memtables, each of which may grow to four times its size.
const MEMORY_BYTES: u64 = FJALL_CACHE_BYTES + 8 * FJALL_MEMTABLE_BYTES;

/// One database's part of the memory budget.
pub struct Memory {
    claim: Reservation<ENGINES>,
    shares: u64,
}

impl Memory {
    pub fn new(shares: u64) -> Memory {
        Memory { claim: Reservation::for_engine(MEMORY_BYTES / shares.min(SHARES_MAX), shares), shares }
    }

    /// The size of a memtable. The files record the one without a budget, which may be lifted later.
    pub fn memtable_bytes(&self) -> u64 {
        self.claim.bytes() as u64 * FJALL_MEMTABLE_BYTES / MEMORY_BYTES
    }

    /// The size of a table that is loaded at once. Loading bypasses the memtables, so it may use their memory.
    pub fn load_bytes(&self) -> u64 {
        memtable_bytes(self.shares).min(8 * self.memtable_bytes())
    }

    fn cache_bytes(&self) -> u64 {
        self.claim.bytes() as u64 * FJALL_CACHE_BYTES / MEMORY_BYTES
    }
}

/// Creates an empty database in `dir`.
pub fn create(dir: &Path, shares: u64) -> Result<(), Failure> {
    open_or_create(dir, shares, &Memory::new(shares))?;
    // fjall does not sync the names of its keyspaces.
    let synced = platform::sync_dir(&dir.join("keyspaces"));
    synced.map_err(|error| Failure::io(format!("Syncing {}", dir.display()), &error))
}

/// Opens the existing database in `dir`. Fails with `Locked`, `Corrupt`, `Io`; may panic.
pub fn open(dir: &Path, shares: u64, memory: &Memory) -> Result<(Database, Keyspace), Failure> {
    integrity::check_files(dir).map_err(|error| failure(&format!("Checking {}", dir.display()), error))?;
    open_or_create(dir, shares, memory)
}

fn open_or_create(dir: &Path, shares: u64, memory: &Memory) -> Result<(Database, Keyspace), Failure> {
    let failed = |error| failure(&format!("Opening {}", dir.display()), error);
    let db = Database::builder(dir)
        .cache_size(memory.cache_bytes())
        .max_cached_files(Some(FJALL_OPEN_FILES_MAX / shares.min(SHARES_MAX) as usize))
        // With more workers, the first one spins for as long as all others are compacting.
        .worker_threads(1)
        .open()
        .map_err(failed)?;
    let records = db.keyspace(KEYSPACE, || options(shares)).map_err(failed)?;
    Ok((db, records))
}

/// The size at which a memtable is flushed.
fn memtable_bytes(shares: u64) -> u64 {
    FJALL_MEMTABLE_BYTES / shares.min(SHARES_MAX)
}

fn options(shares: u64) -> KeyspaceCreateOptions {
    let strategy = Leveled::default().with_l0_threshold(L0_TABLES).with_table_target_size(2 * memtable_bytes(shares));
    // A scan or merge holds a block of each of some twenty tables, and a block is at least one value.
    let separation = memory::budget().map(|_| KvSeparationOptions::default().separation_threshold(SEPARATE_BYTES));
    KeyspaceCreateOptions::default()
        .with_kv_separation(separation)
        .max_memtable_size(memtable_bytes(shares))
        .compaction_strategy(Arc::new(strategy))
        // Every put looks its key up first, so the Bloom filters stay in memory. The larger indexes are paged in.
        .filter_block_partitioning_policy(PartitioningPolicy::all(false))
        .filter_block_pinning_policy(PinningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::new([false, true]))
}

/// A [`Failure`] with the action (`doing`) during which fjall reported `error`. In the pinned versions, the errors of
/// fjall and lsm-tree hold only constants, tags and checksums, never keys or values.
pub fn failure(doing: &str, error: impl Into<Error>) -> Failure {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, Other, UnexpectedEof};
    let (code, cause) = match error.into() {
        Error::Io(error) | Error::Storage(LsmError::Io(error)) => match error.kind() {
            InvalidData | InvalidInput | NotFound | Other | UnexpectedEof => (Code::Corrupt, error.to_string()),
            _ => return Failure::io(doing, &error),
        },
        Error::Locked => (Code::Locked, "the store is in use. Stop the server that has it open".into()),
        Error::Poisoned => {
            (Code::Io, "fjall could not flush or merge its tables. Check whether the disk is full or failing".into())
        }
        other => (Code::Corrupt, format!("fjall's files are damaged ({other:?})")),
    };
    Failure::new(code, format!("{doing}: {cause}."))
}
