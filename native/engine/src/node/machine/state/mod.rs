//! The data of `machine` that a node shares between its tasks and threads.

pub mod asks;
pub mod marks;
pub mod service;
pub mod upgrade;
