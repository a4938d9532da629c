//! What a node reports about itself: status, metrics, inspection.

mod families;
pub mod inspect;
pub mod members;
pub mod metrics;
pub mod partitions;
pub mod splits;
pub mod status;
mod usage;
