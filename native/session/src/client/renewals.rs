//! The client's second connection, for renewals that would be late on the first.
//!
//! Small frames with priority would not do: megabytes wait in the buffers of sockets and proxies, where nothing can
//! overtake them. The connection is opened when a renewal needs it, and closed when none has for a while.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::protocol::{HEARTBEAT, Inbound, Outbound, PING, Renew, RenewalResponse, Renewed, Welcome};

/// The connection is closed after this long without a renewal, before the gateway would close it.
const IDLE_MAX: Duration = PING.saturating_mul(2);
/// It counts as broken after this long without a message.
const SILENCE_MAX: Duration = HEARTBEAT.saturating_mul(3);

type Reply = oneshot::Sender<Result<Renewed, Failure>>;

/// Renewals that wait for the connection.
#[derive(Default)]
pub struct Renewals {
    /// The newest of each partition.
    waiting: Mutex<BTreeMap<u16, (Renew, Reply)>>,
    wanted: Notify,
}

impl Renewals {
    /// Sends `renewal`, and waits for its answer.
    pub async fn renew(&self, renewal: Renew) -> Result<Renewed, Failure> {
        let (reply, answer) = oneshot::channel();
        self.waiting.lock().insert(renewal.partition, (renewal, reply));
        self.wanted.notify_one();
        answer.await.map_err(|_| Failure::new(Code::Unavailable, "The connection for renewals has failed."))?
    }

    /// Sends the renewals over connections that `dial` opens. Runs until dropped.
    pub async fn run<D: Future<Output = Result<(Inbound, Outbound, Welcome), Failure>>>(
        &self,
        dial: impl Fn() -> D,
    ) -> Infallible {
        loop {
            while self.waiting.lock().values().all(|(_, reply)| reply.is_closed()) {
                self.wanted.notified().await;
            }
            if let Err(failure) = async { self.exchange(dial().await?).await }.await {
                tracing::debug!("The connection for renewals has failed: {failure}");
                self.waiting.lock().clear();
            }
        }
    }

    /// Returns when the connection is idle.
    async fn exchange(&self, (mut inbound, mut outbound, _): (Inbound, Outbound, Welcome)) -> Result<(), Failure> {
        let mut sent = BTreeMap::<u16, Reply>::new();
        let mut last_sent = Instant::now();
        while last_sent.elapsed() < IDLE_MAX {
            // An answer counts only for the renewal that caused it, so a later one waits its turn.
            let ready = {
                let mut waiting = self.waiting.lock();
                let (held, ready) = mem::take(&mut *waiting).into_iter().partition(|(to, _)| sent.contains_key(to));
                *waiting = held;
                ready
            };
            for (partition, (renewal, reply)) in ready.into_iter().filter(|(_, (_, reply))| !reply.is_closed()) {
                outbound.push(&renewal)?;
                sent.insert(partition, reply);
                last_sent = Instant::now();
            }
            outbound.flush().await?;
            let response = tokio::select! {
                biased;
                response = timeout_at(inbound.heard_at() + SILENCE_MAX, inbound.next::<RenewalResponse>()) => response,
                () = self.wanted.notified() => continue,
            };
            let silent = |_| Failure::new(Code::Unavailable, "The server stopped sending heartbeats.");
            if let RenewalResponse::Renewed(partition, renewed) = response.map_err(silent)??
                && let Some(reply) = sent.remove(&partition)
            {
                drop(reply.send(renewed));
            }
        }
        Ok(())
    }
}
