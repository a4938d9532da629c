//! Notices that a running replica's log was deleted or moved. Its open files still take writes and syncs, but a restart
//! would find none of them.
//!
//! The replica then acknowledges no entry until it is restarted. It closes and reopens nothing and keeps answering
//! reads, since its open files and its memory may be the last copy of the data.

use std::future::pending;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_base::runtime::durable::blocking;
use quorate_session::delivery;
use quorate_session::observer::StateProblem;

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::topology::foreign;

const INTERVAL: Duration = Duration::from_secs(1);

impl Core {
    /// Whether this replica has noticed that its log is gone.
    pub fn is_log_deleted(&self) -> bool {
        self.problems.has(Problem::LogDeleted)
    }

    /// Why this replica refuses all writes, if it does.
    pub fn write_refusal(&self) -> Option<Failure> {
        self.problems.of(Problem::LogDeleted).or_else(|| foreign::refusal(self))
    }
}

/// Runs until dropped.
pub async fn watch(core: &Core) {
    while !check(core).await {
        aligned::tick(INTERVAL).await;
    }
    pending().await
}

/// Whether the log is gone; reports that once.
pub async fn check(core: &Core) -> bool {
    let log = core.applier.log.lock().clone();
    let Some(log) = log else { return core.is_log_deleted() };
    let is_gone = blocking(move || Ok(log.is_deleted())).await == Ok(true);
    // The node itself may delete a log that it has given up.
    if is_gone && core.applier.log.lock().is_some() && !core.is_log_deleted() {
        report(core);
    }
    core.is_log_deleted()
}

fn report(core: &Core) {
    let message = format!(
        "The log in {} was deleted or moved while this server was running, so it accepts no more writes. If no other \
         server has its own, do not stop this one: first save it with \"quorate backup\" or backup/save!, then \
         restore that into an empty directory. Otherwise stop it, delete what is left of its data directory, and \
         start it again.",
        core.config.data_dir.display()
    );
    tracing::error!("{}{message}", core.config.of_group());
    core.problems.set(Problem::LogDeleted, Failure::new(Code::Unavailable, message.clone()));
    core.pending.wake.notify_one();
    delivery::contain("The observer", || core.observer.state_problem(StateProblem::LogDeleted, &message));
}
