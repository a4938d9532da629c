//! A member or a client, as coordination uses it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_base::runtime::watch;
use quorate_store::kv::WatchSink;
use quorate_store::kv::op::Read;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

use super::{Notices, OwnSession};
use crate::partitions::Routes;
use crate::session::Consistency;

/// The timeout of a read that is retried anyway.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The ordinary operations of a member or a client. All may be called on any thread.
pub trait Store: Send + Sync {
    /// Whether it is a client, of which there may be thousands, each with a token for only some keys.
    fn is_client(&self) -> bool;

    /// False once it is closing or has failed for good.
    fn is_open(&self) -> bool;

    /// Its session.
    fn session(&self) -> &OwnSession;

    /// The node and incarnation under which it writes, once known.
    fn identity(&self) -> Option<(u64, u64)>;

    /// Its current routes.
    fn routes(&self) -> Arc<Routes>;

    /// Since when it has had no leader in the root group.
    fn leaderless(&self) -> &super::Leaderless;

    /// The leader of `partition` that it is in contact with. A client knows only that of the root group.
    fn leader(&self, partition: u16) -> Option<super::Leader>;

    /// Reads `body`, which is an encoded [`Read`], or for a `barrier` a key of the partition.
    fn query(
        &self,
        consistency: Consistency,
        barrier: bool,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Outcome>;

    /// Watches `prefix` from now on, and returns the watch's id.
    fn watch(&self, prefix: &[u8], sink: Arc<dyn WatchSink>) -> Result<u64, Failure>;

    /// Ends a watch.
    fn unwatch(&self, id: u64);
}

/// What all parts of a [`super::Coordinator`] share.
pub(super) struct Context {
    pub store: Arc<dyn Store>,
    pub notices: Arc<dyn Notices>,
    pub runtime: Handle,
    pub closed: watch::Sender<bool>,
}

impl Context {
    /// Runs `task` until it or the coordinator ends. The runtime of a named group outlives both.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut closed = self.closed.subscribe();
        self.runtime.spawn(
            async move {
                tokio::select! { biased; () = closed.wait_for(|closed| *closed).map(drop) => {}, () = task => {} }
            }
            .boxed(),
        );
    }

    pub fn read(&self, consistency: Consistency, read: &Read) -> BoxFuture<'static, Outcome> {
        self.store.query(consistency, false, read.encode().into(), READ_TIMEOUT)
    }

    /// Periodically starts a `check` of each partition that is `due`, until none is. A partition that does not answer
    /// delays no other. `due` returns each partition with the argument for its check.
    pub async fn check_periodically<A, C: Future<Output = ()>>(
        &self,
        due: impl Fn() -> Vec<(u16, A)>,
        check: impl Fn(u16, A) -> C,
    ) {
        let interval = Duration::from_secs(if self.store.is_client() { 5 } else { 1 });
        let mut checks = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        let mut next = Instant::now() + interval;
        while self.store.is_open() {
            tokio::select! {
                biased;
                Some(partition) = checks.next() => {
                    busy.remove(&partition);
                }
                () = sleep_until(next) => {
                    let due = due();
                    if due.is_empty() {
                        return;
                    }
                    for (partition, argument) in due.into_iter().filter(|(partition, _)| busy.insert(*partition)) {
                        checks.push(check(partition, argument).map(move |()| partition));
                    }
                    next = Instant::now() + interval;
                }
            }
        }
    }
}
