//! Renews the client's sessions from its own thread, so that a paused JVM keeps its locks.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::state::{State, View, Window};
use crate::base::error::Failure;
use crate::kv::op::Upkeep;
use crate::node::Reply;
use crate::runtime::chance::Moment;

/// Until its first renewal, a session has the default TTL, however long the configured one is.
const RETRY_MAX: Duration = Duration::from_millis(500);

/// Renews the session in one partition for as long as it exists and the host is alive. Runs until dropped.
pub async fn run(state: &State, window: &Window) {
    let (mut writes, mut view) = (window.session_writes.subscribe(), state.view.subscribe());
    let (ttl, pause) = (Duration::from_millis(state.config.session_ms), Duration::from_millis(state.config.pause_ms));
    // The count of writes at which the session was last found not to exist.
    let mut ended = 0;
    while let Ok(written) = writes.wait_for(|writes| *writes > ended).map(|writes| writes.map(|count| *count)).await {
        if state.session.is_abandoned(pause) {
            sleep(RETRY_MAX.min(ttl / 20)).await;
            continue;
        }
        let (sent, term) = (Moment::now(), view.borrow().term());
        let began = match renew(state, window, ttl).await {
            Ok(began) => (&began[..]).try_get_u64_le().unwrap_or(0),
            Err(failure) => {
                tracing::debug!("The client's session was not renewed: {failure}");
                sleep(RETRY_MAX.min(ttl / 20)).await;
                continue;
            }
        };
        if window.partition == 0 {
            state.session.renewed(sent, began);
        }
        if began == 0 {
            ended = written;
        }
        // All clients of a gateway get its heartbeat at the same time, so their renewals share a log entry.
        let aligned = async {
            sleep((ttl / 4).saturating_sub(sent.elapsed())).await;
            state.heartbeat.notified().await;
        };
        tokio::select! {
            biased;
            () = aligned => {}
            () = sleep((ttl * 7 / 20).saturating_sub(sent.elapsed())) => {}
            // A new leader soon expires sessions that are not renewed.
            () = view.wait_for(|view: &View| view.term() != term).map(drop) => {}
            () = writes.wait_for(|writes| *writes > ended).map(drop), if began == 0 => {}
        }
    }
}

async fn renew(state: &State, window: &Window, ttl: Duration) -> Result<Bytes, Failure> {
    state.check_open()?;
    let (reply, answer) = oneshot::channel();
    let reply = Reply::Call(Box::new(move |outcome| drop(reply.send(outcome))));
    window.pending.submit(Upkeep::Renew { last_ms: state.config.session_ms }.encode(), 0, ttl, reply)?;
    state.submitted.notify_one();
    answer.await.map_err(|_| Failure::closed())?
}
