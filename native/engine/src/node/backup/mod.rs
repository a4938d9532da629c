//! One server's part in a backup: exporting a group's snapshot, and remembering when the last backup was taken.
//!
//! Invariants:
//! - **A node's backup has every named group that has data on its server**, and every one that another
//!   member expects on all servers, or it fails (`parts`).
//! - **A backup is not a write.** Its time is stamped into the header as it is read, in bytes that every release
//!   ignores (`backup-format`). It counts only once its receiver confirms it; members then keep the time beside their
//!   cluster's id and repeat it through the leader (`last_backup`).

pub mod last_backup;
pub mod parts;
pub mod snapshot_export;
pub mod state;
