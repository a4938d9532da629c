//! The replicated clock: the sum of the leader's ticks, measured on its monotonic clock. Without a wall clock, all
//! members expire the same keys at the same revision, and nothing expires while there is no leader.

use super::{ExpiryBudget, TICK_MAX_MS, sessions};
use crate::base::error::Failure;
use crate::base::machine::Committed;
use crate::base::planted::{self, Defect};
use crate::kv::commands::overlay::Overlay;
use crate::kv::record::clock::{Clock, INHERITED};
use crate::kv::record::mark::{AT, Mark, UNTIL};
use crate::kv::record::{EXPIRY, key_in};

/// The key range of the TTL index, including the keyspace byte.
const TIMED: ([u8; 2], [u8; 2]) = ([EXPIRY, AT], [EXPIRY, AT + 1]);

/// The first ticks of a term expire nothing, so that sessions can be renewed after a period without a leader.
const GRACE_TICKS: u64 = 2;

/// Advances the clock by `elapsed_ms` and expires what is overdue.
pub fn tick(
    overlay: &mut Overlay,
    command: &Committed,
    elapsed_ms: u64,
    budget: &mut ExpiryBudget,
) -> Result<(), Failure> {
    let (before, term) = (overlay.clock()?, command.term);
    let ticks = if before.term == term { before.ticks + 1 } else { 1 };
    let from = if ticks == 1 && planted::is(Defect::ClockBeginsAnew) { 0 } else { before.ms };
    // The parent partition may have counted this time already.
    let elapsed_ms = if before.term == INHERITED { 0 } else { elapsed_ms };
    let clock = Clock { ms: from + elapsed_ms.min(TICK_MAX_MS), term, ticks, ..before };
    overlay.set_clock(clock)?;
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
