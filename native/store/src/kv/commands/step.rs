//! The context in which a command's writes run, and the ways in which they can fail.

use bytes::Bytes;
use quorate_base::cluster_version::SAFE_STORE_DEFAULTS;
use quorate_base::error::Failure;
use quorate_base::limits::{DELETE_RANGE_MAX, ENTRY_BYTES_MAX, QUEUE_WORK_BYTES_MAX};
use quorate_base::machine::Committed;
use serde::Serialize;

use crate::kv::commands::expiry;
use crate::kv::commands::overlay::Overlay;
use crate::kv::op::{Entry, Lifetime, pack};
use crate::kv::record::Record;
use crate::kv::record::SharedBytes;
use crate::kv::record::mark::Mark;
use crate::kv::record::totals::Total;

/// Why a write did not complete.
pub enum Abort {
    /// The store failed.
    Failed(Failure),
    /// The whole command is refused.
    Refused(Failure),
    /// A queue or log is at its limit. Carries its total.
    Full(Option<Entry>),
}

impl From<Failure> for Abort {
    fn from(failure: Failure) -> Abort {
        Abort::Failed(failure)
    }
}

/// A refusal with `Invalid`.
pub fn invalid(message: &str) -> Abort {
    Abort::Refused(Failure::invalid(message))
}

/// Encodes the result of a split or two-phase command.
pub fn answer(result: Result<impl Serialize, impl Into<Abort>>) -> Result<Bytes, Abort> {
    Ok(pack(&[], &result.map_err(Into::into)?)?.into())
}

/// What a command may still do: a small one can cause much work.
pub struct Budget {
    /// Keys that it may remove or move.
    pub removals: usize,
    /// Bytes of entries that it may return.
    pub found_bytes: usize,
    /// Bytes of entries that its queue and log operations may load.
    pub loaded_bytes: usize,
}

impl Budget {
    pub fn is_spent(&self) -> bool {
        self.removals == 0 || self.loaded_bytes == 0
    }

    /// Accounts for one entry of this size.
    pub fn spend(&mut self, bytes: usize) {
        self.removals = self.removals.saturating_sub(1);
        self.loaded_bytes = self.loaded_bytes.saturating_sub(bytes);
    }
}

/// One command in execution.
pub struct Step<'s, 'a> {
    pub overlay: &'s mut Overlay<'a>,
    pub command: &'s Committed,
    pub budget: Budget,
    /// The position of the current write in its command.
    pub position: usize,
    /// The first position that neither a write nor [`Step::extra_position`] uses.
    unused_position: usize,
}

impl<'s, 'a> Step<'s, 'a> {
    pub fn new(overlay: &'s mut Overlay<'a>, command: &'s Committed, writes: usize) -> Step<'s, 'a> {
        let budget =
            Budget { removals: DELETE_RANGE_MAX, found_bytes: ENTRY_BYTES_MAX, loaded_bytes: QUEUE_WORK_BYTES_MAX };
        Step { overlay, command, budget, position: 0, unused_position: writes }
    }

    /// A unique position, for writes that append several entries.
    pub fn extra_position(&mut self) -> usize {
        self.unused_position += 1;
        self.unused_position - 1
    }

    /// Whether the command is in a batch of cluster version 3 or later. A new leader's first batches may not be.
    pub fn is_stamped(&self) -> bool {
        self.command.stamp_ms.is_some()
    }

    /// Whether the rules of [`SAFE_STORE_DEFAULTS`] apply to the command.
    pub fn has_safe_defaults(&self) -> bool {
        self.command.cluster_version >= SAFE_STORE_DEFAULTS
    }

    /// The value of `key`, without copying it.
    pub fn value(&mut self, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        self.overlay.get(key)?.as_ref().map(Record::shared_value).transpose()
    }

    /// The total of `prefix`, if it is declared.
    pub fn total(&mut self, prefix: &[u8]) -> Result<Option<Total>, Failure> {
        self.overlay.total(prefix)?.map(|stored| Total::of(&Record::parse(&stored)?)).transpose()
    }

    /// Sets a key; returns whether it existed.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Failure> {
        self.overlay.put(key, value, self.command.index)
    }

    /// Sets a key that expires after `life`; returns whether it existed.
    pub fn put_for(&mut self, key: &[u8], value: &[u8], life: Option<Lifetime>) -> Result<bool, Abort> {
        let mark = life.map(|life| self.mark(life)).transpose()?;
        Ok(self.overlay.put_until(key, value, mark, self.command.index)?)
    }

    /// Sets a key whose entry moves to `home` after `life`; returns whether it existed.
    pub fn put_aside(&mut self, key: &[u8], value: &[u8], life: Lifetime, home: &[u8]) -> Result<bool, Abort> {
        let mark = self.mark(life)?;
        let existed = self.overlay.put_until(key, value, Some(mark), self.command.index)?;
        expiry::requeue_on_expiry(self.overlay, mark, key, home)?;
        Ok(existed)
    }

    /// Removes a key; returns whether it existed.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, Failure> {
        self.overlay.delete(key, self.command.index)
    }

    /// The expiry mark of an entry that is written now with `life`.
    pub fn mark(&mut self, life: Lifetime) -> Result<Mark, Abort> {
        expiry::begin(self.overlay, life, self.command)?.map_err(Abort::Refused)
    }
}
