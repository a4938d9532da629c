//! A node's history: its older snapshots, and the log since. `retention` decides how much of it stays, `replay`
//! rebuilds a former state of the store from it, and `exports` serves the keys of that state.
//!
//! Invariants:
//! - **A former state is rebuilt, never stored** (`history::replay`): a retained snapshot and the log go through the
//!   real state machine in a temporary store. Every request names its state, so that store is only a cache, and any
//!   server can continue an export.
//! - **History is numbered again from a snapshot's bookkeeping**, since the log also has repeated commands and no
//!   indexes. So the headers of older snapshots stay as long as the log reaches back to them (`history`,
//!   `SnapshotDir`).
//! - **History yields to writes, and an export to history** (`history::retention`). An export stops before the disk is
//!   short, so its files never cost the history that it reads.

pub mod exports;
pub mod log;
mod replay;
pub mod retention;
mod times;
