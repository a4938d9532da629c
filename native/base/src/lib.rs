//! What every other crate of the engine builds on: commands, state machines, errors and limits, the [`runtime`] and the
//! data directory ([`datadir`]). Programs use `quorate-engine`, which re-exports the stable part.
//!
//! Invariants:
//! - **Nothing here knows about Raft, a storage engine or the network.**
//! - **Only `runtime::platform` names an operating system.**
#![deny(unsafe_code)]

pub mod bundle;
pub mod cluster_id;
pub mod cluster_version;
pub mod codec;
pub mod command;
#[allow(missing_docs)]
pub mod datadir;
pub mod dedup;
pub mod edn;
pub mod error;
pub mod limits;
pub mod machine;
pub mod machine_version;
pub mod memory;
pub mod meter;
pub mod numbered;
pub mod pipelined;
pub mod planted;
#[allow(missing_docs)]
pub mod registrations;
pub mod revision;
pub mod rope;
pub mod runtime;
pub mod storage;
