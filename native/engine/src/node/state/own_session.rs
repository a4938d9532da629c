//! The local view of this node's session: whether the host is alive, and a lower bound on the remaining TTL.

use std::time::Duration;

use parking_lot::Mutex;

use crate::runtime::chance::Moment;

/// What is known about this node's session in the key-value store.
#[derive(Default)]
pub struct OwnSession {
    /// When the host polled last; never for a program that uses the engine without polling.
    polled: Mutex<Option<Moment>>,
    /// When the last renewal that took effect was sent, and the revision at which the session had begun.
    renewed: Mutex<Option<(Moment, u64)>>,
    /// When it was given up.
    given_up: Mutex<Option<Moment>>,
}

impl OwnSession {
    /// The host polls.
    pub fn polls(&self) {
        *self.polled.lock() = Some(Moment::now());
    }

    /// Whether the host has not polled for longer than `pause`.
    pub fn is_abandoned(&self, pause: Duration) -> bool {
        self.polled.lock().is_some_and(|polled| polled.elapsed() > pause)
    }

    /// A renewal that was sent at `sent` took effect; the session began at the revision `began`, 0 if there was none.
    pub fn renewed(&self, sent: Moment, began: u64) {
        *self.renewed.lock() = (began > 0).then_some((sent, began));
    }

    /// Revokes the session locally. No new one may start for one session TTL.
    pub fn give_up(&self) {
        *self.given_up.lock() = Some(Moment::now());
    }

    /// Whether the session was revoked within its TTL, `last`.
    pub fn is_given_up(&self, last: Duration) -> bool {
        self.given_up.lock().is_some_and(|at| at.elapsed() <= last)
    }

    /// A lower bound on the session's remaining time, given its TTL `last`, and the revision at which it began.
    pub fn left(&self, last: Duration) -> (Duration, u64) {
        if self.is_given_up(last) {
            return (Duration::ZERO, 0);
        }
        self.renewed.lock().map_or((Duration::ZERO, 0), |(sent, began)| (last.saturating_sub(sent.elapsed()), began))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_certain_from_its_renewal_on_and_a_host_counts_from_its_first_poll() {
        let session = OwnSession::default();
        let hour = Duration::from_secs(3600);
        assert_eq!(session.left(hour), (Duration::ZERO, 0));
        assert!(!session.is_abandoned(Duration::ZERO), "nobody polls");
        session.renewed(Moment::now(), 7);
        session.polls();
        std::thread::sleep(Duration::from_millis(2));
        let (left, began) = session.left(hour);
        assert!(left > Duration::ZERO && left < hour && began == 7);
        assert_eq!(session.left(Duration::from_millis(1)), (Duration::ZERO, 7));
        assert!(session.is_abandoned(Duration::from_millis(1)) && !session.is_abandoned(hour));
        session.renewed(Moment::now(), 0);
        assert_eq!(session.left(hour), (Duration::ZERO, 0), "it was over before");
        session.renewed(Moment::now(), 9);
        session.give_up();
        assert!(session.is_given_up(hour));
        assert_eq!(session.left(hour), (Duration::ZERO, 0));
    }
}
