//! The data of `writes` that a node shares between its tasks and threads.

pub mod batch_limit;
pub mod client_results;
pub mod forwarded;
pub mod renewals;
pub mod result_cache;
