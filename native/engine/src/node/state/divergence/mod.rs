//! Detects replicas whose states differ. Each node takes digests of its own state ([`own`]), exchanges them with the
//! others (`digest_exchange`), and compares those of the same index ([`table`]). Every node names the members that
//! differ from a majority.
//!
//! Digests are comparable if they are of the same index, whatever triggered them. So nodes that take digests at
//! different moments compare less often, but never wrongly.
//!
//! Replicas that applied different numbers of commands may never take a digest at the same index. So nodes also compare
//! *positions*: which index they had reached at a log entry. A position is a [`Digest`] whose `index` counts log
//! entries and whose `hash` is the user-visible index.

mod own;
mod table;

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use self::own::Own;
use self::table::Table;
use crate::snapshot::OpenSnapshot;

pub use self::own::BatchClock;
pub use self::table::Range;

/// How many digests are kept of each member, newest first.
const DIGESTS_KEPT: usize = 16;

/// A digest of the state after the command `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The index that users see.
    pub index: u64,
    /// 64 bits that depend on all of the state.
    pub hash: u64,
}

/// A member whose state is not what it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diverged {
    /// Its raft id.
    pub node: u64,
    /// Its name.
    pub server: String,
    /// The last index at which it agreed, 0 when none is known.
    pub from: u64,
    /// The first index at which it did not.
    pub to: u64,
    /// False when members differ and no majority shows which is right: then all of them are named.
    pub certain: bool,
}

/// A snapshot that this node has asked for.
pub struct Expected {
    /// Distinguishes it from openraft's snapshots.
    pub token: u64,
    /// Gets the snapshot.
    pub taken: oneshot::Sender<OpenSnapshot>,
}

/// What a node knows about its own state and the others'.
#[derive(Default)]
pub struct Divergence {
    /// The digests of this node's own state.
    pub own: Arc<Own>,
    /// All members' digests.
    pub table: Mutex<Table>,
    /// All members' positions.
    pub positions: Mutex<Table>,
    /// The members that differ.
    pub diverged: Mutex<Vec<Diverged>>,
    /// Held while this node's state is being replaced.
    pub rebuilding: tokio::sync::Mutex<()>,
    /// The snapshot that is to replace it.
    pub expected: Mutex<Option<Expected>>,
}

impl Divergence {
    /// The members that differ, ordered by raft id.
    pub fn diverged(&self) -> Vec<Diverged> {
        self.diverged.lock().clone()
    }

    /// The last index at which the state of `node` is known to match the majority's; 0 for none.
    pub fn agreed(&self, node: u64) -> u64 {
        self.table.lock().agreed(node)
    }
}
