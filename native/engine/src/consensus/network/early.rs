//! Early answers: the thread that has synced a follower's log answers the leader itself.
//!
//! That saves waking the consensus thread: 1.05 times the commands with one in flight, where MicroRaft is hardest to match, and
//! nothing with more (`benches/compare.py`).
//!
//! It is the answer that openraft gives later. openraft appends entries only of a request that it has accepted, after it has saved the
//! vote, and then always answers with the request's last entry (`Engine::append_entries`). An *equal* entry in the log is not enough:
//! it may be from an earlier request, and an answer also extends the leader's lease. All other requests are left to openraft.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::consensus::log::{Answerer, Reports};
use crate::raft_types::Entry;
use crate::transport::Shortcut;

use super::codec::{Request, encode_answer};

/// Knows what other nodes wait for.
pub(super) struct Early {
    reports: Arc<Reports>,
    streams: Mutex<Vec<Weak<Mutex<Unanswered>>>>,
    /// Cloned for each call in progress.
    calls: Arc<()>,
}

/// The requests of one append stream.
struct Unanswered {
    shortcut: Shortcut,
    received: u64,
    /// Number and last entry of those with entries. Bounded by openraft's `PIPELINE_BUFFER_SIZE`.
    entries: VecDeque<(u64, Entry)>,
}

impl Early {
    /// Answers for the log of `reports`, until it is dropped.
    pub(super) fn new(reports: Arc<Reports>) -> Arc<Early> {
        let early = Arc::new(Early { reports, streams: Mutex::default(), calls: Arc::default() });
        early.reports.begin_with(Arc::<Early>::downgrade(&early));
        early
    }

    /// For a request outside a stream: no report to openraft is postponed until the result is dropped.
    #[must_use]
    pub(super) fn call(&self) -> Arc<()> {
        let call = self.calls.clone();
        self.reports.catch_up();
        call
    }

    /// For a new append stream: the result must be called with each request, before openraft gets it.
    pub(super) fn stream(&self, shortcut: Shortcut) -> impl Fn(&Request) + Send + use<> {
        let unanswered = Arc::new(Mutex::new(Unanswered { shortcut, received: 0, entries: VecDeque::new() }));
        let mut streams = self.streams.lock();
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&unanswered));
        let reports = self.reports.clone();
        move |request| {
            unanswered.lock().add(request);
            reports.catch_up();
        }
    }
}

impl Answerer for Early {
    fn answer(&self, durable: &dyn Fn(&Entry) -> bool) -> bool {
        self.streams.lock().iter().filter_map(Weak::upgrade).any(|stream| stream.lock().answer(durable))
    }

    fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.calls) > 1
            || self.streams.lock().iter().filter_map(Weak::upgrade).any(|stream| stream.lock().is_awaited())
    }
}

impl Unanswered {
    fn add(&mut self, request: &Request) {
        let next = self.shortcut.next().unwrap_or(u64::MAX);
        self.entries.retain(|(number, _)| *number >= next);
        self.entries.extend(request.entries.last().map(|last| (self.received, last.clone())));
        self.received += 1;
    }

    fn answer(&mut self, durable: &dyn Fn(&Entry) -> bool) -> bool {
        let count = self.entries.iter().take_while(|(_, last)| durable(last)).count();
        let answers = self.entries.drain(..count).map(|(number, last)| (number, encode_answer(&Ok(Some(last.log_id)))));
        count > 0 && self.shortcut.send(answers.collect())
    }

    fn is_awaited(&self) -> bool {
        self.shortcut.next().is_some_and(|next| next < self.received)
    }
}
