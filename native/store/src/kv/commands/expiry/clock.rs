//! The replicated clock: the sum of the leader's ticks, measured on its monotonic clock. Without a wall clock, all
//! members expire the same keys at the same revision, and nothing expires while there is no leader.
//!
//! A tick in a stamped batch counts the time since the stamp of the tick before it. Other commands in such batches do
//! not move the clock, but their stamps tell how far it is behind ([`now`]), so their deadlines need no slack.

use bytes::Buf;
use quorate_base::error::Failure;
use quorate_base::machine::Committed;
use quorate_base::planted::{self, Defect};

use super::{ExpiryBudget, TICK_MAX_MS, backlog, sessions};
use crate::kv::commands::overlay::Overlay;
use crate::kv::op::ImportPhase;
use crate::kv::record::clock::{Clock, Stamped};
use crate::kv::record::mark::{AT, MARK_BYTES, Mark, SCHEDULE, UNTIL};
use crate::kv::record::{EXPIRY, key_in};
use crate::kv::state::agenda::NextTick;

/// A term expires no session for this long, so that sessions can be renewed after a period without a leader.
const GRACE_MS: u64 = 1_000;

/// The time from the last tick to the stamp of `command`; `None` unless the same leader has stamped both.
fn since_tick(clock: &Clock, command: &Committed) -> Option<u64> {
    let last = clock.stamped.filter(|_| clock.term == command.term || planted::is(Defect::LateTickCounts))?;
    Some(command.stamp_ms?.saturating_sub(last.stamp_ms))
}

/// What the clock would show if `command` were a stamped tick.
pub fn now(overlay: &mut Overlay, command: &Committed) -> Result<u64, Failure> {
    let clock = overlay.clock()?;
    let behind = since_tick(&clock, command).filter(|_| !planted::is(Defect::DeadlineFromLastTick));
    Ok(clock.ms + behind.unwrap_or(0).min(TICK_MAX_MS))
}

/// Advances the clock to `stamp_ms` and expires what is overdue, sessions first.
pub fn stamped_tick(
    overlay: &mut Overlay,
    command: &Committed,
    stamp_ms: u64,
    budget: &mut ExpiryBudget,
) -> Result<(), Failure> {
    let before = overlay.clock()?;
    let term = command.term;
    let ticks = if before.term == term { before.ticks + 1 } else { 1 };
    let from = if ticks == 1 && planted::is(Defect::ClockBeginsAnew) { 0 } else { before.ms };
    let gap = since_tick(&before, command);
    let elapsed_ms = gap.unwrap_or(0).min(if planted::is(Defect::OutageCounts) { u64::MAX } else { TICK_MAX_MS });
    let ms = from + elapsed_ms;
    // A long gap was an outage too. It extends no grace period, or sessions would never expire on slow disks.
    let grace_until = match (gap, before.stamped) {
        (Some(gap), Some(last)) if gap <= TICK_MAX_MS || before.ms < last.grace_until => last.grace_until,
        _ => ms + GRACE_MS,
    };
    overlay.set_clock(Clock { ms, term, ticks, stamped: Some(Stamped { stamp_ms, grace_until }), ..before })?;
    let overdue = sessions::overdue(overlay, ms)?;
    overlay.coordination.agenda.next.expired_sessions = 0;
    if ms >= grace_until || planted::is(Defect::NoGracePeriod) {
        for session in &overdue {
            let loses_keys = sessions::is_about_to_lose_keys(overlay, *session)?;
            overlay.coordination.agenda.next.expired_sessions += u64::from(loses_keys);
        }
        budget.share(overdue, |budget, session| sessions::end(overlay, session, budget))?;
    }
    backlog::expire(overlay, AT, ms, elapsed_ms, budget)?;
    backlog::expire(overlay, UNTIL, command.time_ms, elapsed_ms, budget)
}

/// Notes when the leader should follow the tick `command` with another. What is still overdue is locked or waits for
/// room in its queue, and causes no tick, unless there is a `backlog`.
pub fn plan_next_tick(overlay: &mut Overlay, command: &Committed, backlog: bool) -> Result<(), Failure> {
    let Some(stamp_ms) = command.stamp_ms else { return Ok(()) };
    let term = command.term;
    let clock_ms = overlay.clock()?.ms;
    let mut next =
        NextTick { term, stamp_ms, clock_ms, deadline_ms: u64::MAX, epoch_ms: u64::MAX, ..NextTick::default() };
    if overlay.coordination.ownership.phase() == ImportPhase::Active {
        let agenda = &overlay.coordination.agenda;
        let epoch_ms = command.time_ms;
        next.deadline_ms = first_after(overlay, AT, clock_ms)?.min(agenda.session_after(clock_ms));
        next.epoch_ms = first_after(overlay, UNTIL, epoch_ms)?.min(first_after(overlay, SCHEDULE, epoch_ms)?);
        next.backlog = backlog || agenda.next.backlog;
        next.expired_sessions = agenda.next.expired_sessions;
    }
    overlay.coordination.agenda.next = next;
    Ok(())
}

/// The first deadline of the index `kind` in the second after `now`, or `u64::MAX`. A regular tick finds later ones.
fn first_after(overlay: &Overlay, kind: u8, now: u64) -> Result<u64, Failure> {
    let [from, to] = [1, TICK_MAX_MS].map(|ms| key_in(EXPIRY, &Mark::new(kind, now.saturating_add(ms), 0).key(b"")));
    Ok(overlay.keys(&from, &to, 1)?.pop().map_or(u64::MAX, |key| (&key[2..=MARK_BYTES]).get_u64()))
}
