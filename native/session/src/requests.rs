//! Requests that are not commands (reads, barriers, membership changes, snapshots): each gets a ticket and exactly one answer.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::READS_MAX;
use quorate_base::machine::Outcome;
use quorate_base::runtime::histogram::Histogram;
use tokio::time::Instant;

use crate::pending::{Due, Reply};

/// The first ticket of requests; those of commands never get so high.
pub const FIRST_TICKET: u64 = 1 << 62;

/// What a request may still do after its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing: it only reads.
    None,
    /// Nothing either, but it is a backup or a report, whose duration says nothing about reads.
    Report,
    /// It may still take effect.
    Possible,
}

/// The user of the requests that this node's own application opens.
pub const APPLICATION: u64 = 1;

struct Request {
    /// See `Lane::user`.
    user: u64,
    opened: Instant,
    deadline: Instant,
    reply: Reply,
    effect: Effect,
}

struct State {
    next: u64,
    open: BTreeMap<u64, Request>,
    closed: bool,
}

/// The open requests of one node.
pub struct Requests(Mutex<State>, Histogram);

impl Default for Requests {
    fn default() -> Requests {
        Requests(Mutex::new(State { next: FIRST_TICKET, open: BTreeMap::new(), closed: false }), Histogram::default())
    }
}

impl Requests {
    /// Registers a request. Fails with `Closed` or `Overloaded`; then nothing is registered.
    pub fn open(&self, timeout: Duration, reply: Reply, effect: Effect) -> Result<u64, Failure> {
        self.open_for(APPLICATION, timeout, reply, effect)
    }

    /// As [`Requests::open`], for another `user`.
    pub fn open_for(&self, user: u64, timeout: Duration, reply: Reply, effect: Effect) -> Result<u64, Failure> {
        self.open_below(READS_MAX, user, timeout, reply, effect)
    }

    /// As [`Requests::open_for`], for users with a budget of their own, whom the application must not crowd out.
    pub fn open_reserved(&self, user: u64, timeout: Duration, reply: Reply, effect: Effect) -> Result<u64, Failure> {
        self.open_below(2 * READS_MAX, user, timeout, reply, effect)
    }

    fn open_below(
        &self,
        max: usize,
        user: u64,
        timeout: Duration,
        reply: Reply,
        effect: Effect,
    ) -> Result<u64, Failure> {
        let mut state = self.0.lock();
        if state.closed {
            return Err(Failure::closed());
        }
        if state.open.len() >= max {
            let message = format!("Too many requests in flight ({max}). Wait for some to finish, then retry.");
            return Err(Failure::new(Code::Overloaded, message));
        }
        let ticket = state.next;
        state.next += 1;
        let opened = Instant::now();
        state.open.insert(ticket, Request { user, opened, deadline: opened + timeout, reply, effect });
        Ok(ticket)
    }

    /// The deadline of `ticket`; `None` once answered.
    pub fn deadline(&self, ticket: u64) -> Option<Instant> {
        self.0.lock().open.get(&ticket).map(|request| request.deadline)
    }

    /// The user of `ticket`; `None` once answered.
    pub fn user(&self, ticket: u64) -> Option<u64> {
        self.0.lock().open.get(&ticket).map(|request| request.user)
    }

    /// Closes `ticket` with its answer; `None` if it was answered before.
    pub fn finish(&self, ticket: u64, outcome: Outcome) -> Option<Due> {
        let request = self.0.lock().open.remove(&ticket)?;
        if request.effect == Effect::None {
            self.1.observe(request.opened.elapsed());
        }
        Some((ticket, request.reply, outcome))
    }

    /// Closes requests past their deadline, with `Timeout` if they may still take effect, and otherwise with the
    /// failure that `read_timeout` returns.
    pub fn expire(&self, now: Instant, read_timeout: impl FnOnce() -> Failure) -> Vec<Due> {
        let mut state = self.0.lock();
        let late = state.open.iter().filter(|(_, request)| request.deadline <= now).map(|(ticket, _)| *ticket);
        let late: Vec<u64> = late.collect();
        let taken: Vec<_> = late.into_iter().filter_map(|ticket| Some((ticket, state.open.remove(&ticket)?))).collect();
        drop(state);
        let read_timeout = LazyCell::new(read_timeout);
        let overdue = |effect| match effect {
            Effect::None | Effect::Report => Failure::clone(&read_timeout),
            Effect::Possible => {
                Failure::new(Code::Timeout, "No answer came in time; the request may still take effect.")
            }
        };
        taken.into_iter().map(|(ticket, request)| (ticket, request.reply, Err(overdue(request.effect)))).collect()
    }

    /// Refuses new requests and closes the open ones with `Closed`.
    pub fn close(&self) -> Vec<Due> {
        let mut state = self.0.lock();
        state.closed = true;
        std::mem::take(&mut state.open)
            .into_iter()
            .map(|(ticket, request)| (ticket, request.reply, Err(Failure::closed())))
            .collect()
    }

    /// The latency of reads that were answered before their deadline.
    pub fn read_latency(&self) -> &Histogram {
        &self.1
    }

    /// The ticket of the next request.
    pub fn next_ticket(&self) -> u64 {
        self.0.lock().next
    }

    /// Whether a read before `ticket` is unanswered.
    pub fn has_read_before(&self, ticket: u64) -> bool {
        self.0.lock().open.range(..ticket).any(|(_, request)| request.effect == Effect::None)
    }

    /// Requests without an answer.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.0.lock().open.len()
    }
}

/// The error for a read that has timed out for no other known reason.
pub fn no_quorum() -> Failure {
    Failure::new(Code::Unavailable, "No quorum answered in time; the request has no effect.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_late_says_whether_it_may_still_take_effect() {
        let requests = Requests::default();
        let (now, soon) = (Instant::now(), Duration::from_secs(1));
        let read = requests.open(soon, Reply::Observer, Effect::None).unwrap();
        let change = requests.open(soon, Reply::Observer, Effect::Possible).unwrap();
        let patient = requests.open(soon * 100, Reply::Observer, Effect::None).unwrap();
        assert!(requests.expire(now, no_quorum).is_empty());
        let mut due: Vec<_> =
            requests.expire(now + soon * 2, no_quorum).into_iter().map(|(one, _, out)| (one, out)).collect();
        due.sort_by_key(|(ticket, _)| *ticket);
        let codes = due.into_iter().map(|(ticket, outcome)| (ticket, outcome.unwrap_err().code)).collect::<Vec<_>>();
        assert_eq!(codes, [(read, Code::Unavailable), (change, Code::Timeout)]);
        assert!(requests.finish(read, Ok(Default::default())).is_none());
        assert_eq!(requests.close()[0].0, patient);
        assert_eq!(requests.open(soon, Reply::Observer, Effect::None).unwrap_err().code, Code::Closed);
    }
}
