//! The data of `space` that a node shares between its tasks and threads.

pub mod capacity;
pub mod reclaiming;
pub mod write_budget;
