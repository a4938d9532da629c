//! Quorate's engine: replicated, durable state without a JVM.
//!
//! A [`node::Node`] is one member of a cluster. It owns a log on disk, a state machine, a transport and the consensus
//! core (openraft), and answers submissions with the result of its *own* application of the entry. The path of an
//! entry through the modules:
//!
//! `node::writes::proposer` batches commands → `consensus` replicates the batch → `consensus::log` makes it durable →
//! `node::apply::applier` drops repetitions (`dedup`) and passes the rest to the [`machine::StateMachine`] →
//! `node::writes::state::pending` answers the callers on this node.
//!
//! Only `consensus` and `node` call openraft, only `consensus::log` uses raft-engine, only `kv` uses sled and
//! fjall. Nothing here depends on a JVM: the bridge drives a [`session::Session`].
//!
//! Programs use the items on this page; `tests/node/public.rs` keeps them stable. Start with [`node::Node`] and
//! `examples/counter`.
#![deny(unsafe_code)]

// Tests in this crate and those in `tests` share their helpers.
#[cfg(test)]
extern crate self as quorate_engine;

mod base;
mod runtime;
mod stopped;

pub mod client;
pub mod config;
pub mod kv;
pub mod node;
pub mod partitions;
pub mod session;
pub mod surroundings;

pub use base::command::{self, Command, CommandId};
pub use base::error::{self, Code, Failure};
pub use base::meter::{Meter, Phase};
pub use base::storage::Storage;
pub use base::{limits, machine, memory};
pub use config::NodeConfig;
pub use runtime::disk;

// Internals, which may change in any release. They are public only for the bridge, the tools and the tests of this
// workspace.
#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
pub mod coordination;
#[doc(hidden)]
pub mod datadir;
#[doc(hidden)]
pub mod hosted;
#[doc(hidden)]
pub mod protocol;
#[doc(hidden)]
pub mod raft_types;
#[doc(hidden)]
pub mod records;
#[doc(hidden)]
pub mod snapshot;
#[doc(hidden)]
pub mod transport;

#[doc(hidden)]
pub use base::{cluster_version, codec, dedup, planted};
#[doc(hidden)]
pub use runtime::{panics, repetitions};
#[doc(hidden)]
pub use stopped::{archive, describe, offline, recovery};
