//! The unnumbered renewals that a leader has accepted and not yet applied, see `writes::renewals`.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_base::command::CommandId;
use quorate_base::limits::{PARTITIONS_MAX, RENEWAL_CALLS_MAX};
use quorate_base::machine::{Committed, Outcome};
use tokio::sync::{Semaphore, oneshot};

use crate::node::writes::state::forwarded::ForwardQueue;

/// Shared by the proposer, the applying thread and those who wait.
pub struct Renewals {
    /// Renewals that wait for the proposer.
    pub queue: ForwardQueue,
    /// Limits the clients' renewals that this node has passed on to other servers, for each partition.
    pub calls: [Semaphore; PARTITIONS_MAX + 1],
    waiting: Mutex<BTreeMap<CommandId, oneshot::Sender<Outcome>>>,
}

impl Default for Renewals {
    fn default() -> Renewals {
        let calls = [const { Semaphore::const_new(RENEWAL_CALLS_MAX) }; PARTITIONS_MAX + 1];
        Renewals { queue: ForwardQueue::default(), calls, waiting: Mutex::default() }
    }
}

/// Ends the wait for an outcome when dropped.
pub struct Expected<'a>(&'a Renewals, CommandId);

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().remove(&self.1);
    }
}

impl Renewals {
    /// The receiver gets the outcome of the command `id`, if that takes effect.
    pub fn expect(&self, id: CommandId) -> (Expected<'_>, oneshot::Receiver<Outcome>) {
        let (reply, outcome) = oneshot::channel();
        self.waiting.lock().insert(id, reply);
        (Expected(self, id), outcome)
    }

    /// Passes on those of the `outcomes` of `commands` that are expected.
    pub fn applied(&self, commands: &[Committed], outcomes: &[Outcome]) {
        let mut waiting = self.waiting.lock();
        if waiting.is_empty() {
            return;
        }
        for (command, outcome) in commands.iter().zip(outcomes) {
            if let Some(reply) = waiting.remove(&command.id) {
                drop(reply.send(outcome.clone()));
            }
        }
    }
}
