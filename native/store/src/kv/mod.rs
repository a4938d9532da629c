//! The key-value state machine. [`KvMachine`] applies commands; [`KvReader`] reads and watches.
//!
//! Each module uses only those listed before it:
//!
//! - `op` and `record`: the formats of commands and of stored records;
//! - `storage`: the storage interface, its implementations for sled and fjall, and their directory;
//! - `state`: the current state, which is a write buffer on top of the storage;
//! - `watch`: recent changes and their subscribers;
//! - `commands`: the rules of transactions, expiry, queues and logs;
//! - `snapshot`, `reader` and `machine`: what the rest of the engine calls;
//! - `scratch` and `saved`: temporary stores, and reading keys straight from snapshots.

pub mod op;

mod commands;
pub mod lock_keys;
mod machine;
mod prefixes;
mod reader;
mod record;
pub mod remote_watch;
mod reshape;
mod saved;
mod scratch;
mod snapshot;
pub mod split_history;
#[allow(missing_docs)]
mod state;
mod storage;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
#[allow(missing_docs)]
mod watch;

pub use commands::expiry::Expiries;
pub use commands::queues::Recurrence;
pub use commands::queues::dead_letter_queue;
pub use commands::queues::layout;
pub use machine::KvMachine;
pub use reader::{CommittedTxn, Counting, KvReader, PreparedTxn};
pub use record::mark::SessionId;
pub use reshape::{Shape, empty_snapshot, reshape_snapshot};
pub use saved::{OpenPayload, SavedGroup, SavedStore};
pub use scratch::ScratchStore;
pub use snapshot::renumber_snapshot;
pub use state::agenda::NextTick;
pub use state::shared::Discard;
pub use state::shared::SplitUsage;
pub use state::shared::Usage;
pub use storage::{Progress, StoreOptions, storage_of};
pub use storage::{check_memory, memory_for, remove_store, remove_unused, set_aside_from, space_needed};
pub use watch::hub::WatchSink;
pub use watch::hub::{SealedRange, Watch};
