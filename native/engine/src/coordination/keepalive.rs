//! The loop that renews a session. Members and clients run one for the root group and one for each partition.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::OwnSession;
use crate::base::machine::Outcome;
use crate::kv::op::Upkeep;
use crate::partitions::ROOT_GROUP;
use crate::runtime::chance::Moment;
use crate::runtime::watch;

/// Until its first renewal, a session has the default TTL, however long the configured one is.
const RETRY_MAX: Duration = Duration::from_millis(500);
/// How long one renewal may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The keepalives of one process in one partition.
pub struct Keepalive<'a> {
    /// The process's view of its session.
    pub session: &'a OwnSession,
    /// The partition, or the root group.
    pub partition: u16,
    /// A signal that all clients of a gateway get at the same time, so that their renewals share a log entry.
    pub heartbeat: Option<&'a Notify>,
}

impl Keepalive<'_> {
    /// Renews the session for as long as it exists and the host is alive. Runs until dropped.
    ///
    /// - `written(n)` waits until there may be a session although there was none after `n` ephemeral writes, and
    ///   returns their count.
    /// - `submit` sends a command to the partition.
    /// - `next_leader()` waits for a leader other than the one at the time of the call.
    pub async fn run<W: Future<Output = u64>, S: Future<Output = Outcome>, L: Future<Output = ()>>(
        self,
        written: impl Fn(u64) -> W,
        submit: impl Fn(Bytes, Duration) -> S,
        next_leader: impl Fn() -> L,
    ) {
        let (ttl, is_root) = (self.session.ttl, self.partition == ROOT_GROUP);
        let (renewal, mut ended) = (Upkeep::Renew { last_ms: ttl.as_millis() as u64 }.encode(), 0);
        loop {
            let writes = written(ended).await;
            if !(self.session.is_abandoned() || is_root && self.session.is_given_up()) {
                let (sent, elected) = (Moment::now(), next_leader());
                let began = submit(renewal.clone(), TIMEOUT).await.map(|began| (&began[..]).try_get_u64_le());
                let began = began.map(|began| began.unwrap_or(0));
                if is_root && let Ok(began) = began {
                    self.session.renewed(sent, began);
                }
                match began {
                    Ok(0) => ended = writes,
                    Ok(_) => {
                        // A new leader soon expires sessions that are not renewed.
                        tokio::select! { biased; () = self.due(sent) => continue, () = elected => continue }
                    }
                    Err(failure) => {
                        tracing::debug!("The session in partition {} was not renewed: {failure}", self.partition);
                    }
                }
            }
            sleep(RETRY_MAX.min(ttl / 20)).await;
        }
    }

    /// Waits until about 30% of the TTL has passed since a renewal was `sent`.
    async fn due(&self, sent: Moment) {
        let until = |percent: u32| (self.session.ttl * percent / 100).saturating_sub(sent.elapsed());
        let Some(heartbeat) = self.heartbeat else { return sleep(until(30)).await };
        sleep(until(25)).await;
        timeout(until(35), heartbeat.notified()).map(drop).await;
    }
}

/// The `written` of [`Keepalive::run`] for a process that counts its ephemeral `writes`.
pub async fn more_than(writes: &watch::Sender<u64>, seen: u64) -> u64 {
    writes.subscribe().wait_for(|writes| *writes > seen).await.map_or(seen, |writes| *writes)
}
