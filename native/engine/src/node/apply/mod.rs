//! The applying thread, its bookkeeping, and snapshots.
//!
//! Invariants:
//! - **The log is purged only behind a durable snapshot**, a second after applying: openraft panics if it still needs
//!   the entries (openraft#2116). The rest has bounds, too (`snapshots`).
//! - **When log and state disagree, the state wins**: it holds only committed entries. A log that committed something
//!   else is refused (`conflict`).
//! - **Snapshot work is linear**: by default, a snapshot waits for at least as much log as the last one had data
//!   (`snapshot_policy`).
//! - **A snapshot file is complete or absent**: temporary file, fsync, rename, fsync of the directory, checksums.
//! - **openraft is asked for a snapshot only when the file is on disk**: a failed build would stop the node.
//! - **A failed store is reopened in place** (`revival`), and readers wait until it has caught up. The leader sends
//!   entries that neither log nor snapshot has (`step_back`).

pub mod adapter;
pub mod applier;
pub mod apply_queue;
pub mod bookkeeping;
pub mod conflict;
pub mod freezing;
pub mod history;
pub mod jump;
pub mod machine_code;
pub mod placed;
pub mod raft_node;
pub mod shared;
mod snapshot_policy;
pub mod snapshots;
pub mod until_closed;
