//! Tasks that each use one service of one server, round after round. They never change to another server.
//!
//! ```text
//! probe/write/HOST      watched by another server
//! probe/ttl/HOST        expires
//! probe/session/HOST    ephemeral, and must stay
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::coordination::{Notice, lock_key};
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{
    Condition, Due, Enqueue, Event, GetAnswer, Guard, Life, QueueOp, Read, Settlement, Txn, TxnOutcome, Write, Written,
};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use tokio::time::sleep;

use super::waits::{BOUND, Service, Waits};
use crate::host::Host;
use crate::invariants::Violation;
use crate::store::locks::Locks;
use crate::store::operations::text;
use crate::world::Shared;

const TTL_MS: u64 = 100;
const QUEUE: Queue<'static> = Queue(b"\x20probe\0");
/// The pause after an error, and between two checks of a condition.
const POLL: Duration = Duration::from_millis(25);

/// What all probes of a run have in common.
#[derive(Clone)]
pub struct Probes {
    pub waits: Arc<Mutex<Waits>>,
    shared: Shared,
    election: Duration,
    stopped: Arc<AtomicBool>,
}

impl Probes {
    pub fn new(shared: Shared, election_ms: u64) -> Probes {
        Probes { waits: Arc::default(), shared, election: Duration::from_millis(election_ms), stopped: Arc::default() }
    }

    /// Starts the probe of `service` on `host`. A watch follows the writes of `peer`.
    pub fn start(&self, service: Service, host: &Host, peer: usize) {
        let index = host.index;
        // Begins here, so that a probe that never runs is late, too.
        self.waits.lock().begin(index, service);
        let Some(node) = host.with(|life| life.node.clone()) else { return };
        let probe = Probe { all: self.clone(), node, host: index };
        host.spawn(async move {
            if let Err(failure) = probe.run(service, peer).await {
                probe.report("available", format!("the {service:?} probe of node {index} failed: {failure}"));
            }
        });
    }

    /// Lets every probe end after its round.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}

/// Whether a watch has delivered a write.
#[derive(Default)]
struct Changed(AtomicBool);

impl WatchSink for Changed {
    fn event(&self, event: Vec<u8>) -> bool {
        self.0.fetch_or(matches!(Event::decode(event.into()), Ok(Event::Put { .. })), Ordering::Relaxed);
        true
    }
}

struct Probe {
    all: Probes,
    node: Arc<Node>,
    host: usize,
}

fn key(name: &str, host: usize) -> Bytes {
    text(format_args!("probe/{name}/{host}"))
}

fn guarded(key: &Bytes, condition: Condition, txn: Txn) -> Txn {
    Txn { guards: vec![Guard { key: key.clone(), condition }], ..txn }
}

fn on_queue(op: QueueOp) -> Txn {
    Txn { guards: Vec::new(), writes: vec![Write::Queue { name: QUEUE.0.into(), op }], else_writes: Vec::new() }
}

impl Probe {
    async fn run(&self, service: Service, peer: usize) -> Result<(), Failure> {
        let own = |name| key(name, self.host);
        match service {
            Service::Write => self.repeat(service, || self.write(Txn::put(own("write"), ""))).await,
            Service::Read => self.repeat(service, || self.exists(own("write"), Consistency::Linearizable)).await,
            Service::Watch => {
                let changed = Arc::new(Changed::default());
                let watch = self.node.watch(0, true, &key("write", peer), changed.clone())?;
                let ended = self.repeat(service, || self.await_change(&changed)).await;
                self.node.unwatch(watch);
                ended
            }
            Service::Expiry => self.repeat(service, || self.expire()).await,
            Service::Lock => {
                let locks = Locks::new(|notices| self.node.coordinator(notices));
                self.repeat(service, || self.lock(&locks)).await
            }
            Service::Job => self.repeat(service, || self.work()).await,
            Service::Session => {
                self.write(Txn::put_for(own("session"), "", Life::Session)).await?;
                self.repeat(service, || self.check_session()).await
            }
        }
    }

    async fn repeat<T, F>(&self, service: Service, round: impl Fn() -> F) -> Result<(), Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        // Only writes and reads measure the outage, so the others may rest for longer.
        let measures = matches!(service, Service::Write | Service::Read);
        let pause = if measures { self.all.election / 2 } else { self.all.election * 2 };
        loop {
            round().await?;
            self.all.waits.lock().end(self.host, service);
            sleep(pause).await;
            if self.all.stopped.load(Ordering::Relaxed) {
                return Ok(());
            }
            self.all.waits.lock().begin(self.host, service);
        }
    }

    async fn await_change(&self, changed: &Changed) -> Result<(), Failure> {
        changed.0.store(false, Ordering::Relaxed);
        while !changed.0.load(Ordering::Relaxed) && !self.all.stopped.load(Ordering::Relaxed) {
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn expire(&self) -> Result<(), Failure> {
        self.write(Txn::put_for(key("ttl", self.host), "", Life::Ttl(TTL_MS))).await?;
        while self.exists(key("ttl", self.host), Consistency::Local).await? {
            sleep(POLL * 4).await;
        }
        Ok(())
    }

    /// Acquires and releases the lock that all servers compete for.
    async fn lock(&self, locks: &Locks) -> Result<(), Failure> {
        let entry = lock_key(b"probe", self.host as u128);
        let enter = guarded(&entry, Condition::Absent, Txn::put_for(entry.clone(), "", Life::Session));
        let entered = self.write(enter).await?;
        // An attempt with an unknown outcome may have created the key.
        let token = entered.failed.and_then(|failed| failed.found).map_or(entered.revision, |found| found.create);
        let notice = loop {
            match locks.poll(&entry, token) {
                Some(notice) => break notice,
                None => sleep(POLL).await,
            }
        };
        if notice != Notice::Turn(token) {
            self.report("sessions", format!("node {} got {notice:?} while it waited for a lock", self.host));
        }
        locks.retain(|_| false);
        self.write(guarded(&entry, Condition::CreateRevision(token), Txn::delete(entry.clone()))).await.map(drop)
    }

    /// Enqueues a job, then claims and completes one.
    async fn work(&self) -> Result<(), Failure> {
        loop {
            let (options, id, value) = (Bytes::from("\u{1}{}"), Bytes::new(), text(self.host));
            self.write(on_queue(QueueOp::Enqueue(Enqueue { options, id, replace: false, due: Due::Now, value })))
                .await?;
            let claimed = self.write(on_queue(QueueOp::Claim(1))).await?;
            // A claim with an unknown outcome may have taken the job.
            if let Some(Written::Claimed { jobs, .. }) = claimed.results.first()
                && let Some((held, _)) = jobs.first()
            {
                let place = held.slice(QUEUE.jobs(State::Held).len()..);
                let done = on_queue(QueueOp::Settle { place, settlement: Settlement::Done });
                return self.write(guarded(held, Condition::ModRevision(claimed.revision), done)).await.map(drop);
            }
        }
    }

    async fn check_session(&self) -> Result<(), Failure> {
        if !self.exists(key("session", self.host), Consistency::Local).await? {
            self.report("sessions", format!("node {} lost its session", self.host));
        }
        Ok(())
    }

    async fn write(&self, txn: Txn) -> Result<TxnOutcome, Failure> {
        let send = |timeout| {
            // The invariants tell commands apart by their bytes.
            let unique = Write::Get { key: text(format_args!("unique/{}", self.all.shared.lock().stamp())) };
            let body = Txn { else_writes: vec![unique], ..txn.clone() }.encode();
            async move { self.node.write(body?.into(), timeout).await }
        };
        TxnOutcome::decode(self.request(send).await?)
    }

    async fn exists(&self, key: Bytes, consistency: Consistency) -> Result<bool, Failure> {
        let read = Bytes::from(Read::Get { key }.encode());
        let answer = self.request(|timeout| self.node.read(consistency, read.clone(), timeout)).await?;
        Ok(GetAnswer::decode(answer)?.found.is_some())
    }

    /// Sends a request again after an error, as an application would. The timeout is the whole bound, so a request that
    /// the engine forgets is late.
    async fn request<F: Future<Output = Outcome>>(&self, send: impl Fn(Duration) -> F) -> Outcome {
        loop {
            match send(self.all.election * BOUND as u32).await {
                Err(failure) if failure.code != Code::Invalid => {
                    self.all.waits.lock().errors.insert(self.host, failure.message);
                }
                outcome => return outcome,
            }
            sleep(POLL).await;
        }
    }

    fn report(&self, invariant: &'static str, what: String) {
        self.all.waits.lock().wrong.entry(self.host).or_insert(Violation::new(invariant, what));
    }
}
