//! Adds, removes and replaces the members of a running cluster, and raises its cluster version.
//!
//! Invariants:
//! - **Late copies of a former member's commands have no effect**: its window is kept (`FORMER_MEMBERS_MAX`).

pub mod calls;
mod change_requests;
mod changes;
pub mod cluster_version;
pub mod completion;
pub mod departure;
pub mod leaving;
mod misnamed;
pub mod read_replica;
pub mod readdress;
pub mod removal_check;
pub mod replica_registry;
pub mod single_voter;
mod waits;

pub use self::change_requests::change;
pub use self::changes::{change_here, no_such_member};
