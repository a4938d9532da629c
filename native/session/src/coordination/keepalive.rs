//! The loop that renews a session. Members and clients run one for the root group and one for each partition.
//!
//! A renewal first queues behind its sender's other commands. That is cheap, follows the write that creates the
//! session, and works in every cluster version. If it is late, an unnumbered copy bypasses the queues.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::Moment;
use quorate_base::runtime::watch;
use quorate_store::kv::op::ExpiryOp;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::OwnSession;
use crate::partitions::ROOT_GROUP;

/// Until its first renewal, a session has the default TTL, however long the configured one is.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long one renewal may take.
pub const TIMEOUT: Duration = Duration::from_secs(10);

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
    /// - `bypass(ttl_ms)` sends an unnumbered renewal, and returns the revision at which the session began, or 0.
    /// - `next_leader()` waits for a leader other than the one at the time of the call.
    pub async fn run<W, S, B, L>(
        self,
        written: impl Fn(u64) -> W,
        submit: impl Fn(Bytes, Duration) -> S,
        bypass: impl Fn(u64) -> B,
        next_leader: impl Fn() -> L,
    ) where
        W: Future<Output = u64>,
        S: Future<Output = Outcome>,
        B: Future<Output = Result<u64, Failure>>,
        L: Future<Output = ()>,
    {
        let ttl = self.session.ttl;
        let is_root = self.partition == ROOT_GROUP;
        let renewal = ExpiryOp::Renew { last_ms: ttl.as_millis() as u64 }.encode();
        let mut ended = 0;
        loop {
            let writes = written(ended).await;
            if self.may_renew() {
                let sent = Moment::now();
                let elected = next_leader();
                let renewed = self.renew(sent, submit(renewal.clone(), TIMEOUT), &bypass).await;
                if is_root && let Ok((sent, began)) = renewed {
                    self.session.renewed(sent, began);
                }
                match renewed {
                    Ok((_, 0)) => ended = writes,
                    Ok((sent, _)) => {
                        // A new leader soon expires sessions that are not renewed.
                        tokio::select! { biased; () = self.due(sent) => continue, () = elected => continue }
                    }
                    Err(failure) => {
                        tracing::debug!("The session in partition {} was not renewed: {failure}", self.partition);
                    }
                }
            }
            sleep(self.pause()).await;
        }
    }

    fn may_renew(&self) -> bool {
        !(self.session.is_abandoned() || self.partition == ROOT_GROUP && self.session.is_given_up())
    }

    /// The wait before another attempt.
    fn pause(&self) -> Duration {
        PAUSE_MAX.min(self.session.ttl / 20)
    }

    /// Waits for the renewal that was `queued` at `sent`, or for a copy that bypasses it. Returns when the successful
    /// one was sent, and the revision at which the session began.
    async fn renew<B: Future<Output = Result<u64, Failure>>>(
        &self,
        sent: Moment,
        queued: impl Future<Output = Outcome>,
        bypass: impl Fn(u64) -> B,
    ) -> Result<(Moment, u64), Failure> {
        let copies = async {
            loop {
                sleep(self.pause()).await;
                if let Some(renewed) = self.copy(&bypass).await {
                    return renewed;
                }
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = queued => outcome,
            renewed = copies => return Ok(renewed),
        };
        match outcome {
            Ok(began) => Ok((sent, (&began[..]).try_get_u64_le().unwrap_or(0))),
            Err(full) if full.code == Code::Overloaded => self.copy(&bypass).await.ok_or(full),
            Err(failure) => Err(failure),
        }
    }

    /// Sends one unnumbered renewal. If it finds no session, it may have overtaken the write that creates one.
    async fn copy<B: Future<Output = Result<u64, Failure>>>(&self, bypass: impl Fn(u64) -> B) -> Option<(Moment, u64)> {
        if !self.may_renew() || planted::is(Defect::RenewalWaitsBehindData) {
            return None;
        }
        let sent = Moment::now();
        let ttl = self.session.ttl;
        match timeout(TIMEOUT.min(ttl / 2), bypass(ttl.as_millis() as u64)).await.ok()? {
            // It has overtaken the end of a session that came back with a restore.
            Ok(began) if self.partition == ROOT_GROUP && began <= self.session.floor() => None,
            Ok(began) => (began > 0).then_some((sent, began)),
            Err(failure) => {
                tracing::debug!("An unnumbered renewal in partition {} failed: {failure}", self.partition);
                None
            }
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
