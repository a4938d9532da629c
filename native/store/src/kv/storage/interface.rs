//! What a storage engine must provide: an ordered map with atomic, durable batches.
//!
//! Engines report damage as `Corrupt` and failures of the disk as `Io`. After a failed write, an engine is dropped.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::error::Failure;

use crate::kv::record::{Meta, SharedBytes, just_after};

/// A record: its key, including the keyspace byte, and its value.
pub type Stored = (SharedBytes, SharedBytes);
/// A key and its new value, or `None` to delete it.
pub type Change = (SharedBytes, Option<SharedBytes>);
/// The records of a range.
pub type Entries<'a> = Box<dyn Iterator<Item = Result<Stored, Failure>> + 'a>;
/// The records of a range, ascending, unaffected by later writes.
pub type Snapshot = Box<dyn Iterator<Item = Result<Stored, Failure>> + Send>;

/// Told how long a part of a batch took to write, and how many changes it had. It may yield the processor.
pub type Pause<'a> = &'a mut dyn FnMut(Duration, usize);

/// The range that contains every key.
pub const ALL: (&[u8], &[u8]) = (&[0], &[u8::MAX]);

/// The read side of an engine, for any thread. Reads may see any part of a batch that is being written.
pub trait Reader: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<SharedBytes>, Failure>;

    /// The records of `from..end`, where `from < end`.
    fn range(&self, from: &[u8], end: &[u8], order: Order) -> Entries<'_>;

    /// A snapshot of `from..end`, if the engine has snapshots. It keeps the engine's files open.
    fn snapshot(self: Arc<Self>, from: &[u8], end: &[u8]) -> Option<Snapshot>;

    /// The disk space that the engine may take at any time, in the background, for what it has already stored.
    fn backlog_bytes(&self) -> u64 {
        0
    }
}

/// The write side of an engine. Changes are sorted by key, without duplicates.
pub trait Engine: Send {
    fn reader(&self) -> Arc<dyn Reader>;

    /// Stores `changes` and `meta` atomically. On return they are durable, as is everything loaded before. A slow
    /// engine calls `pause` after each part.
    fn write(&mut self, changes: &[Change], meta: &Meta, pause: Pause) -> Result<(), Failure>;

    /// How much memory a layer of small entries is worth to this engine.
    fn layer_bytes(&self) -> usize;

    /// Adds `changes` to a store that is being built, which is discarded after a crash.
    fn load(&mut self, changes: &[Change]) -> Result<(), Failure>;

    /// How many bytes [`Engine::load`] should get at once.
    fn load_bytes(&self) -> usize;

    /// Records that opening an older state than the current one would mean damage.
    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// Announces a clean shutdown in the state `meta`, which may speed up the next start.
    fn closing(&mut self, _meta: &Meta) {}
}

/// How thoroughly an engine checks its files when it opens them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// As far as is necessary to never serve damaged data.
    Quick,
    /// It reads every record.
    Full,
}

/// The order in which keys are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// Whether `a` comes before `b`, or is the same key.
    pub fn holds(self, a: &SharedBytes, b: &SharedBytes) -> bool {
        match self {
            Order::Ascending => a <= b,
            Order::Descending => a >= b,
        }
    }

    /// The bound between `key` and what comes after it: a range includes it as its start, not as its end.
    pub fn beyond(self, key: &[u8]) -> Vec<u8> {
        match self {
            Order::Ascending => just_after(key),
            Order::Descending => key.to_vec(),
        }
    }
}
