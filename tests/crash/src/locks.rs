//! The locks of a `crash-node` process, which the engine's wait queues decide.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::Failure;
use quorate_engine::coordination::{Claim, Coordinator, Notice, Notices, lock_key};
use quorate_engine::kv::op::{Condition, Guard, Lifetime, Txn, TxnOutcome};
use tokio::sync::oneshot;

use crate::handle::Handle;
use crate::node::PATIENCE;

#[derive(Default)]
struct Waiters(Mutex<HashMap<u64, oneshot::Sender<bool>>>);

impl Notices for Waiters {
    fn send(&self, notice: Notice) {
        if let Notice::Turn(id) | Notice::NotNow(id) | Notice::Lost(id) = notice
            && let Some(waiter) = self.0.lock().remove(&id)
        {
            // The request may have ended with its runtime.
            let _waiting = waiter.send(notice == Notice::Turn(id));
        }
    }
}

pub struct Locks {
    coordinator: Coordinator,
    waiters: Arc<Waiters>,
    last_id: AtomicU64,
}

/// The key of `owner`, which is a number, in the wait queue of the lock `name`.
pub fn key(name: &str, owner: &str) -> Bytes {
    lock_key(name.as_bytes(), owner.parse().unwrap_or(0))
}

impl Locks {
    pub fn new(handle: &Handle) -> Locks {
        let waiters = Arc::new(Waiters::default());
        let coordinator = match handle {
            Handle::Member(node) => node.coordinator(waiters.clone()),
            Handle::Client(client) => client.coordinator(waiters.clone()),
        };
        Locks { coordinator, waiters, last_id: AtomicU64::new(0) }
    }

    /// Writes `key` unless an earlier attempt has, and returns its fencing token if it is first in its queue.
    pub async fn try_lock(&self, handle: &Handle, key: Bytes) -> Result<Option<u64>, Failure> {
        let guards = vec![Guard { key: key.clone(), condition: Condition::Absent }];
        let txn = Txn { guards, ..Txn::put_for(key.clone(), "", Lifetime::Session) };
        let outcome = TxnOutcome::decode(handle.write(txn.encode()?.into(), PATIENCE).await?)?;
        let token = outcome.failed.and_then(|failed| failed.found).map_or(outcome.revision, |found| found.create);
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let (waiter, decided) = oneshot::channel();
        self.coordinator.track(id, key)?;
        self.waiters.0.lock().insert(id, waiter);
        self.coordinator.claim(id, Claim { token, permits: 1, now: true });
        let has_turn = decided.await;
        self.coordinator.forget(id);
        Ok(has_turn.map_err(|_| Failure::closed())?.then_some(token))
    }
}
