//! The record of the replicated clock.

use bytes::{Buf, BufMut};
use quorate_base::error::{Code, Failure};

use super::SharedBytes;

/// The key of the clock in the expiry keyspace.
pub const CLOCK: &[u8] = &[4];
/// The term of a clock that was copied from another partition and has not ticked since.
pub const INHERITED: u64 = u64::MAX;
const CLOCK_BYTES: usize = 32;
const STAMPED_BYTES: usize = CLOCK_BYTES + 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    pub ms: u64,
    pub term: u64,
    pub ticks: u64,
    /// Number of entries with a TTL.
    pub timed: u64,
    /// Present if the last tick was stamped.
    pub stamped: Option<Stamped>,
}

/// What a stamped tick adds to the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamped {
    /// The leader's monotonic time at that tick.
    pub stamp_ms: u64,
    /// No session expires before the clock has reached this.
    pub grace_until: u64,
}

impl Clock {
    pub fn store(&self) -> SharedBytes {
        let mut out = Vec::with_capacity(STAMPED_BYTES);
        [self.ms, self.term, self.ticks, self.timed].iter().for_each(|n| out.put_u64_le(*n));
        if let Some(Stamped { stamp_ms, grace_until }) = self.stamped {
            out.put_u64_le(stamp_ms);
            out.put_u64_le(grace_until);
        }
        SharedBytes::from(out)
    }

    /// Reads the `stored` clock, which is absent until it is first needed. Fails with `Corrupt`.
    pub fn of(stored: &Option<SharedBytes>) -> Result<Clock, Failure> {
        let Some(mut stored) = stored.as_deref() else { return Ok(Clock::default()) };
        let is_stamped = stored.len() == STAMPED_BYTES;
        if stored.len() != CLOCK_BYTES && !is_stamped {
            let message = format!("The store's clock has {} bytes instead of {CLOCK_BYTES}.", stored.len());
            return Err(Failure::new(Code::Corrupt, message));
        }
        let mut number = || stored.get_u64_le();
        let clock = Clock { ms: number(), term: number(), ticks: number(), timed: number(), stamped: None };
        Ok(Clock { stamped: is_stamped.then(|| Stamped { stamp_ms: number(), grace_until: number() }), ..clock })
    }
}
