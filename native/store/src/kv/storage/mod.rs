//! Keeps the store's records on disk, with either of two engines behind one [`interface`].
//!
//! The storage never has the only copy of anything: the Raft snapshot and log can always rebuild it.

mod directory;
mod fjall;
mod generation;
pub mod interface;
pub mod recover;
mod removal;
mod rewrite;
pub mod sled;
mod store;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod upgrade;
mod verify;

pub use directory::{Closing, storage_of};
pub use interface::{Change, Check, Entries, Order, Reader, Snapshot, Stored};
pub use recover::StoreOptions;
pub use removal::{remove as remove_store, remove_unused, set_aside_from};
pub use rewrite::{Progress, check_memory, memory_for, space_needed};
pub use store::{Step, Store};
