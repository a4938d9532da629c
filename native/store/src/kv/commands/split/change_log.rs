//! Logs which keys change while they are copied. It has no values, and only the last write of a key.

use quorate_base::error::Failure;
use quorate_base::limits::SPLIT_DELETIONS_MAX;

use super::obstacles;
use crate::kv::commands::overlay::Overlay;
use crate::kv::record::coordination::{TRACKING_HEALTH, TrackingHealth, change_key};
use crate::kv::record::mark::PRESENT;
use crate::kv::record::{EXPIRY, Record, SharedBytes};
use crate::kv::watch::history::Change;

/// Logs the `change` of an entry that was `former`, if its key is tracked.
pub fn record(overlay: &mut Overlay, change: &Change, former: Option<&[u8]>) -> Result<(), Failure> {
    let tracking = &overlay.coordination.ownership.tracking;
    let key = change.user_key();
    if !tracking.span.as_ref().is_some_and(|span| span.contains(key)) {
        return Ok(());
    }
    if let Some(former) = former.map(Record::parse).transpose()?.filter(|former| former.modified > tracking.since) {
        overlay.set(EXPIRY, &change_key(former.modified, key), None)?;
    }
    if change.stored.is_none() {
        let health: TrackingHealth = overlay.load(&[TRACKING_HEALTH])?;
        if health.deletions >= SPLIT_DELETIONS_MAX {
            let reason = "Too many keys were deleted while the split was copying. Repeat it when there is less load.";
            return obstruct(overlay, reason.into());
        }
        overlay.save(&[TRACKING_HEALTH], &TrackingHealth { deletions: health.deletions + 1, ..health })?;
    }
    overlay.set(EXPIRY, &change_key(change.revision, key), Some(SharedBytes::from(&PRESENT)))
}

/// Notes that the entry `key` will move to `requeue_key`, which a running split may have to give way to.
pub fn record_requeue(overlay: &mut Overlay, key: &[u8], requeue_key: &[u8]) -> Result<(), Failure> {
    let span = overlay.coordination.ownership.tracking.span.as_ref();
    span.and_then(|span| obstacles::requeue(span, key, requeue_key)).map_or(Ok(()), |reason| obstruct(overlay, reason))
}

/// Keeps the running split from ever being sealed.
pub fn obstruct(overlay: &mut Overlay, reason: String) -> Result<(), Failure> {
    let health: TrackingHealth = overlay.load(&[TRACKING_HEALTH])?;
    overlay.save(&[TRACKING_HEALTH], &TrackingHealth { obstacle: Some(reason), ..health })
}
