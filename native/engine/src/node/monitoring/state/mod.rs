//! The data of `monitoring` that a node shares between its tasks and threads.

pub mod event_log;
pub mod problems;
