//! No key expires early, and every overdue key expires while there is a leader.
//!
//! A TTL starts when the write is sent, and must last its full length on the cluster's fastest clock. The key must go
//! with exactly the tick at which the model of the replicated clock reaches its deadline, and in any case soon after
//! the faults end. No session expires in a grace period.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_engine::kv::SessionId;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{Event, ExpiryOp, Lifetime, QueueOp, Write};
use quorate_engine::limits::SESSION_MS;

use super::clock::{Clock, TICK_MAX_MS, Tick};
use super::{Holds, Stored, Violation, What};
use crate::queues;

const NAME: &str = "expiry";
/// How long after its time an entry may still be there, in ms: sessions have a second of slack, and a grace period
/// after an election.
const LATE_MS: u64 = 4_500;

/// When something ends.
#[derive(Clone, Copy, Debug)]
struct End {
    /// Not before this time.
    earliest: u64,
    /// With the first tick after which the leaders have counted so much.
    due: u64,
}

/// How long an entry lasts.
#[derive(Clone, Copy, Debug)]
enum Term {
    /// Until then. It was written at this time, for so many ms.
    Lasts(End, u64, u64),
    With(SessionId),
}

/// Entries that expire.
#[derive(Debug, Default)]
pub struct Expiry {
    /// How far the fastest clock advances in one ms, in thousandths of a ms.
    fastest: u64,
    /// How inexact times are, in ms.
    step_ms: u64,
    terms: BTreeMap<Bytes, Term>,
    sessions: BTreeMap<SessionId, End>,
    clock: Clock,
    /// When commands were submitted, by their hash.
    sent: BTreeMap<u64, u64>,
    /// Entries that have expired.
    pub ended: u64,
}

impl Expiry {
    /// For clocks of which the fastest advances by `fastest` thousandths of a ms in one ms, and steps of up to
    /// `step_ms`.
    pub fn new(fastest: u64, step_ms: u64) -> Expiry {
        // The start and the end of a TTL are each accurate to one step.
        Expiry { fastest, step_ms: 2 * step_ms + 1, ..Expiry::default() }
    }

    /// Notes that the command with the hash `body` was submitted at `now`.
    pub fn sent(&mut self, body: u64, now: u64) {
        self.sent.entry(body).or_insert(now);
    }

    /// The end of what `stored` makes last for `ms`, and is `due` then.
    fn end(&self, stored: &Stored, ms: u64, due: u64) -> End {
        let real = |ms: u64| ms * 1_000 / self.fastest.max(1);
        // At most two ticks count time from before a command was first applied, and unstamped deadlines cover it.
        let counted = if stored.stamp_ms.is_some() { 2 * TICK_MAX_MS } else { 0 };
        let applied = stored.at + real((due - self.clock.now(stored)).saturating_sub(counted).min(ms));
        let sent = self.sent.get(&stored.body).map_or(0, |sent| sent + real(ms));
        End { earliest: applied.max(sent).saturating_sub(self.step_ms), due }
    }

    fn session_end(&self, stored: &Stored, ms: u64) -> End {
        self.end(stored, ms, self.clock.now(stored) + ms + TICK_MAX_MS)
    }

    /// Checks a command.
    pub fn stored(&mut self, stored: &Stored) -> Holds {
        match &stored.what {
            What::Nothing => Ok(()),
            What::Written { writes, .. } => {
                self.forget(stored);
                writes.iter().for_each(|write| self.wrote(write, stored));
                Ok(())
            }
            What::ExpiryOp { upkeep, began } => {
                let tick = self.clock.tick(stored).unwrap_or_default();
                let holds = self.ended(*upkeep, tick, stored);
                if let ExpiryOp::Renew { last_ms } = upkeep
                    && *began > 0
                {
                    self.sessions.insert(stored.by, self.session_end(stored, *last_ms));
                }
                self.forget(stored);
                holds.and_then(|()| self.ticked(tick, stored.index))
            }
        }
    }

    /// Checks that a tick has ended everything that was due.
    fn ticked(&self, tick: Tick, index: u64) -> Holds {
        for (key, lasts) in &self.terms {
            let end = match lasts {
                Term::Lasts(end, ..) if tick.ttls => Some(*end),
                Term::With(session) if tick.sessions => self.sessions.get(session).copied(),
                _ => continue,
            };
            if end.is_none_or(|end| end.due <= self.clock.ms) {
                let what = format!("{key:?} outlives the tick at {index}: {lasts:?}, {end:?}, {:?}", self.clock);
                return Err(Violation::new(NAME, what));
            }
        }
        Ok(())
    }

    fn forget(&mut self, stored: &Stored) {
        for change in stored.changes {
            if let Event::Delete { key, .. } = change {
                self.terms.remove(key);
            }
        }
    }

    fn wrote(&mut self, write: &Write, stored: &Stored) {
        match write {
            Write::PutFor { key, life: Lifetime::Ttl(ms), .. } => {
                let end = self.end(stored, *ms, self.clock.start(stored) + ms);
                self.terms.insert(key.clone(), Term::Lasts(end, stored.at, *ms));
            }
            Write::PutFor { key, life: Lifetime::Session, .. } => self.of_session(key, stored),
            Write::Take { aside, .. } => self.taken(aside, stored),
            Write::Queue { name, op: QueueOp::Claim(_) } => self.taken(&Queue(name).jobs(State::Held), stored),
            Write::Queue { name, op: QueueOp::Settle { place, .. } } => {
                self.terms.remove(&Queue(name).job(State::Held, place)[..]);
            }
            Write::Put { key, .. } | Write::Add { key, .. } => drop(self.terms.remove(key)),
            // Nothing that lasts.
            _ => {}
        }
    }

    /// The jobs that the command moved under `held` belong to its session.
    fn taken(&mut self, held: &[u8], stored: &Stored) {
        for change in stored.changes {
            if let Event::Put { key, .. } = change
                && key.starts_with(held)
            {
                self.of_session(key, stored);
            }
        }
    }

    /// The entry `key` lasts as long as the session that wrote it.
    fn of_session(&mut self, key: &Bytes, stored: &Stored) {
        let end = self.session_end(stored, SESSION_MS);
        let session = self.sessions.entry(stored.by).or_insert(end);
        *session = End { earliest: end.earliest.max(session.earliest), due: end.due.max(session.due) };
        self.terms.insert(key.clone(), Term::With(stored.by));
    }

    /// Checks that all entries that `upkeep` has ended were due.
    fn ended(&mut self, upkeep: ExpiryOp, tick: Tick, stored: &Stored) -> Holds {
        for change in stored.changes {
            let Event::Delete { key, .. } = change else { continue };
            self.ended += 1;
            let term = self.terms.get(key);
            let due = match (upkeep, term) {
                // Delays, leases and retention are checked by the models of queues and logs.
                (_, None) if queues::owns(key) => continue,
                (_, None) => None,
                (ExpiryOp::Tick { .. }, Some(Term::Lasts(end, ..))) => {
                    (tick.ttls && end.due <= self.clock.ms).then_some(end.earliest)
                }
                (ExpiryOp::Tick { .. }, Some(Term::With(session))) => {
                    self.sessions.get(session).filter(|_| tick.sessions).map(|end| end.earliest)
                }
                (ExpiryOp::Renew { .. }, Some(Term::With(session))) => {
                    (session.node == stored.by.node && session.incarnation < stored.by.incarnation).then_some(0)
                }
                (ExpiryOp::End, Some(Term::With(session))) => {
                    (session.node == stored.by.node && session.incarnation <= stored.by.incarnation).then_some(0)
                }
                (ExpiryOp::Renew { .. } | ExpiryOp::End, Some(Term::Lasts(..))) => None,
            };
            if due.is_none_or(|due| stored.at < due) {
                let index = stored.index;
                let at = stored.at;
                let what =
                    format!("{key:?} ended early, at {at} ms by {upkeep:?} at {index}: {term:?}, due at {due:?}");
                return Err(Violation::new(NAME, what));
            }
        }
        Ok(())
    }

    /// Whether all keys that should expire have done so, given the sessions still `running`.
    pub fn are_over(&self, running: &BTreeSet<SessionId>) -> bool {
        self.terms.values().all(|term| matches!(term, Term::With(session) if running.contains(session)))
    }

    /// Checks at `now` that nothing is left that should have ended, if the cluster has had the same leader since
    /// `calm`.
    pub fn overdue(&self, calm: u64, now: u64, running: &BTreeSet<SessionId>) -> Holds {
        for (key, term) in &self.terms {
            let (since, ms) = match term {
                Term::Lasts(_, since, ms) => (*since, *ms),
                Term::With(session) if running.contains(session) => continue,
                Term::With(_) => (0, SESSION_MS),
            };
            // The leader's clock may be slow, and loses time when a tick takes long.
            if now > since.max(calm) + ms * 3 / 2 + LATE_MS {
                let what = format!("{key:?} is still there at {now} ms: {term:?}, with a leader since {calm}");
                return Err(Violation::new(NAME, what));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: SessionId = SessionId { node: 1, incarnation: 2 };
    const TICK: ExpiryOp = ExpiryOp::Tick { term: 1, elapsed_ms: 500 };

    fn stored(at: u64, by: SessionId, what: What, changes: &[Event]) -> Stored<'_> {
        Stored { at, index: 1, term: 1, stamp_ms: None, by, body: 0, what, changes }
    }

    fn with(life: Lifetime) -> Expiry {
        let mut expiry = Expiry::new(1_000, 0);
        let writes = vec![Write::PutFor { key: "k".into(), value: "v".into(), life }];
        expiry.stored(&stored(1_000, ME, What::Written { guards: Vec::new(), writes }, &[])).unwrap();
        expiry
    }

    /// Whether `upkeep` may end the entry at `at`, after the grace period and a second of ticks.
    fn ends(mut expiry: Expiry, at: u64, by: SessionId, upkeep: ExpiryOp) -> bool {
        (0..2).for_each(|_| drop(expiry.stored(&stored(at, by, What::ExpiryOp { upkeep: TICK, began: 0 }, &[]))));
        let ended = [Event::Delete { revision: 1, key: "k".into() }];
        expiry.stored(&stored(at, by, What::ExpiryOp { upkeep, began: 0 }, &ended)).is_ok()
    }

    #[test]
    fn an_entry_that_ends_before_its_time_is_found() {
        assert!(ends(with(Lifetime::Ttl(500)), 1_500, ME, TICK));
        assert!(!ends(with(Lifetime::Ttl(500)), 1_498, ME, TICK));
        assert!(!ends(with(Lifetime::Ttl(500)), 1_500, ME, ExpiryOp::End));
        assert!(!ends(Expiry::new(1_000, 0), 9_999, ME, TICK), "it had no time");
    }

    #[test]
    fn an_entry_of_a_session_that_goes_on_is_found() {
        let later = SessionId { incarnation: 3, ..ME };
        let renew = ExpiryOp::Renew { last_ms: 2_000 };
        assert!(ends(with(Lifetime::Session), 1_000, ME, ExpiryOp::End));
        assert!(ends(with(Lifetime::Session), 1_000, later, renew) && !ends(with(Lifetime::Session), 1_000, ME, renew));
        assert!(ends(with(Lifetime::Session), 1_000 + SESSION_MS, ME, TICK));
        assert!(!ends(with(Lifetime::Session), SESSION_MS, ME, TICK));
        let mut renewed = with(Lifetime::Session);
        renewed.stored(&stored(5_000, ME, What::ExpiryOp { upkeep: renew, began: 1 }, &[])).unwrap();
        assert!(ends(renewed, 7_000, ME, TICK));
    }

    #[test]
    fn what_outlives_its_tick_is_found_and_ticks_of_an_old_term_count_nothing() {
        let mut expiry = with(Lifetime::Ttl(500));
        let mut tick = |term, elapsed_ms| {
            let what = What::ExpiryOp { upkeep: ExpiryOp::Tick { term, elapsed_ms }, began: 0 };
            expiry.stored(&stored(2_000, ME, what, &[])).is_ok()
        };
        assert!(tick(0, 1_000) && tick(0, 1_000) && tick(0, 1_000));
        assert!(tick(1, 0) && tick(1, 1_000) && tick(1, 499));
        assert!(!tick(1, 1));
    }

    #[test]
    fn a_stamped_ttl_ends_with_exactly_the_tick_that_passes_its_deadline() {
        let ended = [Event::Delete { revision: 1, key: "k".into() }];
        let holds = |at, stamp_ms, changes: &[Event]| {
            let stamped =
                |at, stamp_ms, what, changes| Stored { stamp_ms: Some(stamp_ms), ..stored(at, ME, what, changes) };
            let mut expiry = Expiry::new(1_000, 0);
            let tick = || What::ExpiryOp { upkeep: TICK, began: 0 };
            let writes = vec![Write::PutFor { key: "k".into(), value: "v".into(), life: Lifetime::Ttl(100) }];
            expiry.stored(&stamped(0, 0, tick(), &[])).unwrap();
            expiry.sent(0, 300);
            expiry.stored(&stamped(310, 300, What::Written { guards: Vec::new(), writes }, &[])).unwrap();
            expiry.stored(&stamped(at, stamp_ms, tick(), changes)).is_ok()
        };
        assert!(holds(410, 400, &[]) && holds(410, 401, &ended));
        assert!(!holds(410, 400, &ended) && !holds(410, 401, &[]));
        assert!(!holds(390, 401, &ended), "the stamps ran ahead of the real time");
    }

    #[test]
    fn what_stays_for_too_long_is_found_unless_its_session_runs() {
        let running = BTreeSet::from([ME]);
        let expiry = with(Lifetime::Ttl(1_000));
        assert!(!expiry.are_over(&running));
        assert_eq!(expiry.overdue(2_000, 2_000 + LATE_MS, &running), Ok(()));
        assert!(expiry.overdue(2_000, 9_999, &running).is_err());
        let expiry = with(Lifetime::Session);
        assert!(expiry.are_over(&running) && !expiry.are_over(&BTreeSet::new()));
        assert_eq!(expiry.overdue(0, 99_999, &running), Ok(()));
        assert!(expiry.overdue(0, 99_999, &BTreeSet::new()).is_err());
    }
}
