//! Offline operations on a data directory: verification, log inspection, restore and recovery; and export
//! from a backup.

pub mod archive;
pub mod describe;
mod export;
pub mod offline;
mod partitions;
pub mod recovery;
mod restore;
mod splits;
