//! The data of `reads` that a node shares between its tasks and threads.

pub mod read_lanes;
pub mod read_queue;
pub mod unread;
