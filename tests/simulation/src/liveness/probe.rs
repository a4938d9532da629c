//! A task that uses one service of one group, round after round. On a member, it never changes to another server.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{GetAnswer, Read, Txn, TxnOutcome, Write};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use tokio::time::sleep;

use super::quota::QuotaBounds;
use super::waits::{BOUND, Group, Id, Service, User, Waits};
use crate::invariants::Violation;
use crate::store::api::Store;
use crate::store::operations::text;
use crate::world::Shared;

/// The pause after an error, and between two checks of a condition.
pub const POLL: Duration = Duration::from_millis(25);

/// What all probes of a run have in common.
#[derive(Clone)]
pub struct Probes {
    pub waits: Arc<Mutex<Waits>>,
    /// Set while a quota is to be checked.
    pub quota: Arc<Mutex<Option<QuotaBounds>>>,
    pub shared: Shared,
    pub election: Duration,
    stopped: Arc<AtomicBool>,
}

impl Probes {
    pub fn new(shared: Shared, election_ms: u64) -> Probes {
        let election = Duration::from_millis(election_ms);
        Probes { waits: Arc::default(), quota: Arc::default(), shared, election, stopped: Arc::default() }
    }

    /// Lets every probe end after its round.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub fn are_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }
}

/// The key `name` of `user` in `group`.
pub fn key(group: Group, user: User, name: impl Display) -> Bytes {
    match group {
        Group::Partition(number) => text(format_args!("{number}/probe/{user:?}/{name}")),
        Group::Root | Group::Named(_) => text(format_args!("probe/{user:?}/{name}")),
    }
}

/// See the module.
#[derive(Clone)]
pub struct Probe {
    pub all: Probes,
    pub id: Id,
    pub store: Arc<dyn Store>,
}

impl Probe {
    /// Its user's key `name` in its group.
    pub fn key(&self, name: impl Display) -> Bytes {
        key(self.id.group, self.id.user, name)
    }

    /// Runs rounds until the probes stop. The first one has begun.
    pub async fn repeat<T, F>(&self, round: impl Fn() -> F) -> Result<(), Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        // Writes and reads measure the outage, and timers must coincide with a backlog. The others may rest for longer.
        let pause = match (self.id.service, self.id.group) {
            (Service::Write | Service::Read, Group::Root) => self.all.election / 2,
            (Service::Write | Service::Read, _) | (Service::SetTimer, Group::Root) => self.all.election * 2,
            _ => self.all.election * 4,
        };
        loop {
            round().await?;
            self.all.waits.lock().end(self.id);
            sleep(pause).await;
            if self.all.are_stopped() {
                return Ok(());
            }
            self.all.waits.lock().begin(self.id);
        }
    }

    /// Encodes `txn`, whose keys include some of its group. The invariants tell commands apart by their bytes.
    pub fn unique(&self, txn: Txn) -> Result<Bytes, Failure> {
        let unique = Write::Get { key: self.key(self.all.shared.lock().stamp()) };
        Ok(Txn { else_writes: vec![unique], ..txn }.encode()?.into())
    }

    pub async fn write(&self, txn: Txn) -> Result<TxnOutcome, Failure> {
        let send = |timeout| {
            let body = self.unique(txn.clone());
            async move { self.store.write(body?, timeout).await }
        };
        TxnOutcome::decode(self.request(send).await?)
    }

    pub async fn read(&self, consistency: Consistency, read: Read) -> Result<Bytes, Failure> {
        let read = Bytes::from(read.encode());
        self.request(|timeout| self.store.read(consistency, read.clone(), timeout)).await
    }

    pub async fn exists(&self, key: Bytes, consistency: Consistency) -> Result<bool, Failure> {
        Ok(GetAnswer::decode(self.read(consistency, Read::Get { key }).await?)?.found.is_some())
    }

    pub async fn watch(&self, prefix: &[u8], sink: Arc<dyn WatchSink>) -> Result<(), Failure> {
        self.request(|_| std::future::ready(self.store.watch(0, prefix, sink.clone()))).await
    }

    /// Sends a request again after an error, as an application would. The timeout is the whole bound, so a request that
    /// the engine forgets is late.
    pub async fn request<T, F>(&self, send: impl Fn(Duration) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        loop {
            match send(self.all.election * BOUND as u32).await {
                Err(failure) if !matches!(failure.code, Code::Invalid | Code::CrossPartition) => {
                    self.all.waits.lock().errors.insert(self.id, failure.message);
                }
                outcome => return outcome,
            }
            sleep(POLL).await;
        }
    }

    pub fn report(&self, invariant: &'static str, what: impl Display) {
        let violation = Violation::new(invariant, format!("{} {what}", self.id));
        self.all.waits.lock().report(self.id, violation);
    }
}
