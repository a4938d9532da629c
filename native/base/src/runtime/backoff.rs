//! Exponential backoff, with or without jitter.

use std::time::Duration;

use crate::runtime::chance::random_u64;

/// Pauses that double with each consecutive failure, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The limit.
    pub longest: Duration,
}

impl Backoff {
    /// The pause after this many consecutive `failures`. Zero counts as one.
    pub fn after(self, failures: u32) -> Duration {
        debug_assert!(self.first <= self.longest, "{self:?}");
        self.first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(self.longest)
    }

    /// A random part of that pause, between half and all, so that those who failed together do not retry together.
    pub fn jittered(self, failures: u32) -> Duration {
        // Without random numbers, wait the full time.
        let part = random_u64().map_or(1.0, |number| f64::from(number as u32) / f64::from(u32::MAX));
        self.after(failures).mul_f64(0.5 + part / 2.0)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_millis(20);
    const LONGEST: Duration = Duration::from_secs(1);
    const BACKOFF: Backoff = Backoff { first: FIRST, longest: LONGEST };

    #[test]
    fn pauses_double_up_to_the_limit() {
        let pauses = [0, 1, 2, 3, 6, 7, 40, u32::MAX].map(|failures| BACKOFF.after(failures).as_millis());
        assert_eq!(pauses, [20, 20, 40, 80, 640, 1000, 1000, 1000]);
    }

    #[test]
    fn waits_grow_to_a_second_and_differ() {
        let longest = |failures| (0..100).map(|_| BACKOFF.jittered(failures)).max().unwrap();
        let shortest = |failures| (0..100).map(|_| BACKOFF.jittered(failures)).min().unwrap();
        assert!(shortest(1) >= FIRST / 2 && longest(1) <= FIRST);
        assert!(longest(2) > FIRST && longest(2) <= FIRST * 2);
        assert!(longest(1_000_000) <= LONGEST && shortest(1_000_000) >= LONGEST / 2);
        assert_ne!(longest(9), shortest(9));
    }
}
