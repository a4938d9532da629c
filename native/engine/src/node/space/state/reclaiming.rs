//! What the tasks that give disk space back share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_base::error::Failure;
use tokio::sync::{Notify, oneshot};

/// A way to free space that deletes before it writes, and so needs the consensus core stopped.
pub enum LastResort {
    /// Replaces snapshot and log by a new snapshot of the store.
    Snapshot,
    /// Rebuilds the store from snapshot and log.
    Store,
    /// Replaces everything by a snapshot from another member.
    Fetch,
}

/// A last resort, and who waits for its outcome.
pub type Order = (LastResort, oneshot::Sender<Result<(), Failure>>);

/// See the module.
#[derive(Default)]
pub struct Reclaiming {
    order: Mutex<Option<Order>>,
    ordered: Notify,
    /// This replica is out of service for a last resort, or about to be.
    pub busy: AtomicBool,
    /// How many last resorts have been ordered.
    pub pauses: AtomicU64,
    /// The most live data since the store was last rewritten, as the size of its snapshot.
    pub peak: AtomicU64,
    /// Why the last attempt failed, while the server is short of space.
    pub obstacle: Mutex<Option<Failure>>,
    /// Of the root group: a server's groups take turns, since they compete for the same free space.
    pub turn: tokio::sync::Mutex<()>,
}

impl Reclaiming {
    /// Asks for `what`, instead of anything that has not begun yet.
    pub fn order(&self, what: LastResort) -> oneshot::Receiver<Result<(), Failure>> {
        let (done, outcome) = oneshot::channel();
        *self.order.lock() = Some((what, done));
        self.pauses.fetch_add(1, Ordering::Relaxed);
        self.ordered.notify_one();
        outcome
    }

    /// Waits for an order. Only one task may call this.
    pub async fn next_order(&self) -> Order {
        loop {
            let order = self.order.lock().take();
            match order {
                Some(order) => return order,
                None => self.ordered.notified().await,
            }
        }
    }
}
