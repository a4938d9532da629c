//! Commands that only logs from below the baseline contain. They are replayed, so their effects must never change.

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::limits::{DELETE_RANGE_MAX, ENTRY_BYTES_MAX};
use quorate_base::machine::Committed;
use quorate_base::planted::{self, Defect};

use super::expiry::{ExpiryBudget, TICK_MAX_MS, sessions};
use super::overlay::Overlay;
use super::queues::entries::has_header;
use super::step::{Abort, Step};
use crate::kv::op::{Lifetime, Written, check_key};
use crate::kv::record::clock::{Clock, INHERITED};
use crate::kv::record::mark::{AT, Mark, UNTIL};
use crate::kv::record::{EXPIRY, key_in};

/// The key range of the TTL index, including the keyspace byte.
const TIMED: ([u8; 2], [u8; 2]) = ([EXPIRY, AT], [EXPIRY, AT + 1]);

/// The first ticks of a term expire nothing, so that sessions can be renewed after a period without a leader.
const GRACE_TICKS: u64 = 2;

/// The tick of a batch without a stamp: advances the clock by `elapsed_ms` and expires what is overdue.
pub(super) fn tick(
    overlay: &mut Overlay,
    command: &Committed,
    elapsed_ms: u64,
    budget: &mut ExpiryBudget,
) -> Result<(), Failure> {
    let before = overlay.clock()?;
    let term = command.term;
    let ticks = if before.term == term { before.ticks + 1 } else { 1 };
    let from = if ticks == 1 && planted::is(Defect::ClockBeginsAnew) { 0 } else { before.ms };
    // The parent partition may have counted this time already.
    let elapsed_ms = if before.term == INHERITED { 0 } else { elapsed_ms };
    let clock = Clock { ms: from + elapsed_ms.min(TICK_MAX_MS), term, ticks, stamped: None, ..before };
    overlay.set_clock(clock)?;
    if ticks <= GRACE_TICKS {
        return expire_by_wall_clock(overlay, command.time_ms, budget);
    }
    // The next tick expires the rest.
    let _all = budget.remove(overlay, &TIMED.0, &key_in(EXPIRY, &Mark::at(clock.ms + 1).key(b"")))?;
    for session in sessions::overdue(overlay, clock.ms)? {
        sessions::end(overlay, session, budget)?;
    }
    expire_by_wall_clock(overlay, command.time_ms, budget)
}

/// `epoch_ms` comes from the log, so it is the same on all members.
fn expire_by_wall_clock(overlay: &mut Overlay, epoch_ms: u64, budget: &mut ExpiryBudget) -> Result<(), Failure> {
    let end = key_in(EXPIRY, &Mark::new(UNTIL, epoch_ms.saturating_add(1), 0).key(b""));
    budget.remove(overlay, &[EXPIRY, UNTIL], &end).map(drop)
}

/// See [`Write::PutAside`](crate::kv::op::Write::PutAside).
pub fn put_aside(step: &mut Step, key: &[u8], value: &[u8], ms: u64, home: &[u8]) -> Result<Written, Abort> {
    Ok(Written::Existed(step.put_aside(key, value, Lifetime::Ttl(ms), home)?))
}

/// The end of an append with [`Append::aside`](crate::kv::op::Append::aside).
pub fn append_aside(step: &mut Step, key: &[u8], value: &[u8], ms: u64, home: &[u8]) -> Result<Written, Abort> {
    check_key(key).map_err(Abort::Refused)?;
    step.put_aside(key, value, Lifetime::Ttl(ms), home)?;
    Ok(Written::Appended(Bytes::copy_from_slice(key)))
}

/// See [`Write::Take`](crate::kv::op::Write::Take).
pub fn take(step: &mut Step, prefix: &[u8], aside: &[u8], max: u32) -> Result<Written, Abort> {
    let max = if max == 0 { step.budget.removals } else { step.budget.removals.min(max as usize) };
    let found = step.overlay.first_keys(prefix, max)?;
    let mut taken: Vec<(Bytes, Bytes)> = Vec::with_capacity(found.len());
    if !found.is_empty() {
        // The session is extended even if no entry fits the budget.
        step.mark(Lifetime::Session)?;
    }
    for full in found {
        let home = &full[1..];
        let Some(value) = step.value(home)? else { continue };
        let value = taken_once_more(&value);
        let budget = &mut step.budget;
        // The first entry is exempt from the size budget.
        let first = budget.found_bytes == ENTRY_BYTES_MAX && budget.removals == DELETE_RANGE_MAX;
        if value.len() > budget.found_bytes && !first {
            break;
        }
        budget.found_bytes = budget.found_bytes.saturating_sub(value.len());
        budget.removals -= 1;
        let key = [aside, &home[prefix.len()..]].concat();
        check_key(&key).map_err(Abort::Refused)?;
        if !planted::is(Defect::TakenStaysReady) {
            step.delete(home)?;
        }
        step.put_aside(&key, &value, Lifetime::Session, home)?;
        taken.push((key.into(), value.into()));
    }
    Ok(Written::Taken(taken))
}

/// `value` with its delivery count incremented; unchanged if it has no header.
fn taken_once_more(value: &[u8]) -> Vec<u8> {
    let mut value = value.to_vec();
    if has_header(&value)
        && let Some(taken) = value[1..].first_chunk_mut::<4>()
    {
        *taken = u32::from_le_bytes(*taken).saturating_add(1).to_le_bytes();
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::commands::queues::entries::Header;
    use crate::kv::record::totals::Sums;

    #[test]
    fn only_numbered_values_count_how_often_they_were_taken() {
        let header = Header { sums: Sums { count: 1, bytes: 2, weight: 3 }, suspect: true, ..Header::default() };
        let taken = taken_once_more(&taken_once_more(&header.join(b"x")));
        assert_eq!(Header::split(&taken), (Header { taken: 2, ..header }, &b"x"[..]));
        for other in [&b""[..], b"\x04", b"\x01plain text that is longer than the numbers"] {
            assert_eq!(taken_once_more(other), other);
        }
    }
}
