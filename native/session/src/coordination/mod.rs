//! The rules of sessions, for members and clients alike: keepalives, the wait queues of locks, lost ephemeral keys, and
//! outages. They use ordinary commands, reads and watches, so servers know nothing of them.
//!
//! The host writes and deletes keys itself. It tells its [`Coordinator`] what it waits for, and receives [`Notice`]s.
//!
//! Invariants:
//! - **A renewal that bypasses the events must not hide the loss of a lock.** A client's has its lock keys looked up
//!   (`coordination::claims`), and a member that is a TTL behind sends none.
//! - **The engine renews the session, not the JVM**, as long as the JVM polls: a garbage collection does not release
//!   locks. A renewal that fails or finds no session is repeated within 500 ms, because a new session has only the
//!   default TTL (`coordination::keepalive`).
//! - **A claim of a lock is decided only when its wait queue has caught up with its token**, because a write can be
//!   acknowledged before the watch has delivered earlier events (`coordination::wait_queues`).
//! - **Notices share the events queue**, so none overtakes an earlier watch event or gap. Those of claims and lost keys
//!   are never dropped; the host's writes bound their number. A lock's holder and an outage are offered again if the
//!   queue is full.

mod claims;
mod contact;
mod ephemerals;
pub mod keepalive;
mod locks;
mod notice;
mod operations;
mod outages;
mod own_session;
mod store;
mod wait_queues;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;

pub use self::contact::{Contact, Leader};
pub use self::notice::{Notice, NoticeKind, Notices};
pub use self::wait_queues::Claim;
pub use self::{contact::Leaderless, own_session::OwnSession, store::Store};
pub use quorate_store::kv::lock_keys::{LOCKS, lock_key};

use quorate_base::error::Failure;
use quorate_base::limits::TIMEOUT_MAX;

use self::ephemerals::Ephemerals;
use self::locks::Locks;
use self::outages::Outages;
use self::store::Context;

/// The coordination of one member or client. It costs nothing while unused; dropping it ends its tasks.
pub struct Coordinator {
    context: Arc<Context>,
    locks: Arc<Locks>,
    ephemerals: Arc<Ephemerals>,
    outages: Arc<Outages>,
}

/// What a [`Coordinator`] holds in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Watches of locks.
    pub trackers: usize,
    /// Ids that have not been forgotten.
    pub lock_users: usize,
    /// Holders and waiters of the tracked locks, in any process.
    pub lock_keys: usize,
    /// Keys whose loss would be reported.
    pub ephemeral_keys: usize,
    /// Watches whose outage would be reported.
    pub probed_watches: usize,
    /// Those of them that are in an outage.
    pub watches_in_outage: usize,
}

impl Coordinator {
    pub fn new(store: Arc<dyn Store>, runtime: Handle, notices: Arc<dyn Notices>) -> Coordinator {
        let context = Arc::new(Context { store, notices, runtime, closed: Default::default() });
        let locks = Locks::new(context.clone());
        let ephemerals = Ephemerals::new(context.clone());
        Coordinator { locks, ephemerals, outages: Outages::new(context.clone()), context }
    }

    /// Prepares for a claim of the lock key `key`, which the caller is about to write, under an `id` of its choice.
    /// Fails with `Invalid`, `Closed`, `Denied`, and with `Overloaded` for too many watches.
    pub fn track(&self, id: u64, key: Bytes) -> Result<(), Failure> {
        self.locks.track(id, key, false).map(drop)
    }

    /// Waits for the turn of the key that `id` tracks, which has been committed: see [`Notice::Turn`]. Does nothing if
    /// `id` has been forgotten. A turn is a grant only while [`Coordinator::is_alive`], because an expired session's
    /// keys are deleted one by one.
    pub fn claim(&self, id: u64, claim: Claim) {
        self.locks.claim(id, claim);
    }

    /// Sends a [`Notice::Holder`] for the lock of `key`, which need not exist, as soon as that is known and whenever it
    /// changes. Returns whether it is known already. Fails as [`Coordinator::track`].
    pub fn observe(&self, id: u64, key: Bytes) -> Result<bool, Failure> {
        self.locks.track(id, key, true)
    }

    /// Ends the claim or observation `id`, if there is one. Every id needs this, even after its last notice.
    pub fn forget(&self, id: u64) {
        self.locks.forget(id);
    }

    /// Whether the session that owns the write at `revision`, submitted `age` ago, cannot have expired yet. The answer
    /// can turn true again if the session survives an outage.
    pub fn is_alive(&self, revision: u64, age: Duration) -> bool {
        self.context.store.is_open() && self.context.store.session().covers(revision, age)
    }

    /// Records which keys are ephemeral after `command` had `outcome`, for [`Notice::KeysLost`]. Fails with `Invalid`.
    pub fn written(&self, command: Bytes, outcome: Bytes) -> Result<(), Failure> {
        self.ephemerals.written(command, outcome)
    }

    /// Sends a [`Notice::Outage`] when a partition of the `watch` on `key` does not answer within `timeout`.
    pub fn probe(&self, watch: u64, exact: bool, key: Bytes, timeout: Duration) {
        self.outages.add(watch, exact, key, timeout.min(TIMEOUT_MAX));
    }

    /// Ends [`Coordinator::probe`], if it was called for `watch`.
    pub fn unprobe(&self, watch: u64) {
        self.outages.remove(watch);
    }

    /// Whether it is worth waiting for `partition`, and its leader. The time that the caller has `waited` stands for
    /// the time without a leader where that is unknown, as in a process that is still starting.
    pub fn contact(&self, partition: u16, waited: Duration) -> (Contact, Option<Leader>) {
        contact::contact(self.context.store.as_ref(), partition, waited)
    }

    /// What it holds in memory.
    pub fn usage(&self) -> Usage {
        let Usage { trackers, lock_users, lock_keys, .. } = self.locks.usage();
        let ephemeral_keys = self.ephemerals.len();
        let Usage { probed_watches, watches_in_outage, .. } = self.outages.usage();
        Usage { trackers, lock_users, lock_keys, ephemeral_keys, probed_watches, watches_in_outage }
    }

    /// Ends its tasks, when its member or client closes.
    pub fn close(&self) {
        self.context.closed.send_modify(|closed| *closed = true);
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        self.close();
    }
}
