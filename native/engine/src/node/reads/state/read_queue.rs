//! Reads that wait for their barrier, for a round that confirms the leader, and then for the reading thread.

use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::READS_MAX;
use quorate_raft::consensus::network::AwaitedCommit;
use quorate_session::session::Consistency;
use quorate_store::kv::Counting;
use quorate_store::kv::op::{Read, open_envelope};
use tokio::sync::{Notify, oneshot};

use crate::node::leadership::state::lease::LeaderLease;
use crate::node::reads::state::read_lanes::{Lane, ReadLanes};
use crate::node::reads::state::unread::{Charge, Consumers};

/// What to do after the barrier.
#[derive(Debug)]
pub enum Then {
    /// Answer with the applied index. The key, if not empty, selects the partition should the store be split meanwhile.
    Index(Bytes),
    /// Read this operation from the key-value store.
    Read(Bytes),
    /// The same for a caller that takes the store for undivided, and so cannot handle `Moved`.
    Unrouted(Bytes),
}

impl Then {
    /// The key or the operation.
    pub fn body(&self) -> &Bytes {
        let (Then::Index(body) | Then::Read(body) | Then::Unrouted(body)) = self;
        body
    }
}

/// A read in line.
#[derive(Debug)]
pub struct Waiting {
    /// The ticket of its request.
    pub ticket: u64,
    /// What the barrier must guarantee.
    pub consistency: Consistency,
    /// What to do after the barrier.
    pub then: Then,
}

/// Waits for a round, and gets the log index that a read must have applied.
pub type Asker = oneshot::Sender<Result<u64, Failure>>;

/// Reads that wait for a barrier.
#[derive(Default)]
pub struct ReadQueue {
    waiting: Mutex<Vec<Waiting>>,
    bell: Notify,
    /// The input of the reading thread. A count that has begun comes with its progress, and a read that is
    /// repeated with the room for its response.
    pub lanes: ReadLanes<(Waiting, Option<Counting>, Option<Charge>)>,
    /// Those who take the responses.
    pub consumers: Consumers,
    /// Reads that ran into the first split.
    moved: Mutex<Vec<Waiting>>,
    has_moved: Notify,
    /// One for each barrier in progress, here and on the other nodes; the transport limits the calls of those.
    askers: Mutex<Vec<Asker>>,
    asked: Notify,
    lease: Mutex<Option<LeaderLease>>,
    /// On the leader: what the followers' reads are waiting for.
    pub awaited_commit: AwaitedCommit,
    /// Set by the reading thread once it has found the store loaded.
    pub started: AtomicBool,
}

/// The failure of a read for which there is no room.
pub fn overloaded() -> Failure {
    Failure::new(Code::Overloaded, "Too many reads in flight. Wait for some to finish, then retry.")
}

impl ReadQueue {
    /// Puts `one` in line.
    pub fn push(&self, one: Waiting) {
        self.waiting.lock().push(one);
        self.bell.notify_one();
    }

    /// Waits until something was pushed.
    pub async fn pushed(&self) {
        self.bell.notified().await;
    }

    /// Everything in line.
    pub fn take(&self) -> Vec<Waiting> {
        std::mem::take(&mut *self.waiting.lock())
    }

    /// Sets `one` aside to be routed. Fails with `Overloaded`.
    pub fn push_moved(&self, one: Waiting) -> Result<(), Failure> {
        let mut moved = self.moved.lock();
        if moved.len() >= READS_MAX {
            return Err(overloaded());
        }
        moved.push(one);
        self.has_moved.notify_one();
        Ok(())
    }

    /// Waits for reads that were set aside.
    pub async fn moved(&self) -> Vec<Waiting> {
        self.has_moved.notified().await;
        std::mem::take(&mut *self.moved.lock())
    }

    /// Waits for a round that starts after this call. Fails as the round does, and with `Closed`.
    pub async fn next_round(&self) -> Result<u64, Failure> {
        let (asker, outcome) = oneshot::channel();
        self.askers.lock().push(asker);
        self.asked.notify_one();
        outcome.await.unwrap_or_else(|_| Err(Failure::closed()))
    }

    /// Requests a round that nobody waits for, unless one is requested already.
    pub fn renew(&self) {
        let mut askers = self.askers.lock();
        if askers.is_empty() {
            askers.push(oneshot::channel().0);
            self.asked.notify_one();
        }
    }

    /// Waits until a round is requested, and returns all who wait for it.
    pub async fn askers(&self) -> Vec<Asker> {
        loop {
            let askers = std::mem::take(&mut *self.askers.lock());
            if !askers.is_empty() {
                return askers;
            }
            self.asked.notified().await;
        }
    }

    /// The lease that the last round gave.
    pub fn lease(&self) -> Option<LeaderLease> {
        *self.lease.lock()
    }

    /// A round gave a lease.
    pub fn set_lease(&self, lease: LeaderLease) {
        *self.lease.lock() = Some(lease);
    }

    /// Passes `read` of `user` to the reading thread, which answers it. Fails with `Overloaded`, `Closed`.
    pub fn hand_over(&self, user: u64, read: Waiting) -> Result<(), Failure> {
        let counts = Read::is_count(open_envelope(read.then.body()).1);
        self.lanes.push(Lane { user, counts }, (read, None, None))
    }

    /// Ends the reading thread; callers that wait for a round get `Closed`.
    pub fn close(&self) {
        self.lanes.set_open(false);
        self.askers.lock().clear();
    }
}
