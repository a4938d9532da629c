//! Confirms regularly that this server is up to date, and reads the tokens from its replica.
//!
//! A confirmation is valid for [`LEASE`] from its start, and revoking a token waits that long. The same rule makes an
//! isolated or lagging gateway drop its clients, so that they move on before their sessions expire.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use openraft::ReadPolicy;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::context::Gateway;
use crate::access::{TOKENS_PREFIX, Tokens};
use crate::base::error::{Code, Failure};
use crate::base::planted::{self, Defect};
use crate::kv::WatchSink;
use crate::node::core::Core;
use crate::node::state::problems::Problem;
use crate::node::tasks::{foreign, reads};
use crate::runtime::chance::Moment;
use crate::runtime::watch;

/// Equal to `quorate.ring.api.tokens/lease-ms`.
const LEASE: Duration = Duration::from_secs(1);
const RENEWAL: Duration = Duration::from_millis(400);
const RETRY: Duration = Duration::from_millis(50);
/// A client waits at least this long for a confirmation before it is sent away.
const WAIT_MIN: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Confirmation {
    round: u64,
    began: Moment,
    tokens: Arc<Tokens>,
}

/// Set when the stored tokens may have changed.
struct Stale(AtomicBool);

impl WatchSink for Stale {
    fn event(&self, _event: Vec<u8>) -> bool {
        self.0.store(true, Ordering::Release);
        true
    }

    fn has_own_quota(&self) -> bool {
        true
    }
}

/// The gateway's permission to serve clients.
pub struct Lease {
    gateway: Arc<Gateway>,
    latest: watch::Sender<Option<Confirmation>>,
    started: AtomicU64,
    wanted: Notify,
    stale: Arc<Stale>,
    /// Why the last round failed.
    problem: Mutex<Option<Failure>>,
}

impl Lease {
    /// Fails with `Invalid` if a configured token is.
    pub fn new(gateway: Arc<Gateway>) -> Result<Lease, Failure> {
        Tokens::load(None, &gateway.port.tokens)?;
        let stale = Arc::new(Stale(AtomicBool::new(true)));
        if let Some(reader) = &gateway.core.reader {
            reader.watch(0, false, TOKENS_PREFIX, stale.clone())?;
        }
        let (started, wanted, problem) = Default::default();
        Ok(Lease { gateway, latest: watch::channel(None).0, started, wanted, stale, problem })
    }

    /// The tokens that apply to requests received before this call. Fails as [`Lease::fresh`].
    pub async fn current(&self) -> Result<Arc<Tokens>, Failure> {
        let called = Moment::now();
        let valid = |latest: &Confirmation| called.elapsed() + LEASE > latest.began.elapsed();
        let tokens = self.latest.borrow().as_ref().filter(|latest| valid(latest)).map(|latest| latest.tokens.clone());
        match tokens {
            Some(tokens) => Ok(tokens),
            None => self.confirmed(1, valid).await,
        }
    }

    /// The tokens after a linearizable barrier. Fails with `Unavailable`.
    pub async fn fresh(&self) -> Result<Arc<Tokens>, Failure> {
        let before = self.started.load(Ordering::Acquire);
        // With a leader, the round in progress and the next may both succeed, however slowly.
        let rounds = if self.gateway.core.leadership.borrow().leader.is_some() { 2 } else { 1 };
        self.confirmed(rounds, |latest| latest.round > before).await
    }

    async fn confirmed(&self, rounds: u32, valid: impl Fn(&Confirmation) -> bool) -> Result<Arc<Tokens>, Failure> {
        let (mut latest, within) = (self.latest.subscribe(), self.gateway.core.call_timeout().max(WAIT_MIN) * rounds);
        self.wanted.notify_one();
        let confirmed = async {
            let found = latest.wait_for(|latest| latest.as_ref().is_some_and(&valid)).await;
            found.ok()?.as_ref().map(|latest| latest.tokens.clone())
        };
        timeout(within, confirmed).await.ok().flatten().ok_or_else(|| {
            let problem = self.problem.lock().clone().unwrap_or_else(|| self.gateway.core.read_timeout());
            Failure::new(Code::Unavailable, format!("The server cannot confirm that it is up to date. {problem}"))
        })
    }

    /// Renews the lease while there are clients. Runs until dropped.
    pub async fn run(&self) {
        let mut due = Instant::now();
        loop {
            let wanted = timeout_at(due, self.wanted.notified()).await.is_ok();
            due = Instant::now() + RENEWAL;
            if wanted || self.gateway.core.clients.connected() > 0 {
                while let Err(failure) = self.renew().await {
                    *self.problem.lock() = Some(failure);
                    sleep(RETRY).await;
                }
                *self.problem.lock() = None;
            }
        }
    }

    async fn renew(&self) -> Result<(), Failure> {
        let Gateway { core, port, .. } = &*self.gateway;
        let (round, began) = (self.started.fetch_add(1, Ordering::AcqRel) + 1, Moment::now());
        catch_up(&self.gateway, core).await?;
        let stale = self.stale.0.swap(false, Ordering::AcqRel);
        let cached = self.latest.borrow().clone().filter(|_| !stale);
        let tokens = match cached {
            Some(latest) => latest.tokens,
            None => Tokens::load(core.reader.as_ref(), &port.tokens)
                .map(Arc::new)
                .inspect_err(|_| self.stale.0.store(true, Ordering::Release))?,
        };
        self.latest.send_modify(|latest| *latest = Some(Confirmation { round, began, tokens }));
        Ok(())
    }
}

/// Waits for a quorum of `group`, and until its store has all committed writes. A hosted machine may lag, because
/// clients cannot read it.
pub async fn catch_up(gateway: &Gateway, group: &Arc<Core>) -> Result<(), Failure> {
    let group = group.clone();
    let work = async move {
        group.raft()?;
        foreign::refusal(&group).or_else(|| group.problems.of(Problem::TakenOut)).map_or(Ok(()), Err)?;
        let confirmed = async {
            match group.reader.is_some() && !planted::is(Defect::ClientGatewayLags) {
                true => reads::barrier(&group, ReadPolicy::ReadIndex).await,
                false => reads::read_index(&group, ReadPolicy::ReadIndex).await.map(drop),
            }
        };
        timeout(group.call_timeout().max(WAIT_MIN), confirmed).await.map_err(|_| group.read_timeout())?
    };
    gateway.on_core(work.boxed()).await.map_err(|failure| Failure::new(Code::Unavailable, failure.message))
}
