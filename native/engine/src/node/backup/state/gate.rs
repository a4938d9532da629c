//! Pauses a leader's proposals, so that a backup finds all groups unchanged at one moment. Only the backup's progress
//! depends on this: it confirms by ReadIndex that nothing was committed.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::runtime::watch;
use quorate_session::pending::Pending;
use tokio::sync::oneshot;

/// Counts the current pauses.
pub struct Gate(Arc<watch::Sender<usize>>);

/// Ends a pause when dropped.
pub type Pause = oneshot::Sender<()>;

impl Default for Gate {
    fn default() -> Gate {
        Gate(Arc::new(watch::channel(0).0))
    }
}

impl Gate {
    /// Pauses proposals for at most `limit`, then wakes the proposer of `pending`.
    pub fn pause(&self, limit: Duration, pending: Arc<Pending>) -> Pause {
        let (pause, ended) = oneshot::channel();
        let pauses = self.0.clone();
        pauses.send_modify(|count| *count += 1);
        tokio::spawn(async move {
            drop(tokio::time::timeout(limit, ended).await);
            pauses.send_modify(|count| *count -= 1);
            pending.wake.notify_one();
        });
        pause
    }

    /// Whether the leader may propose.
    pub fn is_open(&self) -> bool {
        *self.0.borrow() == 0
    }

    /// Waits until the leader may propose.
    pub async fn opened(&self) {
        drop(self.0.subscribe().wait_for(|count| *count == 0).await);
    }
}
