//! Moves keys from a [`parent`] partition to a [`child`] while they are in use.
//!
//! The parent's [`change_log`] is replicated state, unlike the watch history. A copy therefore survives any write load,
//! failover, restart or restore without starting over.

pub mod change_log;
pub mod child;
pub mod obstacles;
mod parent;

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::limits::{BATCH_BYTES_MAX, DELETE_RANGE_MAX};
use quorate_base::machine::Committed;

use super::overlay::Overlay;
use super::step::{Abort, answer};
use crate::kv::op::SplitOp;
use crate::kv::record::coordination::Bounds;
use crate::kv::record::{SharedBytes, just_after};

/// The encoded outcome of `step`.
pub fn execute(overlay: &mut Overlay, command: &Committed, step: SplitOp) -> Result<Bytes, Abort> {
    let revision = command.index;
    match step {
        SplitOp::Track { attempt, span } => answer(parent::track(overlay, attempt, span, revision)),
        SplitOp::Untrack { attempt } => answer(parent::untrack(overlay, attempt, command.time_ms)),
        SplitOp::Seal { attempt } => answer(parent::seal(overlay, attempt, command)),
        SplitOp::Purge { sealed, max_keys } => answer(parent::purge(overlay, sealed, max_keys as usize, revision)),
        SplitOp::Clear { attempt } => answer(child::clear(overlay, attempt)),
        SplitOp::Import(import) => answer(child::import(overlay, &import)),
        SplitOp::Open(opening) => answer(child::open(overlay, &opening, revision)),
        SplitOp::Activate => answer(child::activate(overlay)),
    }
}

/// The next stored keys to delete in the ascending `ranges`: at most `max` (0: as many as allowed), and none at the
/// end. Advances `next`, so that no batch has to skip the tombstones of those before it.
fn next_batch(
    overlay: &Overlay,
    ranges: &[Bounds],
    next: &mut Vec<u8>,
    max: usize,
) -> Result<Vec<SharedBytes>, Failure> {
    let max = if max == 0 { DELETE_RANGE_MAX } else { max.min(DELETE_RANGE_MAX) };
    for (from, to) in ranges {
        let keys = overlay.keys_within(from.max(next), to, max, 4 * BATCH_BYTES_MAX)?;
        if let Some(last) = keys.last() {
            *next = just_after(last);
            return Ok(keys);
        }
    }
    Ok(Vec::new())
}

/// Deletes the [`next_batch`]; true if nothing was left.
fn delete_batch(overlay: &mut Overlay, ranges: &[Bounds], next: &mut Vec<u8>) -> Result<bool, Failure> {
    let keys = next_batch(overlay, ranges, next, 0)?;
    keys.iter().try_for_each(|key| overlay.transfer(key, None))?;
    Ok(keys.is_empty())
}
