//! The stages of work that a simulation can delay.

use std::sync::Arc;

use futures_util::future::BoxFuture;

/// A stage of work that a simulation can delay; see [`Delays`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Before a batch is written to the log.
    LogWrite,
    /// After the batch is synced, before it is acknowledged.
    LogSynced,
    /// Before entries are read back from the log.
    LogRead,
    /// Before committed entries are applied.
    Apply,
    /// Before a snapshot is written or read.
    Snapshot,
    /// Before the applied state is read.
    Read,
}

/// Decides how long the work of an inline node takes.
pub trait Delays: Send + Sync + 'static {
    /// Completes when work at `stage` may continue.
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()>;
}

/// The pace of a node's work: real time, or the delays of a simulation.
#[derive(Clone, Default)]
pub struct Pace(Option<Arc<dyn Delays>>);

impl Pace {
    /// The pace that `delays` determine.
    pub fn of(delays: Arc<dyn Delays>) -> Pace {
        Pace(Some(delays))
    }

    /// Waits until work at `stage` may continue.
    pub async fn pass(&self, stage: Stage) {
        if let Some(delays) = &self.0 {
            delays.pass(stage).await;
        }
    }
}
