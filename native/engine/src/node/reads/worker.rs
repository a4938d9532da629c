//! The thread that reads the key-value store, so that no disk access holds up the consensus core.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::is_inline;
use quorate_base::runtime::delays::Stage;
use quorate_base::runtime::worker::{Worker, pause};
use quorate_session::delivery::deliver;
use quorate_session::pending::Due;
use quorate_store::kv::op::{Read, open_envelope};
use quorate_store::kv::{Counting, KvReader};
use tokio::time::Instant;

use super::barriers::{RETRY, reroute};
use crate::node::core::Core;
use crate::node::reads::state::read_lanes::Lane;
use crate::node::reads::state::read_queue::{Then, Waiting};
use crate::node::reads::state::unread::{self, Charge};
use crate::node::space::reclaiming::fetch;

/// Answers wait for the gets that are queued behind them, up to this number and this long.
const ANSWERS_MAX: usize = 64;
const ANSWERS_LINGER: Duration = Duration::from_micros(250);

/// Answers that are delivered together, so that their consumer is woken once and sends them in one packet.
#[derive(Default)]
struct Answers {
    due: Vec<Due>,
    since: Option<Instant>,
}

impl Answers {
    fn add(&mut self, answer: Option<Due>) {
        self.since.get_or_insert_with(Instant::now);
        self.due.extend(answer);
    }

    fn are_due(&self) -> bool {
        self.due.len() >= ANSWERS_MAX || self.since.is_some_and(|since| since.elapsed() >= ANSWERS_LINGER)
    }

    fn deliver(&mut self, core: &Core) {
        if self.since.take().is_some() {
            deliver(self.due.drain(..), core.observer.as_ref());
        }
    }
}

/// Starts the worker. It ends when the node's read queue is closed.
pub fn spawn_reader(core: &Arc<Core>, reader: KvReader) -> Result<Worker, Failure> {
    core.reads.lanes.set_open(true);
    Worker::start(&format!("quorate-read-{}", core.config.name), serve(core.clone(), reader))
}

async fn serve(core: Arc<Core>, reader: KvReader) {
    let mut started = false;
    let mut answers = Answers::default();
    loop {
        let waiting = core.reads.lanes.try_next();
        if answers.are_due() || !waiting.as_ref().is_some_and(|(_, (one, ..))| is_get(one.then.body())) {
            answers.deliver(&core);
        }
        let next = if waiting.is_some() { waiting } else { core.reads.lanes.next().await };
        let Some((lane, (one, mut counting, charge))) = next else { return };
        let ticket = one.ticket;
        let operation = one.then.body();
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
            answers.deliver(&core);
            pause(RETRY).await;
        };
        match (outcome.transpose(), &one.then) {
            (None, _) => core.reads.lanes.put_back(lane, (one, counting, None)),
            (Some(Err(Failure { code: Code::Moved, .. })), Then::Unrouted(_)) => reroute(&core, one),
            (Some(Ok(response)), _) if unread::needs_charge(&response) => {
                answer_large(&core, lane, one, response.into(), charge);
            }
            (Some(outcome), _) => answers.add(core.requests.finish(ticket, outcome.map(Bytes::from))),
        }
    }
}

/// Answers `one` if its consumer has room for `response`. Otherwise it returns to its `lane` once there is.
fn answer_large(core: &Arc<Core>, lane: Lane, one: Waiting, response: Bytes, charge: Option<Charge>) {
    let ticket = one.ticket;
    let bytes = response.len();
    let consumer = match &one.then {
        // The server keeps what it reads for itself.
        then if lane.user == 0 || !unread::is_repeatable(then.body()) => None,
        Then::Unrouted(_) => core.reads.consumers.of(lane.user),
        _ => Some(core.reads.consumers.relay(lane.user)),
    };
    let (Some(consumer), Some(runtime), Some(deadline)) =
        (consumer, core.shutdown.runtime.get(), core.requests.deadline(ticket))
    else {
        return core.answer(ticket, Ok(response));
    };
    if let Some(charge) = charge.or_else(|| consumer.try_charge(bytes)) {
        return core.answer(ticket, Ok(consumer.attach(charge, response)));
    }
    // A group's runtime outlives it.
    let core = Arc::downgrade(core);
    let waiting = async move {
        let charge = consumer.charge(bytes, deadline).await;
        let Some(core) = core.upgrade() else { return };
        if let Err(failure) = charge.and_then(|charge| core.reads.lanes.push(lane, (one, None, Some(charge)))) {
            core.answer(ticket, Err(failure));
        }
    };
    runtime.spawn(waiting.boxed());
}

fn is_get(operation: &[u8]) -> bool {
    matches!(Read::decode(open_envelope(operation).1), Ok(Read::Get { .. }))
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

/// Whether the store has caught up with the snapshot on disk, and any restore, recovery or fetch is complete. Until
/// then it may look empty, or show revisions of the former cluster.
fn has_started(core: &Core) -> bool {
    let progress = *core.applier.progress.borrow();
    progress.snapshot_log_id.is_none_or(|snapshot| snapshot.index < progress.next_log_index)
        && core.data.lock().recovery().is_none()
        && (is_inline() || !fetch::is_marked(core))
}

fn still_loading() -> Failure {
    Failure::new(Code::Unavailable, "The store is still being loaded; try again, or see the node's status.")
}

/// A walk cannot resume once a snapshot has replaced the state that it shows.
fn is_transient(failure: &Failure, operation: &[u8]) -> bool {
    failure.code == Code::Unavailable && !matches!(Read::decode(open_envelope(operation).1), Ok(Read::Next { .. }))
}
