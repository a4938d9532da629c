//! Calls the program's callbacks, and contains their panics.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_base::planted::{self, Defect};
use quorate_base::rope::Rope;

use crate::observer::Observer;
use crate::pending::{Due, Reply};

/// Delivers answers. A callback that panics does not affect the others.
pub fn deliver(due: impl IntoIterator<Item = Due>, observer: &dyn Observer) {
    let due = due.into_iter();
    let mut observed = Vec::with_capacity(due.size_hint().0);
    for (ticket, reply, outcome) in due {
        match reply {
            Reply::Observer => {
                if planted::is(Defect::CompletedTwice) {
                    observed.push((ticket, outcome.clone()));
                }
                observed.push((ticket, outcome));
            }
            Reply::Call(call) => contain("A callback", || call(outcome)),
        }
    }
    if !observed.is_empty() {
        contain("The observer", || observer.completed(observed));
    }
}

/// Delivers one large answer.
pub fn deliver_large(ticket: u64, reply: Reply, outcome: Rope, observer: &dyn Observer) {
    match reply {
        Reply::Observer => contain("The observer", || observer.completed_large(ticket, outcome)),
        Reply::Call(call) => contain("A callback", || call(Ok(outcome.join()))),
    }
}

/// Runs user code. A panic in it is logged and does not end a thread of the node.
pub fn contain(whose: &str, code: impl FnOnce()) {
    if catch_unwind(AssertUnwindSafe(code)).is_err() {
        tracing::error!("{whose} panicked.");
    }
}
