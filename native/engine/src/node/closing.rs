//! Shuts down a node's groups, then the node.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use quorate_base::runtime::worker::Worker;
use quorate_session::delivery;

use crate::node::core::{Core, Workers};
use crate::node::leadership::graceful_shutdown;
use crate::node::membership::departure::LEAVE_TIMEOUT;
use crate::node::writes::keepalive;

/// How long closing waits for the threads of a node, and before that for those of its groups.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often it checks.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

fn close_timeout(core: &Core) -> Duration {
    if core.config.read_replica { CLOSE_TIMEOUT + LEAVE_TIMEOUT } else { CLOSE_TIMEOUT }
}

/// The groups that end with `core`; a group ends alone.
fn groups(core: &Core) -> Vec<Arc<Core>> {
    if core.config.group.is_some() { Vec::new() } else { core.groups.close() }
}

/// Closes `core`, see [`crate::node::Node::close`]. A node without threads is only told to end.
pub fn close(core: &Arc<Core>) {
    let groups = groups(core);
    let threads = core.surroundings.is_none();
    if threads {
        // At the same time, since each may wait for its leader.
        std::thread::scope(|scope| {
            groups.iter().for_each(|group| drop(scope.spawn(|| keepalive::end_session(group))));
            keepalive::end_session(core);
        });
        hand_over(core);
    }
    groups.iter().for_each(|group| begin(group));
    if threads {
        let deadline = Instant::now() + close_timeout(core);
        groups.iter().for_each(|group| await_end(group, deadline));
    }
    // Only now: the groups run on the node's thread.
    begin(core);
    if threads {
        await_end(core, Instant::now() + close_timeout(core));
    }
}

/// Runs the [`graceful_shutdown`] unless it was waived, and waits for its end.
pub fn hand_over(core: &Arc<Core>) {
    let waived = core.shutdown.handover_waived.lock();
    if !*waived {
        run_handover(core);
    }
}

fn run_handover(core: &Arc<Core>) {
    let Some(runtime) = core.shutdown.runtime.get().filter(|_| !core.is_closing()) else { return };
    let (running, ended) = mpsc::sync_channel::<()>(0);
    let work = graceful_shutdown::run(core.clone());
    let task = runtime.spawn(async move {
        work.await;
        drop(running);
    });
    // The core thread may be stuck.
    if ended.recv_timeout(graceful_shutdown::time_limit(core)) == Err(mpsc::RecvTimeoutError::Timeout) {
        task.abort();
    }
}

/// Closes a node without threads in its own runtime, and waits for its end.
pub async fn close_inline(core: &Core) {
    for group in groups(core) {
        begin(&group);
        await_tasks(&group).await;
    }
    begin(core);
    await_tasks(core).await;
}

fn begin(core: &Core) {
    core.shutdown.closing.store(true, Ordering::Release);
    core.shutdown.notifier.notify_one();
    core.clients.stop.send_modify(|stop| *stop = true);
    let mut due = core.router.close();
    due.extend(core.pending.close());
    due.extend(core.requests.close());
    due.extend(core.due_in_partitions(|pending| pending.close()));
    delivery::deliver(due, core.observer.as_ref());
    core.applier.queue.close();
    core.reads.close();
    core.asks.close();
    if let Some(host) = &core.host {
        host.close();
    }
}

fn await_end(core: &Core, deadline: Instant) {
    // Held to the end, so that a concurrent call also returns only when the node is closed.
    let mut running = core.workers.lock();
    let Some(Workers { main, applier, reader }) = running.take() else { return };
    let mut ended = join(main, "The node's main thread", deadline);
    ended &= join(applier, "The applying thread", deadline);
    ended &= reader.is_none_or(|reader| join(reader, "The reading thread", deadline));
    ended &= core.clients.worker.lock().take().is_none_or(|gateway| join(gateway, "The gateway thread", deadline));
    if ended {
        release(core);
    }
}

async fn await_tasks(core: &Core) {
    let Some(Workers { main, applier, reader }) = core.workers.lock().take() else { return };
    let mut ended = true;
    let gateway = core.clients.worker.lock().take();
    for worker in [Some(main), Some(applier), reader, gateway].into_iter().flatten() {
        if let Worker::Task(task) = worker {
            ended &= matches!(tokio::time::timeout(close_timeout(core), task).await, Ok(Ok(())));
        }
    }
    match ended {
        true => release(core),
        false => tracing::error!("A worker did not end in time; the data directory stays locked while it runs."),
    }
}

/// Unlocks the data directory.
fn release(core: &Core) {
    let progress = *core.applier.progress.borrow();
    core.data.lock().unlock_at(if progress.has_baseline() { progress.cluster_version } else { 0 });
    if let Some(group) = &core.config.group {
        core.groups.remove(group);
    }
    core.shutdown.released.send_modify(|released| *released = true);
}

/// Waits for the thread of `worker` until `deadline`; true when it ended. A hanging state machine must not block the
/// caller, but the directory stays locked while it may still write.
fn join(worker: Worker, what: &str, deadline: Instant) -> bool {
    while !worker.is_finished() {
        if Instant::now() >= deadline {
            tracing::error!("{what} did not end in time; the data directory stays locked until this process ends.");
            return false;
        }
        std::thread::sleep(JOIN_POLL_INTERVAL);
    }
    if worker.join().is_err() {
        tracing::error!("{what} panicked.");
    }
    true
}
