//! Keeps a last resort that has failed from interrupting the service again while nothing has changed.

use std::time::Duration;

use quorate_base::error::Failure;
use quorate_base::runtime::backoff::Backoff;
use tokio::time::Instant;

use super::footprint::Footprint;

/// The wait for another attempt, since not every cause shows in the free space or the size of the data.
const RETRY: Backoff = Backoff { first: Duration::from_secs(15), longest: Duration::from_secs(600) };
/// So much more free space, or less data, ends the wait. It is less than any error message asks for.
const CHANGE_BYTES: u64 = 512 << 10;

/// A last resort that has paused the replica, and failed.
pub struct Setback {
    failure: Failure,
    failures: u32,
    at: Instant,
    /// The least free space since just before the attempt.
    free: u64,
    /// The size of the data before the attempt.
    live: u64,
}

impl Setback {
    /// For an attempt that began with `found`, after the `previous` one had failed too.
    pub fn new(failure: Failure, found: &Footprint, previous: Option<Setback>) -> Setback {
        let failures = previous.map_or(1, |previous| previous.failures + 1);
        Setback { failure, failures, at: Instant::now(), free: free_bytes(found), live: found.live }
    }

    /// Repeats the failure, unless another attempt is worthwhile with what is `found` now.
    pub fn check(&mut self, found: &Footprint) -> Result<(), Failure> {
        self.free = self.free.min(free_bytes(found));
        let gain = (free_bytes(found) - self.free) + self.live.saturating_sub(found.live);
        let is_due = gain >= CHANGE_BYTES || self.at.elapsed() >= RETRY.after(self.failures);
        if is_due { Ok(()) } else { Err(self.failure.clone()) }
    }
}

fn free_bytes(found: &Footprint) -> u64 {
    found.room.map_or(0, |room| room.free)
}
