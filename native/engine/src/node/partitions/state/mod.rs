//! The data of `partitions` that a node shares between its tasks and threads.

pub mod groups;
pub mod links;
pub mod split_report;
