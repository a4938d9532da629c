//! The data model of a partitioned store: key ranges ([`Layout`]), their assignment to servers (`map`), and
//! balancing (`placement`, `zones`). `node::partitions` acts on it.

pub(crate) mod cursor;
mod layout;
pub mod map;
pub mod placement;
pub mod recovery;
pub mod split_keys;
pub mod splits;
pub mod zones;

pub use layout::Layout;
pub use layout::{Piece, ROOT_GROUP, Routes, Split, end_of, hex};
pub use recovery::{RECOVERY_WARNING, RecoverFrom, Survivor, Survivors};
pub use zones::ZoneStatus;

pub use quorate_base::datadir::GROUP_PREFIX;

/// The kind of state machine that the data directories of such a store record.
pub const MACHINE: &str = "key-value store with partitions (:replicas, :split-at)";

/// The name of the group of partition `number`.
pub fn group_name(number: u16) -> String {
    format!("{GROUP_PREFIX}{number}")
}

/// What a node knows about one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionStatus {
    /// From 1, in the order of creation.
    pub number: u16,
    /// The servers that have it or are getting it; the first should lead.
    pub servers: Vec<String>,
    /// Those of them that are getting it.
    pub joining: Vec<String>,
    /// Further servers, which have it until those are ready.
    pub leaving: Vec<String>,
    /// It was moved manually, and is not moved for balance.
    pub pinned: bool,
    /// The server that leads it.
    pub leader: Option<String>,
    /// Its revision, about a second ago.
    pub revision: u64,
    /// Its keys then.
    pub keys: u64,
    /// What is wrong with its replicas, each with its server.
    pub problems: Vec<(String, String)>,
}

/// How to split, see `Node::split`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitOptions {
    /// Confirms what `Node::check_split` lists.
    pub force: bool,
    /// For the first split of an undivided store: [`Layout::replicas`], or 0 for three.
    pub replicas: usize,
    /// Likewise [`Layout::everywhere`], or empty for the prefixes of locks, queues, logs and access tokens.
    pub everywhere: Vec<Vec<u8>>,
}

impl SplitOptions {
    pub fn layout(&self) -> Layout {
        const INTERNAL: [&[u8]; 3] = [b"\x01\x30\x21\x02quorate\0", b"\x01\x30\x21\x02quorate.", b"\x02_"];
        Layout {
            replicas: if self.replicas == 0 { 3 } else { self.replicas },
            split_keys: Vec::new(),
            everywhere: if self.everywhere.is_empty() {
                INTERNAL.map(Vec::from).into()
            } else {
                self.everywhere.clone()
            },
        }
    }
}
