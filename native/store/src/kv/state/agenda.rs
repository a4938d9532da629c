//! What the machine remembers about deadlines, so that a tick reads only what is due and the leader knows when to tick.
//!
//! It holds lower bounds only, and is not replicated: a rolled-back command may leave a bound too low, which costs a
//! read or a tick, but never changes the effect of a command.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;

use crate::kv::record::mark::{AT, MARK_BYTES, SCHEDULE, SESSION, SessionId, UNTIL};

/// When the store needs its next tick. The default is "now", for a store that has not looked yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NextTick {
    /// The term of the last stamped tick.
    pub term: u64,
    /// Its stamp.
    pub stamp_ms: u64,
    /// The replicated clock after that tick.
    pub clock_ms: u64,
    /// The next deadline by that clock. It may be `u64::MAX` if a regular tick comes first.
    pub deadline_ms: u64,
    /// The same by the wall clock.
    pub epoch_ms: u64,
    /// That tick ran out of budget.
    pub backlog: bool,
    /// The size of the jobs that it enqueued.
    pub added_bytes: u64,
    /// The sessions that it found overdue while they still had keys.
    pub expired_sessions: u64,
}

/// Lower bounds on the deadlines in the expiry keyspace.
#[derive(Default)]
pub struct Agenda {
    pub next: NextTick,
    /// The last tick found overdue keys that a transaction had locked.
    pub locked: bool,
    /// For each index of deadlines, a key below which it is empty. Scans start there, past the tombstones.
    floors: BTreeMap<u8, Vec<u8>>,
    /// Each session, by a time before which it does not expire. Renewals leave that as it is.
    sessions: BTreeSet<(u64, SessionId)>,
    session_bounds: BTreeMap<SessionId, u64>,
}

impl Agenda {
    /// Notes that a record of the expiry keyspace was written. `key` has no keyspace byte.
    pub fn note(&mut self, key: &[u8], stored: &[u8]) {
        let Some((&kind, mut numbers)) = key.split_first().filter(|_| key.len() >= MARK_BYTES) else { return };
        let first = numbers.get_u64();
        match (kind, stored.first_chunk()) {
            (AT, _) => self.next.deadline_ms = self.next.deadline_ms.min(first),
            (UNTIL | SCHEDULE, _) => self.next.epoch_ms = self.next.epoch_ms.min(first),
            (SESSION, Some(deadline)) => {
                let deadline = u64::from_le_bytes(*deadline);
                self.next.deadline_ms = self.next.deadline_ms.min(deadline);
                self.note_session(SessionId { node: first, incarnation: numbers.get_u64() }, deadline);
            }
            _ => {}
        }
        if let Some(floor) = self.floors.get_mut(&kind).filter(|floor| key < floor.as_slice()) {
            *floor = key.to_vec();
        }
    }

    /// Asks for a tick, because something that was held up may now expire.
    pub fn hurry(&mut self) {
        self.next.deadline_ms = 0;
    }

    /// The index `kind` has no key below this one.
    pub fn floor(&mut self, kind: u8) -> &mut Vec<u8> {
        self.floors.entry(kind).or_insert_with(|| vec![kind])
    }

    pub fn note_session(&mut self, session: SessionId, deadline: u64) {
        let bound = self.session_bounds.entry(session).or_insert(deadline);
        if deadline <= *bound {
            self.sessions.remove(&(std::mem::replace(bound, deadline), session));
            self.sessions.insert((deadline, session));
        }
    }

    /// Forgets the sessions that may expire by `time`. The caller notes again those that exist.
    pub fn take_sessions(&mut self, time: u64) -> Vec<SessionId> {
        let mut taken = Vec::new();
        while let Some(&(bound, session)) = self.sessions.first()
            && bound <= time
        {
            self.sessions.pop_first();
            self.session_bounds.remove(&session);
            taken.push(session);
        }
        taken
    }

    /// The first time after `time` at which a session may expire.
    pub fn session_after(&self, time: u64) -> u64 {
        let from = (time.saturating_add(1), SessionId { node: 0, incarnation: 0 });
        self.sessions.range(from..).next().map_or(u64::MAX, |(bound, _)| *bound)
    }
}
