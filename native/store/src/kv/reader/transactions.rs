//! The intents and commit records of a store. Nothing here waits for the disk.

use futures_util::future::{BoxFuture, FutureExt};
use tokio::time::Instant;

use super::KvReader;
use crate::kv::op::{Prepare, Routed, TxnId, Verdict};
use crate::kv::state::coordination::Unsettled;

/// A transaction that is prepared in this store, and not yet finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreparedTxn {
    /// Its id.
    pub id: TxnId,
    /// The partition that decides it.
    pub decider: u16,
    /// The decider's abort epoch.
    pub epoch: u64,
    /// How much longer than usual it may stay prepared.
    pub extension_ms: u16,
}

/// A transaction that this store has committed as its decider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedTxn {
    /// Its id.
    pub id: TxnId,
    /// The branch that was taken.
    pub verdict: Verdict,
    /// The partitions that must finish it.
    pub participants: Vec<u16>,
}

impl KvReader {
    /// The prepared transactions.
    pub fn intents(&self) -> Vec<PreparedTxn> {
        let unsettled = self.unsettled.borrow();
        let prepared = unsettled.intents.values().map(|intent| &intent.stored.prepare);
        prepared
            .map(|&Prepare { id, decider, epoch, extension_ms, .. }| PreparedTxn { id, decider, epoch, extension_ms })
            .collect()
    }

    /// The commit records.
    pub fn commits(&self) -> Vec<CommittedTxn> {
        let unsettled = self.unsettled.borrow();
        unsettled
            .commits
            .values()
            .map(|commit| CommittedTxn {
                id: commit.id,
                verdict: commit.verdict,
                participants: commit.participants.clone(),
            })
            .collect()
    }

    /// Completes when the present intents that may write what `operation` reads are finished, and their changes are
    /// visible; `None` if there are none. Later intents do not delay it. Also gives the time of their first such wait.
    pub fn intents_blocking(&self, operation: &[u8]) -> Option<(BoxFuture<'static, ()>, Instant)> {
        let unsettled = self.unsettled.borrow();
        if unsettled.intents.is_empty() {
            return None;
        }
        let keys = Routed::awaited(operation)?;
        let blocking = unsettled.intents.iter().filter(|(_, intent)| intent.footprint.written.overlaps(&keys));
        let (ids, times): (Vec<TxnId>, Vec<Instant>) =
            blocking.map(|(id, intent)| (*id, *intent.awaited.get_or_init(Instant::now))).unzip();
        let since = times.into_iter().min()?;
        Some((self.await_unsettled(move |now| !ids.iter().any(|id| now.intents.contains_key(id))), since))
    }

    fn await_unsettled(&self, holds: impl Fn(&Unsettled) -> bool + Send + 'static) -> BoxFuture<'static, ()> {
        // Owning a sender keeps the channel open, so the wait cannot fail.
        let sender = self.unsettled.clone();
        async move { drop(sender.subscribe().wait_for(holds).await) }.boxed()
    }
}
