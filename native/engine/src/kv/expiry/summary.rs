//! What the node must know to keep time and sessions going.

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

/// What ends by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lives {
    /// Some entries end at a time of their own.
    pub timed: bool,
    /// The sessions with entries, in order.
    pub sessions: Vec<SessionId>,
}

impl Lives {
    /// Whether the clock must go on.
    pub fn need_time(&self) -> bool {
        self.timed || !self.sessions.is_empty()
    }
}

impl KvMachine {
    /// Publishes what ends by itself in the present state.
    pub(in crate::kv) fn publish_expiry_summary(&self) -> Result<(), Failure> {
        let visible = self.shared.visible.read();
        // The store may be behind what readers have seen, and still needs its time.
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
