//! What this node knows about the other servers: where they are, their zones and clocks, and whether they belong to its
//! cluster.
//!
//! Invariants:
//! - **Of clusters that list and reach all of each other's servers, at most one takes writes** (`foreign`).
//! - **Calls to a member are routed by its id** (`addresses`), so a majority can move before the new addresses are
//!   committed.
//! - **Only newcomers are refused for their kind of state machine** (`machine_check`). Disconnecting members could cost
//!   an older mixed cluster its quorum.

pub mod addresses;
pub mod clocks;
pub mod foreign;
pub mod machine_check;
pub mod peer_validation;
pub mod state;
pub mod zones;
