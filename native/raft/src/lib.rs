//! What openraft runs on: its types, the durable log, snapshot files and the connections between servers. The
//! `quorate-engine` crate drives openraft itself. Programs use that crate; everything here may change in any release.
//!
//! Invariants, besides those in `consensus/log/README.md` and `transport/README.md`:
//! - **Commands and snapshots are opaque bytes here**, so every kind of state machine is replicated in the same way.
//! - **Stored and sent Raft types have encodings of our own** (`raft_types::encoding`), which an upgrade of openraft
//!   cannot change.
//! - **Only `consensus::log` names raft-engine, and `transport` does not name openraft.**
#![deny(unsafe_code)]
// Items are public only for the engine's other crates, so those with a self-explanatory name need no comment.
#![allow(missing_docs)]

// The helpers in `tests/support` are shared with the engine's tests, and use this name.
#[cfg(test)]
extern crate self as quorate_raft;

pub mod consensus;
pub mod raft_types;
pub mod snapshot;
pub mod transport;
