//! Keeps a node's own commands in submission order when a leader is new or has refused a batch.
//!
//! Replicas apply commands in the order in which they reach the log, so a refused batch must not be overtaken by the
//! next one. A new leader refuses batches until it is ready. The node therefore sends one batch at a time, and
//! pipelines them again once such a probe has been committed.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The wait before refused commands are sent again.
const BACKOFF: Duration = Duration::from_millis(20);

/// The node's own commands in one batch.
#[derive(Clone, Copy)]
pub struct Sent {
    /// The sequence number of the first.
    pub first: u64,
    /// No other batch is in flight before or behind it.
    probe: bool,
}

/// The state for one leader and term.
#[derive(Default)]
pub struct SendOrder {
    pipelined: bool,
    in_flight: usize,
    retry_at: Option<Instant>,
}

impl SendOrder {
    /// Whether the next batch may include the node's own commands.
    pub fn may_send(&self) -> bool {
        self.pipelined || (self.in_flight == 0 && self.retry_at.is_none())
    }

    /// Records a batch with the commands from `first` on.
    pub fn sent(&mut self, first: u64) -> Sent {
        debug_assert!(self.may_send());
        self.in_flight += 1;
        Sent { first, probe: !self.pipelined }
    }

    /// Records that `batch` was committed.
    pub fn committed(&mut self, batch: Sent) {
        self.in_flight -= 1;
        self.pipelined |= batch.probe;
    }

    /// Records that a batch was refused or may have been lost.
    pub fn failed(&mut self) {
        self.in_flight -= 1;
        self.pipelined = false;
        self.retry_at = Some(Instant::now() + BACKOFF);
    }

    /// Resolves when the backoff after a failure ends; never if there is none.
    pub async fn backoff(&mut self) {
        let Some(retry_at) = self.retry_at else { return pending().await };
        sleep_until(retry_at).await;
        self.retry_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_committed_probe_resumes_pipelining() {
        let mut order = SendOrder::default();
        let probe = order.sent(1);
        assert!(!order.may_send(), "a new leader gets one batch");
        order.committed(probe);
        let [_refused, accepted] = [2, 3].map(|first| order.sent(first));

        order.failed();
        order.backoff().await;
        assert!(!order.may_send(), "a batch is still in flight");
        order.committed(accepted);
        let _refused_again = order.sent(2);
        assert!(!order.may_send(), "the batch that was committed had been sent before the refusal");

        order.failed();
        assert!(!order.may_send(), "it backs off");
        order.backoff().await;
        let probe = order.sent(2);
        order.committed(probe);
        order.sent(4);
        assert!(order.may_send());
    }
}
