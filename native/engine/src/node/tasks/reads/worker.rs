//! The thread that reads the key-value store, so that no disk access holds up the consensus core.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::time::Instant;

use super::{RETRY, reroute};
use crate::base::error::{Code, Failure};
use crate::kv::op::{Read, open_envelope};
use crate::kv::{Counting, KvReader};
use crate::node::core::Core;
use crate::node::state::read_queue::Then;
use crate::runtime::delays::Stage;
use crate::runtime::worker::{Worker, pause};

/// Starts the worker. It ends when the node's read queue is closed.
pub fn spawn_reader(core: &Arc<Core>, reader: KvReader) -> Result<Worker, Failure> {
    core.reads.lanes.set_open(true);
    Worker::start(&format!("quorate-read-{}", core.config.name), serve(core.clone(), reader))
}

async fn serve(core: Arc<Core>, reader: KvReader) {
    let mut started = false;
    while let Some((lane, (one, mut counting))) = core.reads.lanes.next().await {
        let (ticket, operation) = (one.ticket, one.then.body());
        // Requests that were answered meanwhile (timed out, closed) need no disk access.
        if core.requests.deadline(ticket).is_none() {
            continue;
        }
        core.applier.pace.pass(Stage::Read).await;
        // The other reads need the same store, so they may as well wait for this one.
        let outcome = loop {
            started = started || has_started(&core);
            core.reads.started.store(started, Ordering::Release);
            let outcome = match lane.counts {
                _ if !started => Err(still_loading()),
                true => count(&reader, operation, &mut counting),
                false => reader.read(operation).map(Some),
            };
            let has_time = || core.requests.deadline(ticket).is_some_and(|end| Instant::now() + RETRY * 2 < end);
            match outcome {
                Err(failure) if is_transient(&failure, operation) && has_time() => counting = None,
                outcome => break outcome,
            }
            pause(RETRY).await;
        };
        match (outcome.transpose(), &one.then) {
            (None, _) => core.reads.lanes.put_back(lane, (one, counting)),
            (Some(Err(Failure { code: Code::Moved, .. })), Then::Unrouted(_)) => reroute(&core, one),
            (Some(outcome), _) => core.answer(ticket, outcome.map(Bytes::from)),
        }
    }
}

/// One step of a count. `None` if it needs more, or has to wait for the counts of other users.
fn count(reader: &KvReader, operation: &[u8], counting: &mut Option<Counting>) -> Result<Option<Vec<u8>>, Failure> {
    let counting = match counting {
        Some(counting) => counting,
        None => match reader.begin_count(operation) {
            Err(failure) if failure.code == Code::Overloaded => return Ok(None),
            begun => counting.insert(begun?),
        },
    };
    reader.continue_count(counting)
}

/// Whether the store has caught up with the snapshot on disk, and any restore or recovery is complete. Until then it
/// may look empty, or show revisions of the former cluster.
fn has_started(core: &Core) -> bool {
    let progress = *core.applier.progress.borrow();
    progress.snapshot_log_id.is_none_or(|snapshot| snapshot.index < progress.next_log_index)
        && core.data.lock().recovery().is_none()
}

fn still_loading() -> Failure {
    Failure::new(Code::Unavailable, "The store is still being loaded; try again, or see the node's status.")
}

/// A walk cannot resume once a snapshot has replaced the state that it shows.
fn is_transient(failure: &Failure, operation: &[u8]) -> bool {
    failure.code == Code::Unavailable && !matches!(Read::decode(open_envelope(operation).1), Ok(Read::Next { .. }))
}
