//! What a process knows about its own session without asking the cluster.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::limits::SESSION_MS;
use quorate_base::runtime::chance::Moment;

use super::claims::Claims;

/// Whether the host is alive, and a lower bound on the remaining TTL of the session in the root group.
pub struct OwnSession {
    pub(super) ttl: Duration,
    /// How long the host may stop polling before its sessions are no longer renewed.
    pause: Duration,
    /// When the host polled last; never for a program that uses the engine without polling.
    polled: Mutex<Option<Moment>>,
    /// When the last renewal that took effect was sent, and the revision at which the session had begun.
    renewed: Mutex<Option<(Moment, u64)>>,
    given_up: Mutex<Option<Moment>>,
    floor: AtomicU64,
    /// Empty on a member.
    pub claims: Claims,
}

impl OwnSession {
    /// For the settings `session_ms` and `pause_ms`.
    pub fn new(session_ms: u64, pause_ms: u64) -> OwnSession {
        let ttl = Duration::from_millis(session_ms);
        let pause = Duration::from_millis(pause_ms);
        let (polled, renewed, given_up, floor, claims) = Default::default();
        OwnSession { ttl, pause, polled, renewed, given_up, floor, claims }
    }

    /// A client has joined a restored cluster at `revision`, and owns nothing that was written before.
    pub fn restart(&self, revision: u64) {
        self.floor.store(revision, Ordering::Release);
        *self.renewed.lock() = None;
    }

    /// The revision of the last [`OwnSession::restart`], or 0.
    pub(super) fn floor(&self) -> u64 {
        self.floor.load(Ordering::Acquire)
    }

    /// The host polls.
    pub fn polls(&self) {
        *self.polled.lock() = Some(Moment::now());
    }

    /// The time since the host last polled, if it ever did.
    pub fn since_poll(&self) -> Option<Duration> {
        self.polled.lock().map(|polled| polled.elapsed())
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.since_poll().is_some_and(|paused| paused > self.pause)
    }

    /// A renewal that was sent at `sent` took effect; the session began at the revision `began`, 0 if there was none.
    pub(super) fn renewed(&self, sent: Moment, began: u64) {
        *self.renewed.lock() = (began > 0).then_some((sent, began));
    }

    /// Revokes the session locally. No new one may start for one TTL.
    pub fn give_up(&self) {
        *self.given_up.lock() = Some(Moment::now());
    }

    /// Whether the session was revoked within its TTL.
    pub fn is_given_up(&self) -> bool {
        self.given_up.lock().is_some_and(|at| at.elapsed() <= self.ttl)
    }

    /// A lower bound on the session's remaining time, and the revision at which it began.
    pub fn left(&self) -> (Duration, u64) {
        let renewed = self.renewed.lock().filter(|_| !self.is_given_up());
        renewed.map_or((Duration::ZERO, 0), |(sent, began)| (self.ttl.saturating_sub(sent.elapsed()), began))
    }

    /// See [`super::Coordinator::is_alive`].
    pub(super) fn covers(&self, revision: u64, age: Duration) -> bool {
        if (1..=self.floor()).contains(&revision) || self.claims.is_revoked(revision) {
            return false;
        }
        let (left, began) = self.left();
        // The write itself keeps its session alive for a while, which covers the time until the first renewal.
        age < self.ttl.min(Duration::from_millis(SESSION_MS)) || (!left.is_zero() && revision >= began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_session_is_certain_from_its_renewal_on_and_a_host_counts_from_its_first_poll() {
        let long = OwnSession::new(3_600_000, 3_600_000);
        let short = OwnSession::new(1, 0);
        assert_eq!(long.left(), (Duration::ZERO, 0));
        assert!(!short.is_abandoned(), "nobody polls");
        for session in [&long, &short] {
            session.renewed(Moment::now(), 7);
            session.polls();
        }
        std::thread::sleep(Duration::from_millis(2));
        let (left, began) = long.left();
        assert!(left > Duration::ZERO && left < HOUR && began == 7);
        assert_eq!(short.left(), (Duration::ZERO, 7));
        assert!(short.is_abandoned() && !long.is_abandoned());
        long.renewed(Moment::now(), 0);
        assert_eq!(long.left(), (Duration::ZERO, 0), "it was over before");
        long.renewed(Moment::now(), 9);
        long.give_up();
        assert!(long.is_given_up());
        assert_eq!(long.left(), (Duration::ZERO, 0));
    }

    #[test]
    fn a_write_is_covered_for_the_default_ttl_and_then_only_by_the_session_that_made_it() {
        let session = OwnSession::new(3_600_000, 0);
        let default_ttl = Duration::from_millis(SESSION_MS);
        assert!(session.covers(7, default_ttl / 2) && !session.covers(7, default_ttl));
        session.renewed(Moment::now(), 7);
        assert!(session.covers(7, HOUR) && !session.covers(6, HOUR));
        assert!(!OwnSession::new(1_000, 0).covers(7, default_ttl / 2), "the first renewal shortens the TTL");
    }
}
