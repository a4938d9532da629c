//! The data model of a partitioned store: key ranges ([`Layout`]), their assignment to servers (`map`), balancing
//! (`placement`) and the `backup` format. `node::partitions` acts on it.

pub(crate) mod backup;
mod layout;
pub(crate) mod map;
pub(crate) mod placement;
pub(crate) mod recovery;
pub(crate) mod splits;

pub use layout::Layout;
pub(crate) use layout::{EVERYWHERE, Piece, Routes, Split, end_of, hex};
pub use recovery::{RECOVERY_WARNING, RecoverFrom, Survivor, Survivors};

/// What the names of the partitions' groups begin with.
pub(crate) const GROUP_PREFIX: &str = "partition-";

/// The kind of state machine that the data directories of such a store record.
pub(crate) const MACHINE: &str = "key-value store with partitions (:replicas, :split-at)";

/// The name of the group of partition `number`.
pub fn group_name(number: u16) -> String {
    format!("{GROUP_PREFIX}{number}")
}

/// What a node knows about one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionStatus {
    /// From 1, in the order of the keys.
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
