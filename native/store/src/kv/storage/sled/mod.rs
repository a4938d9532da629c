//! The sled engine, with everything that works around sled 0.34.
//!
//! sled has no snapshots, no large batches that leave readers alone (`journal`) and no real sync (`store`). It can
//! lose data silently (`mark`, `seal`), hang when it is closed (`database`), and panic when it reads backwards
//! (`descending`). Its cache ignores its limit (`cache`), above all with large values (`values`, `oversized`), and
//! its `index` has none.

mod cache;
mod database;
mod descending;
mod index;
mod journal;
mod mark;
pub mod oversized;
pub mod seal;
mod store;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod value_files;
mod values;

pub use database::{kept_file, remove_unfinished};
pub use index::memory_for;
pub use store::Sled;

/// Whether a file or directory with this name is part of a sled store.
pub fn is_own_file(name: &str) -> bool {
    ["conf", "db", "blobs", mark::NAME, seal::NAME, value_files::NAME].contains(&name)
        || journal::NAMES.contains(&name)
        || name.starts_with("snap.")
}
