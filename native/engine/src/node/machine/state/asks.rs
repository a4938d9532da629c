//! Open questions: those that this node's host asked another, and those of peers and clients that it must answer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{ASK_ANSWER_BYTES_MAX, ASK_QUESTION_BYTES_MAX, ASKS_MAX};
use quorate_base::machine::Outcome;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

struct State {
    next: u64,
    open: BTreeMap<u64, oneshot::Sender<Outcome>>,
    closed: bool,
}

/// The open questions of one node.
pub struct Asks {
    asking: Arc<Semaphore>,
    answering: Mutex<State>,
}

impl Default for Asks {
    fn default() -> Asks {
        let answering = Mutex::new(State { next: 1, open: BTreeMap::new(), closed: false });
        Asks { asking: Arc::new(Semaphore::new(ASKS_MAX)), answering }
    }
}

impl Asks {
    /// Reserves a place for a question that this node asks, until it is dropped. Fails with `Overloaded`.
    pub fn begin(&self) -> Result<OwnedSemaphorePermit, Failure> {
        self.asking.clone().try_acquire_owned().map_err(|_| {
            let message = format!("Too many peer requests in flight ({ASKS_MAX}). Wait for some answers, then retry.");
            Failure::new(Code::Overloaded, message)
        })
    }

    /// The host answers `ticket`. Fails with `Invalid` if nobody waits for the answer, and with `TooLarge`, which the asker
    /// gets too.
    pub fn answered(&self, ticket: u64, outcome: Outcome) -> Result<(), Failure> {
        let asked = self.answering.lock().open.remove(&ticket);
        let asked =
            asked.ok_or_else(|| Failure::invalid(format!("No pending peer request has the ticket {ticket}.")))?;
        let len = outcome.as_ref().map_or_else(|failure| failure.message.len(), Bytes::len);
        let checked = check_answer(len);
        // The asker may have given up a moment ago.
        drop(asked.send(checked.clone().and(outcome)));
        checked
    }

    /// The host answers several tickets, of which those that nobody waits for are skipped. The askers need the lock to
    /// finish, so they go on together.
    pub fn answered_all(&self, answers: Vec<(u64, Bytes)>) {
        let mut state = self.answering.lock();
        for (ticket, answer) in answers {
            let outcome = check_answer(answer.len()).map(|()| answer);
            drop(state.open.remove(&ticket).map(|asked| asked.send(outcome)));
        }
    }

    /// Refuses new questions; the askers of open ones get `Closed`.
    pub fn close(&self) {
        let mut state = self.answering.lock();
        state.closed = true;
        state.open.clear();
    }

    /// Registers a peer's question for this node's host. Fails with `Closed`, `Unavailable`.
    pub fn open_for_peer(&self) -> Result<(Open<'_>, oneshot::Receiver<Outcome>), Failure> {
        if self.answering.lock().open.len() >= ASKS_MAX {
            let message = format!("This server's host has {ASKS_MAX} pending peer requests. Try again later.");
            return Err(Failure::new(Code::Unavailable, message));
        }
        self.open()
    }

    /// Registers a question whose asker has a budget of its own, as a client has. Fails with `Closed`.
    pub fn open(&self) -> Result<(Open<'_>, oneshot::Receiver<Outcome>), Failure> {
        let mut state = self.answering.lock();
        if state.closed {
            return Err(Failure::closed());
        }
        let ticket = state.next;
        state.next += 1;
        let (sender, answer) = oneshot::channel();
        state.open.insert(ticket, sender);
        Ok((Open { asks: self, ticket }, answer))
    }
}

/// A question to this node's host, forgotten when it is dropped.
pub struct Open<'a> {
    asks: &'a Asks,
    /// The number under which the host answers.
    pub ticket: u64,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.asks.answering.lock().open.remove(&self.ticket);
    }
}

/// Checks a question before anything is registered. Fails with `TooLarge`.
pub fn check(question: &Bytes) -> Result<(), Failure> {
    match question.len() {
        len if len > ASK_QUESTION_BYTES_MAX => Err(too_large("question", len, ASK_QUESTION_BYTES_MAX)),
        _ => Ok(()),
    }
}

fn check_answer(len: usize) -> Result<(), Failure> {
    if len <= ASK_ANSWER_BYTES_MAX { Ok(()) } else { Err(too_large("answer", len, ASK_ANSWER_BYTES_MAX)) }
}

fn too_large(what: &str, len: usize, max: usize) -> Failure {
    Failure::new(Code::TooLarge, format!("The {what} has {len} bytes; at most {max} are allowed."))
}
