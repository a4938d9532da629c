//! The data of `repair` that a node shares between its tasks and threads.

pub mod divergence;
