//! Tells the node whether ticks and keepalives are needed.

use super::clock::{self, CLOCK};
use super::sessions::{self, ALL};
use crate::base::error::Failure;
use crate::kv::machine::KvMachine;
use crate::kv::record::{EXPIRY, key_in};
use crate::kv::shared::View;

/// A session: one incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    /// The node's id.
    pub node: u64,
    /// Its incarnation.
    pub incarnation: u64,
}

/// A summary of the store's TTLs and sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lives {
    /// Whether any entry has a TTL.
    pub timed: bool,
    /// The sessions with entries, in order.
    pub sessions: Vec<SessionId>,
}

impl Lives {
    /// Whether the clock must keep ticking.
    pub fn need_time(&self) -> bool {
        self.timed || !self.sessions.is_empty()
    }
}

/// Whether [`Lives`] depends on this key, given with its keyspace byte.
pub fn affects_summary(key: &[u8]) -> bool {
    key.starts_with(&ALL.0) || key.strip_prefix(&[EXPIRY]) == Some(CLOCK)
}

impl KvMachine {
    /// Publishes the summary of the current state.
    pub(in crate::kv) fn publish_expiry_summary(&self) -> Result<(), Failure> {
        let visible = self.shared.visible.read();
        // Ticks are needed even while the store lags behind what readers have seen.
        let view = View { layers: &visible.layers, db: &self.db };
        let timed = clock::counts_any(view.get(&key_in(EXPIRY, CLOCK))?)?;
        let sessions: Result<_, Failure> =
            view.range(&ALL.0, &ALL.1).map(|item| sessions::parse_key(&item?.0)).collect();
        let lives = Lives { timed, sessions: sessions? };
        drop(visible);
        self.shared.lives.send_if_modified(|present| {
            let changed = *present != lives;
            *present = lives;
            changed
        });
        Ok(())
    }
}
