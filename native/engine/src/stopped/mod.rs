//! What is done with the data directory of a stopped node: checking it, showing its log, founding a new cluster from it.

pub mod archive;
pub mod describe;
pub mod offline;
pub mod recovery;
