//! Appending to logs within their limits, and deleting them.

use bytes::Bytes;
use quorate_base::error::Failure;

use super::catalog::{self, Removal};
use super::entries;
use super::layout::{END, Log};
use super::options::LogOptions;
use super::retention::Retention;
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{Append, Written};
use crate::kv::record::totals::Sums;

/// Ticks alone could not keep up with fast producers, so appends also trim after this many entries or bytes.
const TRIM_EVERY: u64 = 256;
const TRIM_EVERY_BYTES: u64 = 4 << 20;

pub fn append(step: &mut Step, log: Log, options: &[u8], weight: u64, value: &Bytes) -> Result<Written, Abort> {
    let prefix = Bytes::from(log.prefix());
    let appended = catalog::create(step, &prefix, &log.options(), options)?.appended;
    let append = Append { prefix, end: Bytes::from_static(&[END]), value: value.clone(), weight, aside: None };
    let Some(LogOptions { limit, keep }) = LogOptions::read(step, log)? else { return entries::append(step, &append) };

    let mut retention = Retention::read(step, log)?;
    let is_full = |consumed: Sums| limit.is_reached_by(appended.combine(consumed, u64::saturating_sub));
    if is_full(retention.consumed()) && is_full(retention.update_consumed(step)?) {
        return Err(catalog::full(step, &append.prefix));
    }
    let written = entries::append(step, &append)?;
    let many_bytes = appended.bytes % TRIM_EVERY_BYTES + value.len() as u64 >= TRIM_EVERY_BYTES;
    if many_bytes || appended.count % TRIM_EVERY == TRIM_EVERY - 1 {
        retention.trim(step, keep, 2 * TRIM_EVERY as usize)?;
    }
    if keep.is_set() {
        retention.trim_soon(step)?;
    }
    retention.save(step)?;
    Ok(written)
}

/// Returns whether the log existed.
pub fn refresh(step: &mut Step, log: Log, create_with: Option<&Bytes>) -> Result<bool, Abort> {
    let Some(total) = step.total(&log.prefix())? else {
        if let Some(options) = create_with {
            catalog::create(step, &log.prefix(), &log.options(), options)?;
        }
        return Ok(false);
    };
    let mut retention = Retention::read(step, log)?;
    // A new reader may be further behind than all others.
    retention.forget_consumed();
    if total.count > 0 {
        retention.trim_soon(step)?;
    }
    retention.save(step)?;
    Ok(true)
}

pub(super) fn delete(step: &mut Step, log: Log) -> Result<Removal, Failure> {
    let mut removal = Removal::default();
    removal.clear(step, &log.readers())?;
    for prefix in log.legacy_state() {
        removal.clear(step, &prefix)?;
    }
    removal.count = removal.clear(step, &log.prefix())?.len() as u32;
    if !removal.more {
        Retention::read(step, log)?.delete(step)?;
    }
    removal.finish(step, &log.prefix(), &log.options())
}
