//! The intents and commit records of a store. Nothing here waits for the disk.

use futures_util::future::{BoxFuture, FutureExt};
use tokio::time::Instant;

use super::KvReader;
use crate::kv::op::{Routed, TxnId, Verdict};
use crate::kv::state::coordination::Unsettled;

#[doc(hidden)]
impl KvReader {
    /// The prepared transactions, each with its decider, abort epoch and extension in milliseconds.
    pub fn intents(&self) -> Vec<(TxnId, u16, u64, u16)> {
        let unsettled = self.unsettled.borrow();
        let prepared = unsettled.intents.values().map(|intent| &intent.stored.prepare);
        prepared.map(|prepare| (prepare.id, prepare.decider, prepare.epoch, prepare.extension_ms)).collect()
    }

    /// The commit records, each with its verdict and participants.
    pub fn commits(&self) -> Vec<(TxnId, Verdict, Vec<u16>)> {
        let unsettled = self.unsettled.borrow();
        unsettled.commits.values().map(|commit| (commit.id, commit.verdict, commit.participants.clone())).collect()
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
