//! The record of the replicated clock.

use bytes::{Buf, BufMut};

use super::SharedBytes;
use crate::base::error::{Code, Failure};

/// The key of the clock in the expiry keyspace.
pub const CLOCK: &[u8] = &[4];
/// The term of a clock that was copied from another partition and has not ticked since.
pub const INHERITED: u64 = u64::MAX;
const CLOCK_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    pub ms: u64,
    pub term: u64,
    pub ticks: u64,
    /// Number of entries with a TTL.
    pub timed: u64,
}

impl Clock {
    pub fn store(&self) -> SharedBytes {
        let mut out = Vec::with_capacity(CLOCK_BYTES);
        [self.ms, self.term, self.ticks, self.timed].iter().for_each(|n| out.put_u64_le(*n));
        SharedBytes::from(out)
    }

    /// Reads the `stored` clock, which is absent until it is first needed. Fails with `Corrupt`.
    pub fn of(stored: &Option<SharedBytes>) -> Result<Clock, Failure> {
        let Some(mut stored) = stored.as_deref() else { return Ok(Clock::default()) };
        if stored.len() != CLOCK_BYTES {
            let message = format!("The store's clock has {} bytes instead of {CLOCK_BYTES}.", stored.len());
            return Err(Failure::new(Code::Corrupt, message));
        }
        let mut number = || stored.get_u64_le();
        Ok(Clock { ms: number(), term: number(), ticks: number(), timed: number() })
    }
}
