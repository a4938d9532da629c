//! Quorate's engine: replicated, durable state without a JVM.
//!
//! A [`node::Node`] is one member of a cluster. It owns a log on disk, a state machine, a transport and the consensus
//! core (openraft), and answers submissions with the result of its *own* application of the entry. A
//! [`client::Client`] uses a cluster without being a member.
//!
//! This crate implements the member, and re-exports the rest from `quorate-base`, `quorate-store`, `quorate-raft` and
//! `quorate-session` for the bridge, the tools and the tests. Any item may change in any release.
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
pub use quorate_base::{limits, machine, machine_version, memory};
pub use quorate_session::config::NodeConfig;
pub use quorate_session::{client, config, session};

pub mod hosted;

pub use quorate_base::runtime::{panics, repetitions};
pub use quorate_base::{cluster_version, codec, datadir, dedup, planted};
pub use quorate_raft::{consensus, raft_types, snapshot, transport};
pub use quorate_session::{access, coordination, protocol, records};
pub use stopped::{archive, describe, offline, recovery};
