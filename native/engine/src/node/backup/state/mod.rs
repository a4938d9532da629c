//! The data of `backup` that a node shares between its tasks and threads.

pub mod exports;
pub mod gate;
pub mod last_backup;
pub mod lineage;
