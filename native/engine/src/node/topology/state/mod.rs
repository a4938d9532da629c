//! The data of `topology` that a node shares between its tasks and threads.

pub mod foreign;
pub mod memory;
