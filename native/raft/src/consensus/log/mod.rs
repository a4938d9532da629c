//! The durable half of consensus: log entries, vote, committed and purged positions, on raft-engine (TiKV's log store).
//!
//! One thread for each store does all writing. It writes everything that is queued as *one* raft-engine batch, makes
//! it durable with one fdatasync, and then answers all callers (group commit without a timer). Every batch also
//! carries the `marks`: vote, tail, committed, purged. raft-engine forgets the truncated end of a log only when it is
//! overwritten, so reads are bounded by the tail mark. Because every batch has the marks, they never keep an old file
//! alive.
//!
//! A second thread reads old entries, for two reasons: the consensus thread must not wait for a disk, and raft-engine
//! caches the last block per *thread*, keyed by file number and offset, so a thread that reads two stores could mix
//! up their entries.
//!
//! ```text
//! append ─► cache + queue ─► writer thread ─► raft-engine ─► fdatasync ─► callbacks
//! read   ─► cache, or ─► reader thread ─► raft-engine
//! ```
//!
//! Only this module uses raft-engine.

mod direct;
mod files;
mod marks;
mod offline;
mod on_disk;
mod options;
mod plants;
mod reader;
pub(super) mod record;
mod release;
mod scan;
pub mod shared_wal;
mod state;
mod store;
mod sync_monitor;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
pub mod traits;
mod writer;

pub use offline::OfflineLog;
pub use options::LOG_BYTES;
pub use options::{LogOptions, LogStats};
pub use release::{closed_bytes, delete_spare_files};
pub use store::{Extent, LogStore};
