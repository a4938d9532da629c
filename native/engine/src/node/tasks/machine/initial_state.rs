//! Makes all founders of a cluster with a machine version start from the same state, and keep it.
//!
//! A reducer's initial state comes from its code, so it has that code's version. Founders with the version at which the
//! cluster starts write theirs to a snapshot. Those with newer code, as in a rolling upgrade, fetch one of these.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::base::error::Failure;
use crate::node::apply::apply_queue::Replacement;
use crate::node::apply::machine_code::InitialState;
use crate::node::core::Core;
use crate::node::tasks::rebuild;
use crate::runtime::durable::blocking;

/// How long the other members get to send their state, before they are asked again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);
/// The pause between requests doubles up to this, since each may make a member try to write a snapshot.
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Serves the requests of the applying thread. Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    loop {
        match core.applier.code.next_request().await {
            InitialState::Write { state, written } => {
                core.snapshots.write_frozen(*state).await;
                drop(written);
            }
            InitialState::Fetch { next, replace } => {
                if let Ok(next) = next.await
                    && let Some(replacement) = fetch_persistently(core, next).await
                {
                    // The node may be closing.
                    drop(replace.send(replacement));
                }
            }
        }
    }
}

async fn fetch_persistently(core: &Core, next: u64) -> Option<Replacement> {
    let _one_at_a_time = core.applier.divergence.rebuilding.lock().await;
    let mut pause = RETRY;
    // A recovery has no other members, and starts its consensus core only after it has applied the log.
    while core.data.lock().recovery().is_none() {
        match fetch(core, next).await {
            Ok(replacement) => return replacement,
            Err(failure) if pause == RETRY_MAX => report(core, &failure),
            Err(failure) => tracing::debug!("Asking for the cluster's initial state again: {failure}"),
        }
        sleep(pause).await;
        pause = RETRY_MAX.min(pause * 2);
    }
    None
}

fn report(core: &Core, failure: &Failure) {
    let line = format!("This server applies nothing until another member has sent it the cluster's state: {failure}");
    if let Some(line) = core.problems.said.line("initial state", line) {
        tracing::warn!("{}{line}", core.config.of_group());
    }
}

/// `None` if every other member has said that it has no state to give.
async fn fetch(core: &Core, next: u64) -> Result<Option<Replacement>, Failure> {
    let Some(snapshot) = rebuild::take_if_available(core, next, Instant::now() + ATTEMPT_TIMEOUT).await? else {
        return Ok(None);
    };
    // openraft must not see a snapshot of entries that it has not committed yet.
    while core.applier.handed.lock().0 < snapshot.meta.last_log_id {
        sleep(RETRY).await;
    }
    let directory = core.snapshots.directory();
    let snapshot = blocking(move || directory.adopt(snapshot)).await?;
    Ok(Some(Replacement { snapshot, installed: oneshot::channel().0 }))
}
