//! The commands of the partition that gives up keys.

use quorate_base::error::Failure;
use quorate_base::machine::Committed;
use quorate_base::planted::{self, Defect};

use super::{change_log, delete_batch, next_batch, obstacles};
use crate::kv::commands::overlay::Overlay;
use crate::kv::commands::step::{Abort, invalid};
use crate::kv::commands::{admission, waiters};
use crate::kv::op::{Footprint, Seal, Span};
use crate::kv::record::coordination::{
    Bounds, CHANGE, TRACKING, TRACKING_HEALTH, Tracking, TrackingHealth, Waiting, bounds, change_key, seal_key,
};
use crate::kv::record::{DATA, EXPIRY, TOTAL, key_in};

pub fn track(overlay: &mut Overlay, attempt: u64, span: Span, revision: u64) -> Result<(), Abort> {
    let ownership = &overlay.coordination.ownership;
    ownership.check_open().map_err(Abort::Refused)?;
    if ownership.seal_of(attempt).is_some() {
        return Ok(());
    }
    if attempt <= ownership.tracking.attempt {
        return ownership.tracked(attempt).map(drop).map_err(Abort::Refused);
    }
    if ownership.moved.overlaps(&span) {
        return Err(invalid("Some of these keys have already moved to another partition. Repeat the split."));
    }
    overlay.set(EXPIRY, &[TRACKING_HEALTH], None)?;
    Ok(set_tracking(overlay, Tracking { attempt, span: Some(span), since: revision, next_deleted: Vec::new() })?)
}

pub fn untrack(overlay: &mut Overlay, attempt: u64, now_ms: u64) -> Result<bool, Abort> {
    let ownership = &overlay.coordination.ownership;
    if ownership.seal_of(attempt).is_some() {
        return Err(invalid(
            "The split has reached its cutover and can no longer be cancelled. Wait for it to finish.",
        ));
    }
    if attempt < ownership.tracking.attempt {
        return Ok(true);
    }
    let mut tracking = Tracking { attempt, span: None, ..ownership.tracking.clone() };
    let done = delete_batch(overlay, &[changes_before(u64::MAX)], &mut tracking.next_deleted)?;
    set_tracking(overlay, tracking)?;
    waiters::leave(overlay, Waiting::Seal, Footprint::default(), now_ms)?;
    Ok(done)
}

pub fn seal(overlay: &mut Overlay, attempt: u64, command: &Committed) -> Result<u64, Abort> {
    if let Some(seal) = overlay.coordination.ownership.seal_of(attempt) {
        return Ok(seal.revision);
    }
    let span = overlay.coordination.ownership.tracked(attempt).map_err(Abort::Refused)?.clone();
    let health: TrackingHealth = overlay.load(&[TRACKING_HEALTH])?;
    if let Some(reason) = health.obstacle.or(obstacles::structure(&span, |from, to, max| overlay.keys(from, to, max))?)
    {
        // The driver cancels now, so a delayed copy of this command must not succeed.
        change_log::obstruct(overlay, reason.clone())?;
        return Err(invalid(&reason));
    }
    let footprint = Footprint::exclusive(span.clone());
    if overlay.coordination.unsettled.conflicts(&footprint) && !planted::is(Defect::SealIgnoresIntents) {
        waiters::join(overlay, Waiting::Seal, footprint, command.time_ms)?;
        return Err(admission::busy());
    }
    waiters::leave(overlay, Waiting::Seal, footprint, command.time_ms)?;
    tracing::debug!("Split {attempt} is sealed at revision {}.", command.index);
    set_tracking(overlay, Tracking { attempt, ..Tracking::default() })?;
    overlay.coordination.ownership_mut().purged_bytes = 0;
    set_seal(overlay, Seal { attempt, span, revision: command.index, purged: false, next_purged: Vec::new() })?;
    Ok(command.index)
}

pub fn purge(overlay: &mut Overlay, sealed: u64, max_keys: usize, revision: u64) -> Result<bool, Abort> {
    let seal = overlay.coordination.ownership.seals.iter().find(|seal| seal.revision == sealed).cloned();
    let mut seal = seal.ok_or_else(|| invalid(&format!("No keys were sealed at revision {sealed}.")))?;
    let moved = seal.span.ranges();
    let ranges = [bounds(DATA, moved), bounds(TOTAL, moved), vec![changes_before(sealed)]].concat();
    let keys = next_batch(overlay, &ranges, &mut seal.next_purged, max_keys)?;
    for key in &keys {
        if key[0] == DATA {
            let bytes = overlay.get(&key[1..])?.map_or(0, |stored| key.len() + stored.len());
            overlay.coordination.ownership_mut().purged_bytes += bytes as u64;
        }
        if planted::is(Defect::PurgeEmitsEvents) && key[0] == DATA {
            overlay.delete(&key[1..], revision)?;
        }
        overlay.transfer(key, None)?;
    }
    set_seal(overlay, Seal { purged: keys.is_empty(), ..seal })?;
    Ok(keys.is_empty())
}

fn changes_before(revision: u64) -> Bounds {
    (vec![EXPIRY, CHANGE], key_in(EXPIRY, &change_key(revision, b"")))
}

fn set_tracking(overlay: &mut Overlay, tracking: Tracking) -> Result<(), Failure> {
    overlay.save(&[TRACKING], &tracking)?;
    overlay.coordination.ownership_mut().tracking = tracking;
    Ok(())
}

/// Adds `seal`, or replaces the one with its revision.
fn set_seal(overlay: &mut Overlay, seal: Seal) -> Result<(), Failure> {
    let mut seals = overlay.coordination.ownership.seals.clone();
    debug_assert!(
        seals.iter().all(|other| other.revision == seal.revision || !other.span.overlaps(&seal.span)),
        "a key moves out of a partition once"
    );
    let position = seals.iter().position(|other| other.revision == seal.revision).unwrap_or(seals.len());
    overlay.save(&seal_key(position), &seal)?;
    match seals.get_mut(position) {
        Some(former) => *former = seal,
        None => seals.push(seal),
    }
    overlay.coordination.ownership_mut().set_seals(seals);
    Ok(())
}
