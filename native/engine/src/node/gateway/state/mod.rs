//! The data of `gateway` that a node shares between its tasks and threads.

pub mod client_port;
