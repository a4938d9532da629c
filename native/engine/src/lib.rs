//! Quorate's engine: replicated, durable state without a JVM.
//!
//! A [`node::Node`] is one member of a cluster. It owns a log on disk, a state machine, a transport and the consensus
//! core (openraft), and answers submissions with the result of its *own* application of the entry. The path of an
//! entry through the modules:
//!
//! `node::tasks::proposer` batches commands → `consensus` replicates the batch → `consensus::log` makes it durable →
//! `node::apply::applier` drops repetitions (`dedup`) and passes the rest to the [`machine::StateMachine`] →
//! `node::state::pending` answers the callers on this node.
//!
//! Only `consensus` and `node` call openraft, only `consensus::log` uses raft-engine, only `kv` uses sled. Nothing
//! here depends on a JVM: the bridge drives a [`session::Session`].
//!
//! Programs use the items on this page; `tests/public.rs` keeps them stable. Start with [`node::Node`] and
//! `examples/counter`.
#![deny(unsafe_code)]

// Tests in this crate and those in `tests` share their helpers.
#[cfg(test)]
extern crate self as quorate_engine;

pub mod command;
pub mod config;
pub use runtime::disk;
pub mod error;
pub mod kv;
pub mod limits;
pub mod machine;
pub mod node;
pub mod partitions;
pub mod session;
pub mod surroundings;

// Internals, which may change in any release. They are public only for the bridge, the tools and the tests of this
// workspace.
#[doc(hidden)]
pub use stopped::archive;
#[doc(hidden)]
pub mod codec;
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
pub mod datadir;
#[doc(hidden)]
pub mod dedup;
#[doc(hidden)]
pub use stopped::describe;
#[doc(hidden)]
pub mod hosted;
#[doc(hidden)]
pub mod level;
#[doc(hidden)]
pub use stopped::offline;
#[doc(hidden)]
pub mod planted;
#[doc(hidden)]
pub mod records;
#[doc(hidden)]
pub use runtime::repetitions;
#[doc(hidden)]
pub use stopped::recovery;
#[doc(hidden)]
pub mod raft_types;
mod runtime;
#[doc(hidden)]
pub mod snapshot;
mod stopped;
#[doc(hidden)]
pub mod transport;

pub use command::{Command, CommandId};
pub use config::NodeConfig;
pub use error::{Code, Failure};
