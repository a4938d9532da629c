//! Quorate's engine: replicated, durable state without a JVM.
//!
//! A [`node::Node`] is one member of a cluster. It owns a log on disk, a state machine, a transport and the consensus
//! core (openraft), and answers submissions with the result of its *own* application of the entry. A
//! [`client::Client`] uses a cluster without being a member.
//!
//! Programs use the items on this page; `tests/public` keeps them stable. Start with [`node::Node`] and
//! `examples/counter`. This crate implements the member, and re-exports the rest from `quorate-base`, `quorate-store`,
//! `quorate-raft` and `quorate-session`, which programs should not name.
//!
//! Invariants:
//! - **Only `node` drives openraft.**
//! - **Nothing here depends on a JVM**: the bridge drives a [`session::Session`].
#![deny(unsafe_code)]

// Tests in this crate and those in `tests` share their helpers.
#[cfg(test)]
extern crate self as quorate_engine;

mod stopped;

pub mod kv;
pub mod node;
pub mod partitions;
pub mod surroundings;

pub use quorate_base::command::{self, Command, CommandId};
pub use quorate_base::error::{self, Code, Failure};
pub use quorate_base::meter::{Meter, Phase};
pub use quorate_base::runtime::disk;
pub use quorate_base::storage::Storage;
pub use quorate_base::{limits, machine, memory};
pub use quorate_session::config::NodeConfig;
pub use quorate_session::{client, config, session};

// Internals, which may change in any release. They are public only for the bridge, the tools and the tests of this
// workspace.
#[doc(hidden)]
pub mod hosted;

#[doc(hidden)]
pub use quorate_base::runtime::{panics, repetitions};
#[doc(hidden)]
pub use quorate_base::{cluster_version, codec, datadir, dedup, planted};
#[doc(hidden)]
pub use quorate_raft::{consensus, raft_types, snapshot, transport};
#[doc(hidden)]
pub use quorate_session::{access, coordination, protocol, records};
#[doc(hidden)]
pub use stopped::{archive, describe, offline, recovery};
