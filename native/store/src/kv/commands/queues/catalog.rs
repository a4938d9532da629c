//! Creating and deleting queues and logs. One exists while its prefix is declared.

use quorate_base::error::Failure;

use super::layout::{ESCAPE, Log, Queue};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{Entry, Written};
use crate::kv::record::SharedBytes;
use crate::kv::record::totals::{self, Jobs, Total};
use crate::kv::record::{DATA, Record, TOTAL, end_of_prefix, key_in};
use crate::kv::state::merged::Merged;
use crate::kv::state::shared::View;

const DEFAULT_OPTIONS: &[u8] = b"\x01{}";

/// Returns the total of the queue or log with `prefix`, creating it with `options` if needed.
pub fn create(step: &mut Step, prefix: &[u8], options_key: &[u8], options: &[u8]) -> Result<Total, Abort> {
    if let Some(total) = step.total(prefix)? {
        return Ok(total);
    }
    step.overlay.declare(prefix, step.command.index)?.map_err(Abort::Refused)?;
    if step.value(options_key)?.is_none() {
        step.put(options_key, if options.is_empty() { DEFAULT_OPTIONS } else { options })?;
    }
    Ok(step.total(prefix)?.unwrap_or_default())
}

/// Whether the rules of cluster version 3 apply to `queue`. Only a command that needs that version, or is in a batch
/// that does, [extends](extend) a queue. So older commands keep their effect, whatever keys a client has written.
pub fn is_extended(step: &mut Step, queue: Queue) -> Result<bool, Failure> {
    Ok(step.total(&queue.prefix())?.is_some_and(|total| total.jobs.extended))
}

/// Makes the rules of cluster version 3 apply to `queue`, if it exists. Returns whether it does.
pub fn extend(step: &mut Step, queue: Queue) -> Result<bool, Failure> {
    Ok(is_extended(step, queue)?
        || step.overlay.update_total(&queue.prefix(), |total| total.jobs.extended = true)?.is_some())
}

/// Counts an acknowledged job.
pub fn count_completion(step: &mut Step, queue: Queue) -> Result<(), Failure> {
    count(step, queue, |jobs| (jobs.completed, jobs.failed_in_a_row) = (jobs.completed + 1, 0))
}

/// Counts an attempt that has ended in a retry or a dead letter.
pub fn count_failure(step: &mut Step, queue: Queue) -> Result<(), Failure> {
    let in_a_row = u64::from(step.has_safe_defaults());
    count(step, queue, |jobs| (jobs.failed, jobs.failed_in_a_row) = (jobs.failed + 1, jobs.failed_in_a_row + in_a_row))
}

/// Updates the statistics of `queue`, from cluster version 3 on.
fn count(step: &mut Step, queue: Queue, change: impl FnOnce(&mut Jobs)) -> Result<(), Failure> {
    if step.is_stamped() {
        step.overlay.update_total(&queue.prefix(), |total| change(&mut total.jobs))?;
    }
    Ok(())
}

/// A total also covers the names that start with the same bytes, such as "a\0" for "a". This is the range of theirs.
fn longer_names(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let from = [&[TOTAL], prefix, &[ESCAPE]].concat();
    let to = end_of_prefix(&from);
    (from, to)
}

fn subtract(mut total: Total, others: Merged<'_>) -> Result<Total, Failure> {
    let mut others = others.collect::<Result<Vec<_>, _>>()?;
    // Their totals nest in the same way.
    others.dedup_by(|inner, outer| inner.0.starts_with(&outer.0));
    for (_, stored) in others {
        let other = Total::of(&Record::parse(&stored)?)?;
        total.count = total.count.saturating_sub(other.count);
        total.bytes = total.bytes.saturating_sub(other.bytes);
    }
    Ok(total)
}

/// The part of the `total` of `prefix` that belongs to that very queue or log.
pub fn without_longer_names(step: &Step, prefix: &[u8], total: Total) -> Result<Total, Failure> {
    let (from, to) = longer_names(prefix);
    step.overlay.scan(&from, &to, |others| subtract(total, others))
}

/// The `stored` total of `prefix` for a reader: [`without_longer_names`], if it is that of a queue or log.
pub fn read_total(view: &View, prefix: &[u8], stored: &[u8]) -> Result<Entry, Failure> {
    let record = Record::parse(stored)?;
    let mut total = Total::of(&record)?;
    if prefix.starts_with(&Queue(b"").prefix()) || prefix.starts_with(&Log(b"").prefix()) {
        let (from, to) = longer_names(prefix);
        total = subtract(total, view.range(&from, &to))?;
    }
    Ok(Entry { create: record.create, modified: record.modified, value: total.text() })
}

/// The error for a write to the full queue or log with `prefix`.
pub fn full(step: &mut Step, prefix: &[u8]) -> Abort {
    let total = step.overlay.total(prefix).and_then(|stored| stored.as_deref().map(totals::entry).transpose());
    total.map_or_else(Abort::Failed, Abort::Full)
}

/// The first keys under `prefix`, with their keyspace byte. Leaves out those of other names that merely
/// start with the same bytes, such as "a\0" for "a".
pub fn keys(step: &Step, prefix: &[u8], max: usize, bytes: usize) -> Result<Vec<SharedBytes>, Failure> {
    step.overlay.keys_within(&key_in(DATA, prefix), &end_of_keys(prefix), max, bytes)
}

/// Longer names continue with an escape, so their keys lie beyond it.
fn end_of_keys(prefix: &[u8]) -> Vec<u8> {
    [&[DATA], prefix, &[ESCAPE]].concat()
}

/// The progress of a deletion that may take several commands.
#[derive(Default)]
pub(super) struct Removal {
    /// The jobs or log entries removed.
    pub count: u32,
    /// The budget ran out.
    pub more: bool,
    /// The prefixes whose heads are cached for the next command.
    cached: Vec<Vec<u8>>,
}

impl Removal {
    /// Deletes the keys under `prefix` while the budget lasts, and returns them with their keyspace byte.
    pub fn clear(&mut self, step: &mut Step, prefix: &[u8]) -> Result<Vec<SharedBytes>, Failure> {
        self.cached.push(prefix.to_vec());
        let mut removed = Vec::new();
        let end = end_of_keys(prefix);
        // Starting at the prefix would pass over the tombstones of all earlier commands.
        let Some(first) = step.overlay.first_keys(prefix, 1)?.pop().filter(|first| **first < *end) else {
            return Ok(removed);
        };
        for key in step.overlay.keys_within(&first, &end, step.budget.removals + 1, step.budget.loaded_bytes)? {
            if step.budget.is_spent() {
                self.more = true;
                break;
            }
            let bytes = step.overlay.get(&key[1..])?.map_or(0, |stored| stored.len());
            step.budget.spend(bytes);
            step.delete(&key[1..])?;
            removed.push(key);
        }
        Ok(removed)
    }

    /// Reverses [`create`] once everything else is gone.
    pub fn finish(self, step: &mut Step, prefix: &[u8], options_key: &[u8]) -> Result<Removal, Failure> {
        if !self.more {
            self.cached.iter().for_each(|prefix| step.overlay.uncache(prefix));
            step.delete(options_key)?;
            step.overlay.undeclare(prefix)?;
        }
        Ok(self)
    }
}

impl From<Removal> for Written {
    fn from(Removal { count, more, .. }: Removal) -> Written {
        Written::Removed { count, more }
    }
}
