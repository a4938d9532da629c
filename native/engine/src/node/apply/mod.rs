//! The applying thread, its bookkeeping, and snapshots.

pub mod adapter;
pub mod applier;
pub mod apply_queue;
pub mod bookkeeping;
pub mod conflict;
pub mod freezing;
pub mod history;
pub mod jump;
pub mod machine_code;
pub mod placed;
pub mod raft_node;
pub mod shared;
mod snapshot_policy;
pub mod snapshots;
pub mod until_closed;
