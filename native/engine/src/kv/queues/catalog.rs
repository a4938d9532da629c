//! Creating and deleting queues and logs. One exists while its prefix is declared.

use sled::IVec;

use super::layout::ESCAPE;
use crate::base::error::Failure;
use crate::kv::op::Written;
use crate::kv::record::{DATA, key_in};
use crate::kv::step::{Abort, Step};
use crate::kv::totals::{self, Total};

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

/// The error for a write to the full queue or log with `prefix`.
pub fn full(step: &mut Step, prefix: &[u8]) -> Abort {
    let total = step.overlay.total(prefix).and_then(|stored| stored.as_deref().map(totals::entry).transpose());
    total.map_or_else(Abort::Failed, Abort::Full)
}

/// The first keys under `prefix`, with their keyspace byte. Leaves out those of other names that merely
/// start with the same bytes, such as "a\0" for "a".
pub fn keys(step: &Step, prefix: &[u8], max: usize, bytes: usize) -> Result<Vec<IVec>, Failure> {
    step.overlay.keys_within(&key_in(DATA, prefix), &[&[DATA], prefix, &[ESCAPE]].concat(), max, bytes)
}

/// The progress of a deletion that may take several commands.
#[derive(Default)]
pub(super) struct Removal {
    /// The jobs or log entries removed.
    pub count: u32,
    /// The budget ran out.
    pub more: bool,
}

impl Removal {
    /// Deletes the keys under `prefix` while the budget lasts, and returns them with their keyspace byte.
    pub fn clear(&mut self, step: &mut Step, prefix: &[u8]) -> Result<Vec<IVec>, Failure> {
        step.overlay.uncache(prefix);
        let mut removed = Vec::new();
        for key in keys(step, prefix, step.budget.removals + 1, step.budget.loaded_bytes)? {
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
            step.delete(options_key)?;
            step.overlay.undeclare(prefix)?;
        }
        Ok(self)
    }
}

impl From<Removal> for Written {
    fn from(Removal { count, more }: Removal) -> Written {
        Written::Removed { count, more }
    }
}
