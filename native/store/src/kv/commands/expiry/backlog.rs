//! Expires the due entries of an index of deadlines, so that a large backlog does not hold up other timers.
//!
//! The oldest entries go first. If more are due, a second budget is shared among *runs*: the jobs of one queue, or the
//! other keys, that have the same deadline. Those that have just fallen due get a share, however many are ahead.

use std::collections::BTreeSet;

use quorate_base::error::Failure;

use super::ExpiryBudget;
use crate::kv::commands::overlay::Overlay;
use crate::kv::op::QUEUES;
use crate::kv::record::mark::{MARK_BYTES, Mark};
use crate::kv::record::{EXPIRY, end_of_prefix, key_in};

// Members must agree on these numbers: others need a new cluster version.
/// The entries of each of the two budgets. A tick should take a few milliseconds.
const ENTRIES: usize = 1_024;
/// The bytes that each budget may requeue.
const BYTES: usize = 4 << 20;
/// How many of the oldest runs get a share, and how many of those that have just fallen due.
const RUNS: usize = 32;
/// What follows the name of the queue in the key of a delayed job, and of a claimed one (`queues::layout`).
const STATES: [&[u8]; 2] = [b"\x21\x01later\0", b"\x21\x01held\0"];

/// Expires entries of the index `kind` that are due at `now`, `elapsed_ms` after the last tick.
pub fn expire(
    overlay: &mut Overlay,
    kind: u8,
    now: u64,
    elapsed_ms: u64,
    budget: &mut ExpiryBudget,
) -> Result<(), Failure> {
    let at = |time| key_in(EXPIRY, &Mark::new(kind, time, 0).key(b""));
    let floor = key_in(EXPIRY, overlay.coordination.agenda.floor(kind));
    let end = at(now.saturating_add(1));
    let Some(first) = overlay.keys(&floor, &end, 1)?.pop() else {
        *overlay.coordination.agenda.floor(kind) = floor.max(end)[1..].to_vec();
        return Ok(());
    };
    *overlay.coordination.agenda.floor(kind) = first[1..].to_vec();
    (budget.left, budget.bytes_left) = (ENTRIES, BYTES);
    if budget.remove(overlay, &first, &end)? || (budget.left > 0 && budget.bytes_left > 0) {
        return Ok(());
    }
    let mut runs = BTreeSet::new();
    for mut from in [first.to_vec(), at(now.saturating_sub(elapsed_ms)).max(first.to_vec())] {
        for _ in 0..RUNS {
            let Some(key) = overlay.keys(&from, &end, 1)?.pop() else { break };
            from = end_of_run(&key);
            runs.insert((key.to_vec(), from.clone()));
        }
    }
    (budget.left, budget.bytes_left) = (ENTRIES, BYTES);
    // The newest first: a single large value may use up the bytes.
    let runs: Vec<_> = runs.into_iter().rev().collect();
    budget.share(runs, |budget, (from, to)| budget.remove(overlay, &from, &to).map(drop))
}

/// The first index key after the run of `indexed`.
fn end_of_run(indexed: &[u8]) -> Vec<u8> {
    let (mark, key) = indexed.split_at(1 + MARK_BYTES);
    if key < QUEUES {
        return [mark, QUEUES].concat();
    }
    if !key.starts_with(QUEUES) {
        return end_of_prefix(mark);
    }
    let state_end = |state: &&[u8]| Some(key.windows(state.len()).position(|part| part == *state)? + state.len());
    end_of_prefix(&indexed[..mark.len() + STATES.iter().find_map(state_end).unwrap_or(key.len())])
}
