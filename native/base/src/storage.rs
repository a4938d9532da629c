//! The choice of a storage engine for the key-value store.

use std::fmt;

/// The library that keeps a key-value store on disk. Each server chooses for itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Storage {
    /// A B-tree, for stores of up to about a million keys.
    #[default]
    Sled,
    /// An LSM tree, for larger stores.
    Fjall,
}

impl Storage {
    /// Every storage engine.
    pub const ALL: [Storage; 2] = [Storage::Sled, Storage::Fjall];
}

impl fmt::Display for Storage {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.pad(match self {
            Storage::Sled => "sled",
            Storage::Fjall => "fjall",
        })
    }
}
