//! The policy for when a partition returns to its preferred leader, the first of its servers.
//!
//! The first time, it returns as soon as that server is ready. Each further time that the server loses the leadership,
//! it must have been ready for twice as long. Every replica keeps count, since any of them may be the next leader.
//!
//! Times are in periods, see [`crate::node::leadership::watchdog::period`].

use std::time::Duration;

use quorate_base::runtime::cooldown::Cooldown;
use tokio::time::Instant;

/// The wait after the second loss, in periods.
const HOLD_MIN: u32 = 4;
/// The longest wait. Earlier losses are forgotten once the server has led for this long.
const HOLD_MAX: u32 = 600;
/// The pause after the server was found to be slow doubles up to this many periods.
const RETRY_MAX: u32 = 16;

/// See the module.
#[derive(Debug)]
pub struct Failback {
    period: Duration,
    preferred: String,
    losses: u32,
    /// Since when the preferred server leads, or was told to.
    leads_since: Option<Instant>,
    /// Since when this leader has found it ready.
    ready_since: Option<Instant>,
    retry: Cooldown,
}

impl Failback {
    /// For a partition without a history.
    pub fn new(period: Duration) -> Failback {
        let retry = Cooldown::new(period, period * RETRY_MAX);
        Failback { period, preferred: String::new(), losses: 0, leads_since: None, ready_since: None, retry }
    }

    /// Notes who should lead, and who does.
    pub fn observe(&mut self, preferred: &str, leader: &str, now: Instant) {
        if preferred != self.preferred {
            *self = Failback { preferred: preferred.into(), ..Failback::new(self.period) };
        }
        if leader == preferred {
            self.transferred(now);
        } else if let Some(since) = self.leads_since.take() {
            self.losses = if now - since >= self.period * HOLD_MAX { 1 } else { self.losses.saturating_add(1) };
        }
    }

    /// Whether to try a transfer, given whether the preferred server is `ready` now.
    pub fn is_due(&mut self, ready: bool, now: Instant) -> bool {
        self.ready_since = ready.then(|| self.ready_since.unwrap_or(now));
        self.ready_since.is_some_and(|since| now - since >= self.hold()) && self.retry.is_over(now)
    }

    /// The preferred server was no good successor. Returns whether that has been so for a while.
    pub fn refused(&mut self, now: Instant) -> bool {
        self.retry.start(now);
        self.retry.is_longest()
    }

    /// A transfer has begun. If another server leads afterwards, that counts as a loss.
    pub fn transferred(&mut self, now: Instant) {
        self.leads_since.get_or_insert(now);
        self.ready_since = None;
        self.retry.reset();
    }

    fn hold(&self) -> Duration {
        let Some(doublings) = self.losses.checked_sub(2) else { return Duration::ZERO };
        self.period * HOLD_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(HOLD_MAX)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(1);

    /// Has the preferred server a lead for `periods` and then lose to b. Returns after how many a transfer is due.
    fn lose(failback: &mut Failback, now: &mut Instant, periods: u32) -> u32 {
        failback.observe("a", "a", *now);
        *now += PERIOD * periods;
        failback.observe("a", "b", *now);
        let waited = (0..).find(|waited| failback.is_due(true, *now + PERIOD * *waited)).unwrap();
        *now += PERIOD * waited;
        waited
    }

    #[test]
    fn a_server_that_keeps_losing_the_leadership_waits_ever_longer_until_it_has_kept_it() {
        let mut now = Instant::now();
        let mut failback = Failback::new(PERIOD);
        let waits: Vec<u32> = (0..40).map(|_| lose(&mut failback, &mut now, 10)).collect();
        assert_eq!(waits[..11], [0, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
        assert_eq!(waits[39], 600);
        assert_eq!(lose(&mut failback, &mut now, HOLD_MAX), 0);
    }

    #[test]
    fn a_failed_transfer_is_a_loss_and_the_wait_begins_again_when_the_server_is_not_ready() {
        let now = Instant::now();
        let mut failback = Failback::new(PERIOD);
        failback.observe("a", "b", now);
        for _ in 0..2 {
            assert!(failback.is_due(true, now));
            failback.transferred(now);
            failback.observe("a", "c", now);
        }
        assert!(!failback.is_due(true, now));
        assert!(!failback.is_due(false, now + PERIOD * 3));
        assert!(!failback.is_due(true, now + PERIOD * 4));
        assert!(failback.is_due(true, now + PERIOD * 8));
        failback.observe("b", "c", now);
        assert!(failback.is_due(true, now), "another preferred leader starts afresh");
    }
}
