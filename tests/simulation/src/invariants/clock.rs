//! A model of the store's replicated clock, for the checks of expiry and of queues.

use quorate_engine::kv::op::ExpiryOp;

use super::{Stored, What};

/// No tick counts for more, in ms. The engine adds it to sessions, and to deadlines before cluster version 3.
pub const TICK_MAX_MS: u64 = 1_000;
/// These unstamped ticks of a leader expire nothing.
const GRACE_TICKS: u64 = 2;
/// For this long after an election or an outage, stamped ticks expire no session.
const GRACE_MS: u64 = 1_000;

/// What a tick expires.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tick {
    /// Deadlines by the wall clock. False only for the tick of a deposed leader.
    pub counts: bool,
    /// TTLs, delays and leases.
    pub ttls: bool,
    /// Sessions.
    pub sessions: bool,
}

/// What the leaders' ticks have counted.
#[derive(Debug, Default)]
pub struct Clock {
    /// The time at the last tick.
    pub ms: u64,
    term: u64,
    ticks: u64,
    stamp_ms: Option<u64>,
    grace_until: u64,
}

impl Clock {
    fn gap(&self, stored: &Stored) -> Option<u64> {
        Some(stored.stamp_ms?.saturating_sub(self.stamp_ms.filter(|_| self.term == stored.term)?))
    }

    /// The time of a command.
    pub fn now(&self, stored: &Stored) -> u64 {
        self.ms + self.gap(stored).unwrap_or(0).min(TICK_MAX_MS)
    }

    /// The deadline of a TTL or a delay of zero that a command sets.
    pub fn start(&self, stored: &Stored) -> u64 {
        self.now(stored) + if stored.stamp_ms.is_some() { 1 } else { TICK_MAX_MS }
    }

    /// Advances the clock if the command is a tick.
    pub fn tick(&mut self, stored: &Stored) -> Option<Tick> {
        let What::ExpiryOp { upkeep: ExpiryOp::Tick { term, elapsed_ms }, .. } = stored.what else { return None };
        if term != stored.term {
            return Some(Tick::default());
        }
        let is_stamped = stored.stamp_ms.is_some();
        let in_grace = self.ms < self.grace_until;
        let interrupted = self.gap(stored).is_none_or(|gap| gap > TICK_MAX_MS && !in_grace);
        self.ms = if is_stamped { self.now(stored) } else { self.ms + elapsed_ms.min(TICK_MAX_MS) };
        self.ticks = if self.term == term { self.ticks + 1 } else { 1 };
        (self.term, self.stamp_ms) = (term, stored.stamp_ms);
        if interrupted {
            self.grace_until = self.ms + GRACE_MS;
        }
        let ttls = is_stamped || self.ticks > GRACE_TICKS;
        Some(Tick { counts: true, ttls, sessions: if is_stamped { self.ms >= self.grace_until } else { ttls } })
    }
}
