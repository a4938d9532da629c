//! Moves a client to the cluster that has replaced its own. Its handles stay; what the old cluster promised does not.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_base::cluster_id::short;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::TIMEOUT_MAX;
use quorate_store::kv::op::ExpiryOp;

use super::state::{State, Window};
use crate::delivery::contain;
use crate::pending::{Due, Reply};
use crate::protocol::Welcome;

/// Starts over if `welcome` is from another cluster than the last one. No connection may be running.
pub fn follow(state: &State, welcome: &Welcome) {
    let Some(cluster) = state.cluster.get().filter(|cluster| cluster.id() != welcome.cluster) else { return };
    let former = mem::replace(&mut *cluster.id.lock(), welcome.cluster);
    let name = &state.config.name;
    let from = short(&former);
    let to = short(&welcome.cluster);
    tracing::warn!("{name} has joined cluster {to}, which was restored or recovered from the data of cluster {from}.");
    let unknown = Failure::new(
        Code::Timeout,
        "The cluster was restored or recovered before the answer arrived, so the command may or may not be part of its \
         data. Read the data to find out.",
    );
    let unsent = Failure::new(
        Code::Unavailable,
        "The cluster was restored or recovered before the command was sent, so it has no effect. Read the data again, \
         then retry.",
    );
    let due = state.router.restart(state, (&unknown, &unsent), || {
        let had_session = *state.window(0).session_writes.borrow() > 0;
        let due = state.windows().flat_map(|window| clear(window, &unknown, &unsent)).collect();
        // The restored data may have this client's registration and session, with locks that it has released since.
        // Partitions forget registrations in a restore, so their sessions expire by themselves.
        if had_session {
            let ignore = Reply::Call(Box::new(drop));
            state.window(0).pending.submit_follow_up(ExpiryOp::End.encode(), TIMEOUT_MAX, ignore);
        }
        // The backup may be older than some splits.
        state.routes.send_modify(|routes| *routes = Arc::new(welcome.routes.clone()));
        due
    });
    state.session.restart(welcome.revisions.first().copied().unwrap_or(0));
    state.rejoined.notify_one();
    state.submitted.notify_one();
    // In this order, so that whoever hears of a gap or a failed write finds the new routes and invalid caches.
    contain("The observer", || state.observer.rejoined());
    state.watches.lock().start_over(&welcome.routes, &welcome.revisions);
    state.answer(due);
}

/// Empties `window`, and returns the answers to its commands.
fn clear(window: &Window, unknown: &Failure, unsent: &Failure) -> Vec<Due> {
    let mut due = window.pending.abandon_sent(unknown);
    window.pending.rewind(0);
    due.extend(window.pending.refuse_unsent(unsent));
    let refused = window.pending.take_refused().into_iter();
    due.extend(refused.map(|(command, _)| (command.origin.ticket, command.reply, Err(unsent.clone()))));
    *window.registration.lock() = None;
    *window.problem.lock() = None;
    window.session_writes.send_modify(|writes| *writes = 0);
    window.failovers.store(0, Ordering::Relaxed);
    due
}
