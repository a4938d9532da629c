//! What the applying thread does when the machine fails: it reports the failure, reopens the machine if possible, and retries.

use std::io::Read;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::machine::{Applied as Answer, Committed, Frozen, Note, Notes, Reviver, StateMachine};
use quorate_base::runtime::backoff::Backoff;
use quorate_base::runtime::worker::pause;
use quorate_raft::snapshot::SnapshotDir;

use super::Applier;
use crate::node::apply::bookkeeping::Books;
use crate::node::monitoring::state::problems::Problem;

/// Between attempts to rebuild the state.
const RETRY: Backoff = Backoff { first: Duration::from_millis(500), longest: Duration::from_secs(8) };

/// What is needed to reopen a failed machine.
pub(super) struct Revival {
    pub reviver: Box<dyn Reviver>,
    pub snapshots: SnapshotDir,
}

impl Applier {
    /// Retries `attempt` until it succeeds; the status shows the failure meanwhile. `None` when the node closes, or when the
    /// machine was reopened and the work is back in the queue.
    pub(super) async fn persistently<T>(
        &mut self,
        doing: &str,
        mut attempt: impl FnMut(&mut Applier) -> Result<T, Failure>,
    ) -> Option<T> {
        loop {
            let attempted = match attempt(self) {
                Ok(done) => self.settled().await.map(|()| done),
                Err(failure) => Err(failure),
            };
            match attempted {
                Ok(done) => {
                    self.shared.problems.clear(Problem::Machine);
                    if std::mem::take(&mut self.failures) > 0 {
                        self.shared.service.set_failing(None);
                    }
                    return Some(done);
                }
                Err(failure) => self.bear(doing, &failure).await?,
            }
            if self.revival.is_some() {
                while let Err(failure) = self.revive() {
                    self.bear("being reopened", &failure).await?;
                }
                return None;
            }
        }
    }

    /// [`StateMachine::settled`]. Fails with `Closed` if the host says meanwhile that it has stopped applying.
    pub(super) async fn settled(&mut self) -> Result<(), Failure> {
        tokio::select! {
            biased;
            settled = self.machine.settled() => settled,
            () = self.shared.service.until_stopped() => Err(Failure::closed()),
        }
    }

    /// Reopens the machine and queues what it lacks.
    fn revive(&mut self) -> Result<(), Failure> {
        let Some(revival) = &mut self.revival else { return Ok(()) };
        // Its open files may be the last copy, and a new store could not be restored.
        if let Some(deleted) = self.shared.problems.of(Problem::LogDeleted) {
            return Err(deleted);
        }
        if self.shared.log.lock().clone().is_some_and(|log| log.is_deleted()) {
            return Err(Failure::new(Code::Unavailable, "The log was deleted."));
        }
        // The failed machine must release its directory first.
        self.machine = Box::new(Away);
        let mut machine = revival.reviver.revive()?;
        let books = Books::from_notes(&machine.load_notes()?)?;
        let snapshot = revival.snapshots.latest()?;
        let snapshot = snapshot.filter(|snapshot| snapshot.meta.last_log_id > books.applied.log_id);
        let begins = snapshot.as_ref().map_or(books.applied.log_id, |snapshot| snapshot.meta.last_log_id);
        let next = begins.map_or(0, |log_id| log_id.index + 1);
        let range = self.taken.filter(|last| *last >= next).map(|last| (next, last));
        self.machine_version = books.machine_version();
        (self.machine, self.books) = (machine, books);
        self.attend();
        if snapshot.is_none() && range.is_none() {
            self.shared.problems.clear(Problem::Machine);
        }
        tracing::warn!("The state machine was reopened; replaying what it lacks.");
        self.shared.queue.put_back(snapshot, range);
        Ok(())
    }

    /// Reports `failure` and waits before the next attempt; `None` when the node closes.
    pub(super) async fn bear(&mut self, doing: &str, failure: &Failure) -> Option<()> {
        if self.shared.queue.is_closed() || failure.code == Code::Closed {
            return None;
        }
        if *failure != quorate_store::kv::Discard::failure() {
            tracing::error!("The state machine failed while {doing}: {failure}");
        }
        self.shared.problems.set(Problem::Machine, failure.clone());
        // The requests of a store or a :state-machine keep waiting for the next attempt.
        if failure.code == Code::StateMachine && self.shared.code.version > 0 {
            self.shared.service.set_failing(Some(&format!(
                "Its state machine fails while {doing}; see the server's log. It keeps trying. If its code lacks a \
                 class or a reader, restart it with corrected code."
            )));
        }
        pause(RETRY.after(self.failures + 1)).await;
        self.failures += 1;
        Some(())
    }
}

/// Takes the place of a failed machine until it is reopened.
struct Away;

impl Away {
    fn failure() -> Failure {
        Failure::new(Code::Unavailable, "The state machine is being reopened.")
    }
}

impl StateMachine for Away {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        Err(Away::failure())
    }

    fn apply(&mut self, _commands: &[Committed], _notes: &[Note]) -> Result<Answer, Failure> {
        Err(Away::failure())
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        Err(Away::failure())
    }

    fn install(&mut self, _index: u64, _payload: &mut dyn Read, _notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        Err(Away::failure())
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Err(Away::failure())
    }
}
