//! Tells the node whether ticks and keepalives are needed.

use std::collections::BTreeSet;

use quorate_base::error::Failure;
use quorate_base::runtime::watch;

use super::sessions::{self, ALL};
use crate::kv::commands::overlay::Effects;
use crate::kv::record::clock::{CLOCK, Clock};
use crate::kv::record::mark::SessionId;
use crate::kv::record::{EXPIRY, key_in};
use crate::kv::state::shared::View;

/// A summary of the store's TTLs and sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expiries {
    /// Whether any entry has a TTL.
    pub timed: bool,
    /// The sessions with entries, in order.
    pub sessions: Vec<SessionId>,
}

impl Expiries {
    /// The summary of a state that was just opened or installed. Reads all sessions.
    pub(in crate::kv) fn of(view: &View) -> Result<Expiries, Failure> {
        let timed = Clock::of(&view.get(&key_in(EXPIRY, CLOCK))?)?.timed > 0;
        let sessions = view.range(&ALL.0, &ALL.1).map(|item| sessions::parse_key(&item?.0));
        Ok(Expiries { timed, sessions: sessions.collect::<Result<_, Failure>>()? })
    }

    /// Whether the clock must keep ticking.
    pub fn need_time(&self) -> bool {
        self.timed || !self.sessions.is_empty()
    }
}

/// How one `apply` call changes [`Expiries`]. Renewals and ticks usually change nothing.
#[derive(Default)]
pub struct SummaryUpdate {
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
                let timed = Clock::of(now)?.timed > 0;
                update.timed = (timed != (Clock::of(before)?.timed > 0)).then_some(timed);
            } else if key.starts_with(&ALL.0) && before.is_none() {
                update.begun.push(sessions::parse_key(key)?);
            } else if key.starts_with(&ALL.0) && now.is_none() {
                update.ended.insert(sessions::parse_key(key)?);
            }
        }
        Ok(update)
    }

    pub fn publish(self, summary: &watch::Sender<Expiries>) {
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
