//! The client port's use of the lease on the tokens. It also makes an isolated or lagging gateway drop its clients, so
//! that they move on before their sessions expire.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::chance::Moment;
use quorate_session::access::{Confirmation, Tokens};
use tokio::time::timeout;

use super::context::Gateway;
use crate::node::core::Core;
use crate::node::reads::tokens;

/// The tokens that apply to requests received before this call. Fails as [`fresh`].
pub async fn current(core: &Core) -> Result<Arc<Tokens>, Failure> {
    core.write_refusal().map_or(Ok(()), |refusal| Err(unconfirmed(&refusal)))?;
    if let Some(tokens) = core.clients.lease.current() {
        return Ok(tokens);
    }
    let called = Moment::now();
    confirmed(core, 1, |latest| latest.covers(called)).await
}

/// The tokens after a linearizable barrier. Fails with `Unavailable`.
pub async fn fresh(core: &Core) -> Result<Arc<Tokens>, Failure> {
    let before = core.clients.lease.started.load(Ordering::Acquire);
    // With a leader, the round in progress and the next may both succeed, however slowly.
    let rounds = if core.leadership.borrow().leader.is_some() { 2 } else { 1 };
    let tokens = confirmed(core, rounds, |latest| latest.round > before).await;
    core.write_refusal().map_or(tokens, |refusal| Err(unconfirmed(&refusal)))
}

async fn confirmed(core: &Core, rounds: u32, valid: impl Fn(&Confirmation) -> bool) -> Result<Arc<Tokens>, Failure> {
    let lease = &core.clients.lease;
    let mut latest = lease.latest.subscribe();
    lease.wanted.notify_one();
    let confirmed = async {
        let found = latest.wait_for(|latest| latest.as_ref().is_some_and(&valid)).await;
        found.ok()?.as_ref().map(|latest| latest.tokens.clone())
    };
    let tokens = timeout(tokens::patience(core) * rounds, confirmed).await.ok().flatten();
    tokens.ok_or_else(|| unconfirmed(&lease.problem.lock().clone().unwrap_or_else(|| core.read_timeout())))
}

fn unconfirmed(problem: &Failure) -> Failure {
    Failure::new(Code::Unavailable, format!("The server cannot confirm that it is up to date. {problem}"))
}

/// [`tokens::catch_up`] for a named group, from the gateway's thread. Fails with `Unavailable`.
pub async fn catch_up(gateway: &Gateway, group: &Arc<Core>) -> Result<(), Failure> {
    let group = group.clone();
    let work = async move {
        group.write_refusal().map_or(Ok(()), Err)?;
        timeout(tokens::patience(&group), tokens::catch_up(&group)).await.map_err(|_| group.read_timeout())?
    };
    gateway.on_core(work.boxed()).await.map_err(|failure| Failure::new(Code::Unavailable, failure.message))
}
