//! What the leader logs in place of a write for which there is no space.
//!
//! ```text
//! command := 7 u8 · shortage u8   (1 disk space, 2 quota)
//! ```
//!
//! The command keeps the id of the write. So all replicas refuse it alike, and if an earlier copy of the write was
//! applied, they drop this one as a duplicate and the sender gets the original result.

use quorate_base::error::{Code, Failure};
use serde::{Deserialize, Serialize};

const TAG: u8 = 7;

/// What a server has run out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// Free space above its reserve.
    Disk = 1,
    /// Room below its quota.
    Quota = 2,
}

impl Shortage {
    /// The command's bytes.
    pub fn encode(self) -> [u8; 2] {
        [TAG, self as u8]
    }

    /// The command, if `body` is one of these.
    pub fn decode(body: &[u8]) -> Option<Shortage> {
        [Shortage::Disk, Shortage::Quota].into_iter().find(|shortage| body == shortage.encode())
    }

    /// The command's outcome.
    pub fn refusal(self) -> Failure {
        let (cause, remedy) = match self {
            Shortage::Disk => ("The cluster is out of disk space", "enlarge the disks"),
            Shortage::Quota => ("The store has reached its quota", "raise the quota"),
        };
        let message = format!("{cause}, so nothing was written. Delete data or {remedy}; writes then resume.");
        Failure::new(Code::NoSpace, message)
    }
}
