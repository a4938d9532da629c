//! One member of a cluster, from bootstrap to close.
//!
//! [`Node::start`] checks the configuration, locks the directory, opens the state, binds the port, and returns; finding a
//! cluster and everything after it happens on the node's own thread (`run`). Nothing here ever ends the process.
//!
//! Dependencies point one way: `start`, `session` → `gateway`, `events`, `coordinated` → `partitions` → `launch`,
//! `closing` → `run` → `report` → `history` → `tasks` → `core` → `apply` → `state`.

pub(crate) mod apply;
mod closing;
mod coordinated;
mod core;
#[cfg(test)]
mod core_panics;
pub(crate) mod events;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod fuzz;
mod gateway;
mod history;
mod kind;
mod launch;
pub(crate) mod partitions;
mod peers;
pub(crate) mod report;
pub(crate) mod router;
mod run;
mod session;
mod start;
pub(crate) mod state;
pub(crate) mod tasks;

pub use self::core::OldestState;
pub use self::kind::{Around, Machine};
pub use self::partitions::watching::Watching;
pub use self::report::inspect::{EntryKind, Inspection, LogEntry};
pub use self::report::status::types::{
    CertificateStatus, ClientPortStatus, Election, ForeignPeer, LocalReplica, LogStatus, MachineVersionStatus,
    MemberStatus, PlacedPartition, Placement, QuotaStatus, Status,
};
pub use self::session::start;
pub use self::start::Node;
pub use self::state::client_port::ClientConnection;
pub use self::state::divergence::Diverged;
pub use self::state::observer::{AuditKind, LeaderEvent, Observer, Role, StateProblem};
pub use self::state::pending::{Fate, Reply};
pub use self::state::upgrade::Blocker;
pub use self::tasks::transfers::SnapshotTransfer;
pub use crate::runtime::disk::DiskSpace;
