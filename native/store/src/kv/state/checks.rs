//! Decides when to verify an open store.
//!
//! The engines report some damage by panicking (sled#1533), but they also panic for bugs of their own. Only reading
//! every record tells the two apart. That runs in the background, while the store stays available.

use std::time::{Duration, Instant};

use quorate_base::error::{Code, Failure};

use crate::kv::storage::Store;

/// After a verification, the next one waits this many times as long as that took, and at least [`REST_MIN`]. So a read
/// that fails again and again cannot keep the node busy.
const REST_FACTOR: u32 = 10;
const REST_MIN: Duration = Duration::from_secs(60);

/// The schedule of the verifications of one open store.
#[derive(Default)]
pub struct Checks {
    requested: bool,
    running_since: Option<Instant>,
    resting_until: Option<Instant>,
}

impl Checks {
    /// Asks for a verification that begins after this call.
    pub fn request(&mut self) {
        self.requested = true;
    }

    /// When the next step is due.
    pub fn next_step(&self, now: Instant) -> Option<Instant> {
        self.running_since.or(self.requested.then(|| self.resting_until.unwrap_or(now)))
    }

    /// Call this before each step.
    pub fn stepping(&mut self, now: Instant) {
        if self.running_since.is_none() {
            (self.requested, self.running_since) = (false, Some(now));
        }
    }

    /// Call this after the last step.
    pub fn finished(&mut self, now: Instant) {
        let took = self.running_since.take().map_or(Duration::ZERO, |since| now - since);
        self.resting_until = Some(now + (took * REST_FACTOR).max(REST_MIN));
    }
}

/// Verifies the next part of `store`. Returns true when the verification is over, and `Err` if the store is damaged.
pub fn step(store: &mut Store) -> Result<bool, Failure> {
    match store.continue_verification() {
        Ok(false) => return Ok(false),
        Ok(true) => tracing::warn!("The key-value store is intact, so the failed read is a bug. Please report it."),
        Err(failure) if failure.code == Code::Io => tracing::warn!("Cannot verify the key-value store: {failure}"),
        Err(damage) => return Err(damage),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constant_requests_keep_the_store_busy_for_a_fraction_of_the_time() {
        let mut checks = Checks::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(checks.next_step(at(0)), None);
        checks.request();
        assert_eq!(checks.next_step(at(0)), Some(at(0)));
        checks.stepping(at(0));
        checks.request();
        checks.stepping(at(50));
        checks.finished(at(100));
        assert_eq!(checks.next_step(at(100)), Some(at(1_100)), "a request is postponed, not lost");
        checks.stepping(at(1_100));
        checks.finished(at(1_101));
        assert_eq!(checks.next_step(at(1_101)), None);
        checks.request();
        assert_eq!(checks.next_step(at(1_102)), Some(at(1_161)));
    }
}
