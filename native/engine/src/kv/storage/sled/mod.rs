//! The sled engine, with everything that works around sled 0.34.
//!
//! sled has no snapshots, no large batches that leave readers alone (`journal`) and no real sync (`store`). It can
//! lose data silently (`mark`, `seal`), hang when it is closed (`database`), and panic when it reads backwards
//! (`descending`).

mod database;
mod descending;
mod journal;
mod mark;
pub mod seal;
mod store;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use store::Sled;

/// Whether a file or directory with this name is part of a sled store.
pub fn is_own_file(name: &str) -> bool {
    ["conf", "db", "blobs", mark::NAME, seal::NAME].contains(&name)
        || journal::NAMES.contains(&name)
        || name.starts_with("snap.")
}
