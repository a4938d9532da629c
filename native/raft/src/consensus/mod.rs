//! openraft's environment: the log store and the network. (`node` drives openraft's
//! handle; `node::apply::adapter` is its view of the state machine.)

pub mod log;
pub mod network;

pub use crate::raft_types::{self as types, runtime};

/// A snapshot as openraft passes it around: its metadata and the file.
pub type Snapshot = openraft::type_config::alias::SnapshotOf<types::TypeConfig, crate::snapshot::SnapshotFile>;
