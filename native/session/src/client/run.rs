//! A client's thread: it stays connected, enforces deadlines, and answers everything that is left at the end.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::TIMEOUT_MAX;
use quorate_raft::transport::RECONNECT;
use quorate_raft::transport::wire::Wire;
use quorate_store::kv::op::ExpiryOp;
use tokio::time::{Instant, sleep, sleep_until};

use super::dial::Dialer;
use super::search::{Moves, better_gateway};
use super::state::{State, Window};
use super::{connection, rejoin};
use crate::coordination::keepalive::{Keepalive, more_than};
use crate::delivery::deliver;
use crate::partitions::ROOT_GROUP;
use crate::pending::{Due, Needs, Reply, later};
use crate::protocol::{Description, Renew};
use crate::requests::no_quorum;

/// How long closing may take to end the sessions and registrations.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often deadlines are checked while there are any.
const DEADLINES: Duration = Duration::from_millis(10);
/// A connection that lasted this long resets the backoff.
const STABLE: Duration = Duration::from_secs(2);

/// Runs the client until it is closed or fails permanently.
pub async fn run(state: Arc<State>, wire: Arc<dyn Wire>) {
    // In a set, so that they are polled only when woken.
    let mut duties = FuturesUnordered::from_iter([
        closed(&state).boxed(),
        deadlines(&state).boxed(),
        sessions(&state).boxed(),
        route(&state).boxed(),
        state.token.run(state.observer.as_ref()).boxed(),
    ]);
    let life = async {
        tokio::select! {
            biased;
            _ = duties.next() => Ok(()),
            ended = stay_connected(&state, wire) => ended,
        }
    };
    let panicked = |_| Err(Failure::internal("The client's thread panicked. Close the client and connect again."));
    if let Err(failure) = AssertUnwindSafe(life).catch_unwind().await.unwrap_or_else(panicked) {
        let problem = state.failure.get_or_init(|| failure).to_string();
        state.view.send_modify(|view| view.problem = Some(problem));
        expire(&state, Instant::now() + TIMEOUT_MAX * 2);
        state.announce("failed", |view| view.connected = false);
    }
    state.view.send_modify(|view| view.connected = false);
    state.answer(state.router.close());
    state.windows().for_each(|window| state.answer(window.pending.close()));
    deliver(state.requests.close(), state.observer.as_ref());
}

async fn stay_connected(state: &State, wire: Arc<dyn Wire>) -> Result<(), Failure> {
    let mut dialer = Dialer::new(state, wire);
    let mut failures = 0u32;
    let name = &state.config.name;
    let mut moves = Moves::default();
    loop {
        let (inbound, outbound, welcome) = dialer.connect().await?;
        let server = welcome.server.clone();
        let idle_max = Duration::from_millis(welcome.registration_ttl_ms / 10);
        tracing::info!("{name} is connected to {server:?}.");
        rejoin::follow(state, &welcome);
        state.connected(welcome);
        let began = Instant::now();
        let (failure, better) = tokio::select! {
            biased;
            never = state.renewals.run(|| dialer.dial_for_renewals()) => match never {},
            ended = connection::run(state, inbound, outbound, idle_max) => match ended {
                Ok(()) => return Ok(()),
                Err(failure) => (failure, None),
            },
            () = state.token.replaced() => (Failure::new(Code::Denied, "It has a new token."), None),
            better = better_gateway(state, &dialer, &mut moves) => {
                (Failure::new(Code::Unavailable, better.reason), Some(better.address))
            }
        };
        if let Some(address) = better {
            dialer.prefer(address);
        }
        let problem = format!("{name} lost its connection to {server:?} and is reconnecting. {failure}");
        tracing::info!("{problem}");
        state.announce("disconnected", |view| (view.connected, view.problem) = (false, Some(problem)));
        failures = if began.elapsed() < STABLE { failures.saturating_add(1) } else { 1 };
        sleep(RECONNECT.jittered(failures)).await;
    }
}

/// Returns when closing has nothing to wait for, or has taken too long.
async fn closed(state: &State) {
    drop(state.closing.subscribe().wait_for(|closing| *closing).await);
    let began = Instant::now();
    let count = state.router.submitted();
    // The end of a session must not overtake a request that is being routed, such as a write under a lock.
    while state.router.has_before(count, state.windows().map(|window| &window.pending))
        && began.elapsed() < CLOSE_TIMEOUT / 2
    {
        sleep(DEADLINES).await;
    }
    for window in state.windows().filter(|window| *window.session_writes.borrow() > 0) {
        window.pending.submit_follow_up(ExpiryOp::End.encode(), CLOSE_TIMEOUT, Reply::Call(Box::new(drop)));
    }
    state.flushing.store(true, Ordering::Release);
    state.windows().for_each(|window| window.pending.wake.notify_one());
    if state.windows().any(|window| window.registration.lock().is_some() || window.pending.in_flight().0 > 0) {
        sleep_until(began + CLOSE_TIMEOUT).await;
        tracing::info!("The client closes without a quorum; its locks and ephemeral keys remain until they expire.");
    }
}

async fn sessions(state: &State) {
    loop {
        tokio::select! {
            biased;
            // The sessions of the former cluster are over.
            () = state.rejoined.notified() => {}
            _ = state.for_each_window(|window| renew_session(state, window).never_error()) => return pending().await,
        }
    }
}

/// Runs on the client's own thread, so that a paused JVM keeps its locks.
async fn renew_session(state: &State, window: &Window) {
    let written = |seen| more_than(&window.session_writes, seen);
    let submit = |command, timeout| {
        later(|reply| {
            state.check_open()?;
            window.pending.submit(command, Needs::NOTHING, timeout, reply).inspect(|_| state.submitted.notify_one())
        })
    };
    let bypass = |ttl_ms| async move {
        state.check_open()?;
        // Without a leader a second connection would not help, and all clients would open theirs at once.
        let helps = |cluster: &Description| cluster.leader.is_some();
        if !state.view.borrow().gateway().is_some_and(|welcome| helps(&welcome.description)) {
            return Err(Failure::new(Code::Unavailable, "There is no leader."));
        }
        let claims = if window.partition == ROOT_GROUP { state.session.claims.select() } else { Vec::new() };
        let keys = claims.iter().map(|(key, _)| key.clone()).collect();
        let renewed = state.renewals.renew(Renew { partition: window.partition, ttl_ms, keys }).await?;
        for ((key, token), _) in claims.iter().zip(renewed.tokens).filter(|((_, token), found)| token != found) {
            state.session.claims.revoke(key, *token);
        }
        Ok(renewed.began)
    };
    let next_leader = || {
        let mut view = state.view.subscribe();
        let term = state.view.borrow().term();
        async move { drop(view.wait_for(|view| view.term() != term).await) }
    };
    let keepalive =
        Keepalive { session: &state.session, partition: window.partition, heartbeat: Some(&state.heartbeat) };
    keepalive.run(written, submit, bypass, next_leader).await;
}

async fn route(state: &State) {
    // The router starts from the first routes that it sees.
    drop(state.view.subscribe().wait_for(|view| view.welcome.is_some()).await);
    state.router.run(state, state.routes.subscribe(), state.observer.as_ref()).await;
}

/// Sleeps while nothing is in flight, so that an idle client costs nothing.
async fn deadlines(state: &State) {
    loop {
        if state.in_flight() == 0 {
            state.submitted.notified().await;
        }
        sleep(DEADLINES).await;
        state.windows().for_each(|window| window.pending.tell());
        expire(state, Instant::now());
    }
}

fn expire(state: &State, now: Instant) {
    let advice =
        "The connection to the server is busy with this client's data. Allow more time, or transfer less at once.";
    let busy = state.is_busy().then_some(advice);
    for window in state.windows() {
        let mut due = window.pending.expire(now, |_| None);
        let problem = window.problem.lock().clone();
        explain(state, &mut due, problem.as_deref().or(busy));
        state.answer(due);
    }
    let mut due = state.requests.expire(now, no_quorum);
    due.iter().for_each(|(ticket, ..)| state.reads.lock().expired(*ticket));
    explain(state, &mut due, busy);
    deliver(due, state.observer.as_ref());
}

/// Adds the cause to the errors of requests that ran out of time.
fn explain(state: &State, due: &mut [Due], problem: Option<&str>) {
    if due.is_empty() {
        return;
    }
    let Some(problem) = state.view.borrow().problem.clone().or(problem.map(String::from)) else { return };
    for failure in due.iter_mut().filter_map(|(_, _, outcome)| outcome.as_mut().err()) {
        *failure = match (failure.code, state.failure.get()) {
            (Code::Timeout, _) => Failure::new(Code::Timeout, format!("{failure} {problem}")),
            (_, Some(permanent)) => permanent.clone(),
            (code, None) => Failure::new(code, format!("{problem} The request has no effect.")),
        };
    }
}
