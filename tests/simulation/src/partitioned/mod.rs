//! A partitioned key-value store.
//!
//! Ordinary clients keep their keys in the root group, under the usual invariants. Partitions have [`users`] on every
//! node, whose results a `ledger` checks. `replicas` inspects the groups, and `settling` checks convergence at the end.

mod ledger;
pub(crate) mod operations;
mod replicas;
pub(crate) mod settling;
pub mod users;

use std::path::{Path, PathBuf};

use quorate_engine::coordination::LOCKS;
use quorate_engine::datadir::group_dir;
use quorate_engine::partitions::{Layout, group_name};

pub(crate) use replicas::Replicas;

/// The most partitions of a run.
pub const PARTITIONS_MAX: u16 = 4;

/// Where the node with the data directory `data` has its replica of `partition`.
pub fn directory(data: &Path, partition: u16) -> PathBuf {
    group_dir(data, &group_name(partition))
}

/// The settings of a run with partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partitioning {
    /// How many there are.
    pub partitions: u16,
    /// How many servers have each.
    pub replicas: usize,
    /// After how long without an answer a server loses its replicas, in ms.
    pub replace_after_ms: u64,
    /// Mean pause between two operations on a node, in ms.
    pub think_ms: u64,
}

impl Partitioning {
    /// Keys begin with the number of their partition; those of locks, or that begin with a letter, are in none.
    pub fn layout(&self) -> Layout {
        let split_keys = (2..=self.partitions).map(|number| number.to_string().into()).collect();
        let everywhere = [LOCKS.to_vec()].into_iter().chain((b'a'..=b'z').map(|letter| vec![letter])).collect();
        Layout { replicas: self.replicas, split_keys, everywhere }
    }
}
