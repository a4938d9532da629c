//! The store's current state: [`layers`] of changes in memory, [`merged`] with the storage below them.
//!
//! [`behind`] writes the layers to the storage and runs its [`compaction`]. A [`walk`] or a [`frozen`] state reads one
//! revision while commands are applied.

pub mod agenda;
pub mod behind;
mod checks;
pub mod compaction;
pub mod coordination;
pub mod entry_sizes;
pub mod frozen;
pub mod layers;
pub mod merged;
pub mod shared;
pub mod slots;
pub mod undo;
mod undo_file;
pub mod walk;
