//! The data of `leadership` that a node shares between its tasks and threads.

pub mod arrivals;
pub mod health;
pub mod lease;
pub mod loss;
pub mod view;
