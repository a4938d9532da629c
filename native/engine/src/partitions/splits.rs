//! The splits that have changed a store's initial layout, and the one in progress.

use serde::{Deserialize, Serialize};

use super::Split;

/// The part of the map that releases before 0.4.0 do not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splits {
    /// The store was created without partitions, so its servers are configured without a layout.
    pub began_undivided: bool,
    /// In the order of their publication.
    pub published: Vec<Split>,
    /// A cluster runs one split at a time.
    pub current: Option<Plan>,
}

/// A split in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The map's epoch when it was planned.
    pub id: u64,
    pub parent: u16,
    pub child: u16,
    /// The split key. If the parent is the root group, all keys move first, and a second split follows at this key.
    pub key: Vec<u8>,
    pub phase: Phase,
}

/// How far a split has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The parent serves, and the child copies from it.
    Copying,
    /// The parent may be sealed, so the split can no longer be cancelled.
    Sealing,
    /// The child serves, and the parent deletes its copy.
    Purging,
    /// The split was cancelled, and the child deletes its copy.
    Clearing,
}
