//! Offline operations on a data directory: verification, log inspection, restore and recovery.

pub mod archive;
pub mod describe;
pub mod offline;
mod partitions;
pub mod recovery;
mod splits;
