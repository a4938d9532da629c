//! How long a server may rely on the tokens that it has read. `node::reads::tokens` renews the lease.
//!
//! The local replica may be empty or stale, so only a quorum confirms the tokens, for [`TOKEN_LEASE_MS`] from the start
//! of that round. A change of tokens is acknowledged that much later, so no request that begins afterwards is admitted
//! by an older copy. Yet a busy server pays for only a few rounds a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::error::Failure;
use quorate_base::limits::TOKEN_LEASE_MS;
use quorate_base::runtime::chance::Moment;
use quorate_base::runtime::watch;
use quorate_store::kv::WatchSink;
use tokio::sync::Notify;

use super::tokens::Tokens;

const LEASE: Duration = Duration::from_millis(TOKEN_LEASE_MS);
/// The age at which a lease that is in use is renewed.
pub const RENEWAL: Duration = Duration::from_millis(400);

/// Tokens that a quorum has confirmed.
#[derive(Clone)]
pub struct Confirmation {
    /// Counts the rounds, from 1.
    pub round: u64,
    /// When the round began.
    pub began: Moment,
    /// The same allocation for as long as they do not change.
    pub tokens: Arc<Tokens>,
}

impl Confirmation {
    /// Whether it applies to a request that was `received` then.
    pub fn covers(&self, received: Moment) -> bool {
        received.elapsed().saturating_add(LEASE) > self.began.elapsed()
    }
}

/// A node's lease. As a watch on the stored tokens, it learns when to read them again.
pub struct TokenLease {
    /// The last round that succeeded.
    pub latest: watch::Sender<Option<Confirmation>>,
    /// The number of rounds that have begun.
    pub started: AtomicU64,
    /// Asks for a round.
    pub wanted: Notify,
    /// Set when the stored tokens may have changed.
    pub stale: AtomicBool,
    /// Why the last round failed.
    pub problem: Mutex<Option<Failure>>,
    /// The tickets of the host's requests that wait for a round, and when they were received.
    pub waiting: Mutex<Vec<(u64, Moment)>>,
}

impl Default for TokenLease {
    fn default() -> TokenLease {
        let (started, wanted, problem, waiting) = Default::default();
        TokenLease { latest: watch::channel(None).0, started, wanted, stale: AtomicBool::new(true), problem, waiting }
    }
}

impl TokenLease {
    /// The tokens of the last round, however old.
    pub fn last(&self) -> Option<Arc<Tokens>> {
        self.latest.borrow().as_ref().map(|latest| latest.tokens.clone())
    }

    /// The tokens while the lease lasts. Asks for a round once it is due.
    pub fn current(&self) -> Option<Arc<Tokens>> {
        let latest = self.latest.borrow();
        let (round, age) = latest.as_ref().map_or((0, Duration::MAX), |latest| (latest.round, latest.began.elapsed()));
        // Once a round has begun, rounds follow until one succeeds.
        if age >= RENEWAL && self.started.load(Ordering::Acquire) == round {
            self.wanted.notify_one();
        }
        latest.as_ref().filter(|_| age < LEASE).map(|latest| latest.tokens.clone())
    }
}

impl WatchSink for TokenLease {
    fn event(&self, _event: Vec<u8>) -> bool {
        self.stale.store(true, Ordering::Release);
        // Makes a new token usable before the lease is over. Safety does not depend on it.
        self.wanted.notify_one();
        true
    }

    fn has_own_quota(&self) -> bool {
        true
    }
}
