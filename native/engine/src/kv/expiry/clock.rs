//! The replicated clock: the sum of the leader's ticks, measured on its monotonic clock. Without a wall clock, all
//! members expire the same keys at the same revision, and nothing expires while there is no leader.

use bytes::{Buf, BufMut};
use sled::IVec;

use super::mark::{AT, Mark, UNTIL};
use super::{ExpiryBudget, TICK_MAX_MS, sessions};
use crate::base::error::{Code, Failure};
use crate::base::machine::Committed;
use crate::base::planted::{self, Defect};
use crate::kv::overlay::Overlay;
use crate::kv::record::{EXPIRY, key_in};

/// The key range of the TTL index, including the keyspace byte.
const TIMED: ([u8; 2], [u8; 2]) = ([EXPIRY, AT], [EXPIRY, AT + 1]);
/// The key of the clock.
pub const CLOCK: &[u8] = &[4];
const CLOCK_BYTES: usize = 32;

/// The first ticks of a term expire nothing, so that sessions can be renewed after a period without a leader.
const GRACE_TICKS: u64 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Clock {
    ms: u64,
    term: u64,
    ticks: u64,
    /// Number of entries with a TTL.
    timed: u64,
}

/// Advances the clock by `elapsed_ms` and expires what is overdue.
pub fn tick(
    overlay: &mut Overlay,
    command: &Committed,
    elapsed_ms: u64,
    budget: &mut ExpiryBudget,
) -> Result<(), Failure> {
    let (before, term) = (read(overlay)?, command.term);
    let ticks = if before.term == term { before.ticks + 1 } else { 1 };
    let from = if ticks == 1 && planted::is(Defect::ClockBeginsAnew) { 0 } else { before.ms };
    let clock = Clock { ms: from + elapsed_ms.min(TICK_MAX_MS), term, ticks, ..before };
    write(overlay, clock)?;
    if ticks <= GRACE_TICKS {
        return expire_by_wall_clock(overlay, command.time_ms, budget);
    }
    // The next tick expires the rest.
    let _all = budget.remove(overlay, &TIMED.0, &key_in(EXPIRY, &Mark::at(clock.ms + 1).key(b"")))?;
    sessions::end_overdue(overlay, clock.ms, budget)?;
    expire_by_wall_clock(overlay, command.time_ms, budget)
}

/// `epoch_ms` comes from the log, so it is the same on all members.
fn expire_by_wall_clock(overlay: &mut Overlay, epoch_ms: u64, budget: &mut ExpiryBudget) -> Result<(), Failure> {
    let end = key_in(EXPIRY, &Mark::new(UNTIL, epoch_ms.saturating_add(1), 0).key(b""));
    budget.remove(overlay, &[EXPIRY, UNTIL], &end).map(drop)
}

/// The time of the `stored` clock. Fails with `Corrupt`.
pub fn time_of(stored: Option<IVec>) -> Result<u64, Failure> {
    Ok(stored.map(|stored| Clock::parse(&stored)).transpose()?.unwrap_or_default().ms)
}

/// The time, in milliseconds.
pub fn now(overlay: &mut Overlay) -> Result<u64, Failure> {
    Ok(read(overlay)?.ms)
}

/// Updates the count of entries with a TTL, given whether an entry had one `before` and has one `now`.
pub fn count(overlay: &mut Overlay, before: bool, now: bool) -> Result<(), Failure> {
    if before == now {
        return Ok(());
    }
    let clock = read(overlay)?;
    let timed = if now { clock.timed + 1 } else { clock.timed - 1 };
    write(overlay, Clock { timed, ..clock })
}

/// Whether any entry has a deadline, by the `stored` clock. Fails with `Corrupt`.
pub fn counts_any(stored: Option<IVec>) -> Result<bool, Failure> {
    Ok(stored.map(|stored| Clock::parse(&stored)).transpose()?.is_some_and(|clock| clock.timed > 0))
}

fn write(overlay: &mut Overlay, clock: Clock) -> Result<(), Failure> {
    overlay.set(EXPIRY, CLOCK, Some(clock.store()))
}

fn read(overlay: &mut Overlay) -> Result<Clock, Failure> {
    overlay.found(EXPIRY, CLOCK)?.map_or(Ok(Clock::default()), |stored| Clock::parse(&stored))
}

impl Clock {
    fn store(&self) -> IVec {
        let mut out = Vec::with_capacity(CLOCK_BYTES);
        [self.ms, self.term, self.ticks, self.timed].iter().for_each(|n| out.put_u64_le(*n));
        IVec::from(out)
    }

    fn parse(mut stored: &[u8]) -> Result<Clock, Failure> {
        if stored.len() != CLOCK_BYTES {
            let message = format!("The store's clock has {} bytes instead of {CLOCK_BYTES}.", stored.len());
            return Err(Failure::new(Code::Corrupt, message));
        }
        let mut number = || stored.get_u64_le();
        Ok(Clock { ms: number(), term: number(), ticks: number(), timed: number() })
    }
}
