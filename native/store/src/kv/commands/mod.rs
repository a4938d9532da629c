//! Executes commands against an [`overlay`]. The results do not depend on the storage engine or on what is cached.

mod admission;
pub mod execute;
pub mod expiry;
pub mod footprint;
mod legacy;
mod number;
pub mod overlay;
pub mod queue_heads;
pub mod queues;
mod quotas;
mod slot;
pub mod split;
mod step;
pub mod summaries;
mod two_phase;
mod waiters;
