//! Deadlines in the expiry index that keep the clock ticking, but that other modules act on.

use bytes::Buf;
use quorate_base::error::Failure;

use crate::kv::commands::overlay::Overlay;
use crate::kv::record::SharedBytes;
use crate::kv::record::mark::{MARK_BYTES, Mark, PRESENT};
use crate::kv::record::{EXPIRY, key_in};

/// A kind of timer, numbered as in the index.
#[derive(Clone, Copy)]
pub enum Timer {
    /// When to trim a log, by the replicated clock.
    Retention = 6,
    /// When a recurring job ticks, by the wall clock. It is the mark of the schedule's entry.
    Schedule = 7,
}

impl Timer {
    pub fn mark(self, deadline: u64, set_at: u64) -> Mark {
        Mark::new(self as u8, deadline, set_at)
    }

    /// The keys of the timers that were set after `time`. Reads all timers of this kind.
    pub fn set_after(self, overlay: &Overlay, time: u64) -> Result<Vec<Vec<u8>>, Failure> {
        let all = overlay.keys(&[EXPIRY, self as u8], &[EXPIRY, self as u8 + 1], usize::MAX)?;
        let later = all.iter().filter(|key| (&key[1 + MARK_BYTES - 8..]).get_u64() > time);
        Ok(later.map(|key| key[1 + MARK_BYTES..].to_vec()).collect())
    }

    /// The keys of at most `max` timers that are due at `now`, the earliest first.
    pub fn due(self, overlay: &Overlay, now: u64, max: usize) -> Result<Vec<Vec<u8>>, Failure> {
        let end = key_in(EXPIRY, &self.mark(now.saturating_add(1), 0).key(b""));
        let found = overlay.keys(&[EXPIRY, self as u8], &end, max)?;
        Ok(found.iter().map(|key| key[1 + MARK_BYTES..].to_vec()).collect())
    }

    /// Sets, moves or removes a timer that belongs to no entry.
    pub fn reset(self, overlay: &mut Overlay, key: &[u8], from: Option<u64>, to: Option<u64>) -> Result<(), Failure> {
        if from == to {
            return Ok(());
        }
        if let Some(deadline) = from {
            overlay.set(EXPIRY, &self.mark(deadline, 0).key(key), None)?;
        }
        if let Some(deadline) = to {
            overlay.set(EXPIRY, &self.mark(deadline, 0).key(key), Some(SharedBytes::from(&PRESENT)))?;
        }
        overlay.count_deadline(from.is_some(), to.is_some())
    }
}
