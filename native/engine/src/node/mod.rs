//! One member of a cluster, from bootstrap to close.
//!
//! [`Node::start`] checks the configuration, locks the directory, opens the state, binds the port, and returns; finding a
//! cluster and everything after it happens on the node's own thread (`run`). Nothing here ever ends the process.
//!
//! Each subject has a folder. Its `state` holds data and depends on no task; `core` gathers the state of all subjects;
//! the subjects' tasks work on the core. Dependencies point one way, in the order of `tests/node/layers.rs`.

mod api;
pub(crate) mod apply;
mod backup;
pub(crate) mod bootstrap;
mod closing;
mod connectivity;
mod coordinated;
mod core;
#[cfg(test)]
mod core_panics;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod fuzz;
mod gateway;
mod history;
mod launch;
pub(crate) mod leadership;
mod machine;
mod machine_kind;
pub(crate) mod membership;
pub(crate) mod monitoring;
mod partition_service;
pub(crate) mod partitions;
pub(crate) mod peers;
pub(crate) mod reads;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod released_messages;
mod repair;
pub(crate) mod report;
mod run;
mod service;
mod session;
mod space;
mod topology;
pub(crate) mod writes;

pub use self::api::Node;
pub use self::core::OldestState;
pub use self::gateway::state::client_port::ClientConnection;
pub use self::machine::state::upgrade::Blocker;
pub use self::machine::visibility::{Hidden, Visibility};
pub use self::machine_kind::{Around, Machine};
pub use self::monitoring::snapshot_transfers::SnapshotTransfer;
pub use self::partitions::watching::Watching;
pub use self::repair::state::divergence::Diverged;
pub use self::report::inspect::{EntryKind, Inspection, LogEntry};
pub use self::report::status::types::{
    CertificateStatus, ClientPortStatus, Election, ForeignPeer, LocalReplica, LogStatus, MachineVersionStatus,
    MemberStatus, PlacedPartition, Placement, QuotaStatus, Status,
};
pub use self::session::start;
pub use quorate_base::runtime::disk::DiskSpace;
pub use quorate_session::observer::{AuditKind, LeaderEvent, Observer, Role, StateProblem};
pub use quorate_session::pending::{Fate, Reply};
