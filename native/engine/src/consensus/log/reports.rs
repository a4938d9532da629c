//! Reports that operations are durable: first to the leader that waits for them ([`Answerer`]), then to openraft.
//!
//! When nobody waits for openraft, its report is postponed until the next request wakes its thread anyway, or until the writer has
//! nothing to do for a moment. Applying does not wait for reports (`Engine::next_progress_driven_command`).

use std::sync::Weak;

use openraft::storage::IOFlushed;
use parking_lot::Mutex;

use crate::raft_types::{Entry, TypeConfig};

/// Answers a leader before openraft does. Called by the thread that writes the log, so it must not block.
pub trait Answerer: Send + Sync {
    /// Answers the requests whose entries are `durable`, and returns whether there was one. `durable` holds only for the very entry
    /// that was appended and its clones, not for an equal one.
    fn answer(&self, durable: &dyn Fn(&Entry) -> bool) -> bool;

    /// Whether another node waits for openraft. Who makes this true must call [`Reports::catch_up`] afterwards.
    fn is_awaited(&self) -> bool;
}

/// See the module.
#[derive(Default)]
pub struct Reports {
    answerer: Mutex<Option<Weak<dyn Answerer>>>,
    /// The appends of one batch at most.
    postponed: Mutex<Vec<IOFlushed<TypeConfig>>>,
}

impl Reports {
    /// Reports to `answerer` first, from now on.
    pub fn begin_with(&self, answerer: Weak<dyn Answerer>) {
        *self.answerer.lock() = Some(answerer);
    }

    /// Reports the `appends` of a batch that was synced.
    pub fn synced(&self, appends: Vec<IOFlushed<TypeConfig>>, durable: &dyn Fn(&Entry) -> bool) {
        self.catch_up();
        let answerer = self.answerer.lock().as_ref().and_then(Weak::upgrade);
        // In this order, a request that arrives meanwhile either finds the appends or is seen to wait.
        *self.postponed.lock() = appends;
        if !answerer.is_some_and(|answerer| answerer.answer(durable) && !answerer.is_awaited()) {
            self.catch_up();
        }
    }

    /// Gives openraft the postponed reports.
    pub fn catch_up(&self) {
        // Not under the lock, which the woken thread may need. Reports may overtake each other (`IOFlushed::io_completed`).
        let postponed = std::mem::take(&mut *self.postponed.lock());
        postponed.into_iter().for_each(|append| append.io_completed(Ok(())));
    }
}
