//! The key ranges of a partitioned store ([`Layout`]), and the types for splitting and recovering its partitions.

pub(crate) mod backup;

pub use quorate_session::partitions::{
    Layout, PartitionStatus, RECOVERY_WARNING, RecoverFrom, SplitOptions, Survivor, Survivors, ZoneStatus, group_name,
};

/// A split in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitStatus {
    /// The partition that is being split, or 0 while an undivided store's keys move to its first partition.
    pub partition: u16,
    /// The new partition.
    pub child: u16,
    /// The split key.
    pub key: Vec<u8>,
    /// `starting`, `copying`, `sealing`, `purging` or `cancelling`.
    pub phase: &'static str,
    /// How much had been copied a moment ago.
    pub copied_bytes: u64,
    /// An estimate of how much there is to copy.
    pub total_bytes: u64,
    /// What delays the split.
    pub problem: Option<String>,
}
