//! Tells the node whether ticks and keepalives are needed.

use std::collections::BTreeSet;

use super::clock::{self, CLOCK};
use super::sessions::{self, ALL};
use crate::base::error::Failure;
use crate::kv::machine::KvMachine;
use crate::kv::overlay::Effects;
use crate::kv::record::{EXPIRY, key_in};
use crate::kv::shared::View;
use crate::runtime::watch;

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

/// How one `apply` call changes [`Lives`]. Renewals and ticks usually change nothing.
#[derive(Default)]
pub(in crate::kv) struct SummaryUpdate {
    timed: Option<bool>,
    begun: Vec<SessionId>,
    ended: BTreeSet<SessionId>,
}

impl SummaryUpdate {
    /// Fails with `Corrupt`.
    pub fn of(effects: &Effects) -> Result<SummaryUpdate, Failure> {
        let mut update = SummaryUpdate::default();
        for ((key, now), (_, before)) in effects.changed.iter().zip(&effects.before) {
            if key.strip_prefix(&[EXPIRY]) == Some(CLOCK) {
                let timed = clock::counts_any(now.clone())?;
                update.timed = (timed != clock::counts_any(before.clone())?).then_some(timed);
            } else if key.starts_with(&ALL.0) && before.is_none() {
                update.begun.push(sessions::parse_key(key)?);
            } else if key.starts_with(&ALL.0) && now.is_none() {
                update.ended.insert(sessions::parse_key(key)?);
            }
        }
        Ok(update)
    }

    pub fn publish(self, summary: &watch::Sender<Lives>) {
        if self.timed.is_none() && self.begun.is_empty() && self.ended.is_empty() {
            return;
        }
        summary.send_modify(|lives| {
            lives.timed = self.timed.unwrap_or(lives.timed);
            lives.sessions.retain(|session| !self.ended.contains(session));
            lives.sessions.extend(self.begun);
            // The stable sort is linear on input that is nearly sorted.
            lives.sessions.sort();
        });
    }
}

impl KvMachine {
    /// Publishes the summary of a state that was just opened or installed. Reads all sessions.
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
