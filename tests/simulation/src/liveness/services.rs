//! One round of each probe.
//!
//! ```text
//! probe/USER/write      watched by other users      probe/USER/session    ephemeral, and must stay
//! probe/USER/ttl        expires                     probe/USER/both       written in two partitions at once
//! ```

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::future::{Either, select};
use quorate_engine::Failure;
use quorate_engine::coordination::{Notice, lock_key};
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{
    Condition, CountAnswer, Due, Enqueue, Event, Guard, Lifetime, QueueOp, Read, Settlement, Txn, Write, Written,
};
use quorate_engine::session::Consistency::{Linearizable, Local};
use tokio::time::sleep;

use super::probe::{POLL, Probe, key};
use super::waits::{Group, Id, Service, TIMER_MS, User};
use crate::command::hash;
use crate::remote;
use crate::store::locks::Locks;
use crate::store::operations::text;

const QUEUE: Queue<'static> = Queue(b"\x20probe\0");

/// Whether a watch has delivered a write.
#[derive(Default)]
struct Changed(AtomicBool);

impl WatchSink for Changed {
    fn event(&self, event: Vec<u8>) -> bool {
        self.0.fetch_or(matches!(Event::decode(event.into()), Ok(Event::Put { .. })), Ordering::Relaxed);
        true
    }
}

/// The revision of the last deletion that a watch has delivered.
#[derive(Default)]
struct Deleted(AtomicU64);

impl WatchSink for Deleted {
    fn event(&self, event: Vec<u8>) -> bool {
        if let Ok(Event::Delete { revision, .. }) = Event::decode(event.into()) {
            self.0.fetch_max(revision, Ordering::Relaxed);
        }
        true
    }
}

fn guarded(key: &Bytes, condition: Condition, txn: Txn) -> Txn {
    Txn { guards: vec![Guard { key: key.clone(), condition }], ..txn }
}

pub fn on_queue(name: &[u8], ops: impl IntoIterator<Item = QueueOp>) -> Txn {
    let name = Bytes::copy_from_slice(name);
    let writes = ops.into_iter().map(|op| Write::Queue { name: name.clone(), op }).collect();
    Txn { guards: Vec::new(), writes, else_writes: Vec::new() }
}

/// A job with an `id` replaces its predecessor.
pub fn enqueue(id: &'static str, due: Due) -> QueueOp {
    let options = Bytes::from("\u{1}{}");
    let replace = !id.is_empty();
    QueueOp::Enqueue(Enqueue { options, id: id.into(), replace, due, value: "job".into(), ..Enqueue::default() })
}

/// A transaction that writes the key `name` of `user` in both `groups`.
pub fn across(groups: [Group; 2], user: User, name: &str) -> Txn {
    let put = |group| Write::Put { key: key(group, user, name), value: Bytes::new() };
    Txn { guards: Vec::new(), writes: groups.map(put).into(), else_writes: Vec::new() }
}

impl Probe {
    /// Probes the key-value store. A watch follows the writes of `peer`. `partitions` are those that must work.
    pub async fn use_store(self, peer: User, partitions: Vec<Group>) -> Result<(), Failure> {
        let Id { service, user, group } = self.id;
        match service {
            Service::Write => self.repeat(|| self.write(Txn::put(self.key("write"), ""))).await,
            Service::Read => self.repeat(|| self.exists(self.key("write"), Linearizable)).await,
            Service::Watch => {
                let changed = Arc::new(Changed::default());
                self.watch(&key(group, peer, "write"), changed.clone()).await?;
                self.repeat(|| self.await_change(&changed)).await
            }
            Service::SetTimer => self.use_timers().await,
            Service::Lock => {
                let locks = self.store.locks();
                self.repeat(|| self.lock(&locks, &partitions)).await
            }
            Service::Job => self.repeat(|| self.work()).await,
            Service::Transaction => {
                let other = partitions.iter().copied().find(|other| *other != group).unwrap_or(group);
                self.repeat(|| self.write(across([group, other], user, "both"))).await
            }
            Service::Session => {
                self.write(Txn::put_for(self.key("session"), "", Lifetime::Session)).await?;
                self.repeat(|| self.check_session()).await
            }
            Service::Expiry | Service::Delay | Service::Flood | Service::DeadLetter | Service::Operation => {
                Err(Failure::invalid("It is part of another probe."))
            }
        }
    }

    /// Probes a state machine other than the store, with commands or barriers.
    pub async fn use_machine(self) -> Result<(), Failure> {
        if self.id.service == Service::Read {
            return self.repeat(|| self.request(|timeout| self.store.barrier(timeout))).await;
        }
        let submit = |timeout| {
            let id = self.all.shared.lock().stamp();
            self.store.reduce(remote::entry(id), timeout)
        };
        self.repeat(|| self.request(submit)).await
    }

    async fn await_change(&self, changed: &Changed) -> Result<(), Failure> {
        changed.0.store(false, Ordering::Relaxed);
        while !changed.0.load(Ordering::Relaxed) && !self.all.are_stopped() {
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Sees a key expire and, in the root group, a delayed job become ready.
    async fn use_timers(&self) -> Result<(), Failure> {
        let key = self.key("ttl");
        let name = text(format_args!("\x20{:?}\0", self.id.user));
        let mut timers = vec![(Service::Expiry, Txn::put_for(key.clone(), "", Lifetime::Ttl(TIMER_MS)), key)];
        if self.id.group == Group::Root {
            let delay = on_queue(&name, [enqueue("only", Due::After(TIMER_MS))]);
            timers.push((Service::Delay, delay, Bytes::from(Queue(&name).jobs(State::Later))));
        }
        let deleted = Arc::new(Deleted::default());
        if matches!(self.id.user, User::Member(_)) {
            for (_, _, prefix) in &timers {
                self.watch(prefix, deleted.clone()).await?;
            }
        }
        self.repeat(|| self.await_timers(&timers, &deleted)).await
    }

    /// Writes each transaction, and waits until its timer has removed the keys under its prefix.
    async fn await_timers(&self, timers: &[(Service, Txn, Bytes)], deleted: &Deleted) -> Result<(), Failure> {
        for (service, txn, prefix) in timers {
            self.all.waits.lock().begin(self.id);
            let revision = self.write(txn.clone()).await?.revision;
            let timer = Id { service: *service, ..self.id };
            self.all.waits.lock().end(self.id);
            self.all.waits.lock().begin(timer);
            // A read may wait behind other users' reads, and a watch may have a gap after a snapshot.
            let watched = pin!(async {
                while deleted.0.load(Ordering::Relaxed) <= revision {
                    sleep(POLL).await;
                }
            });
            let read = pin!(self.await_absence(prefix));
            if let Either::Right((outcome, _)) = select(watched, read).await {
                outcome?;
            }
            self.all.waits.lock().end(timer);
        }
        Ok(())
    }

    async fn await_absence(&self, prefix: &Bytes) -> Result<(), Failure> {
        while CountAnswer::decode(self.read(Local, Read::Count { prefix: prefix.clone() }).await?)?.count > 0 {
            sleep(POLL * 2).await;
        }
        Ok(())
    }

    /// Acquires the lock `name`. Returns its key in the lock's queue, and the fencing token.
    pub async fn acquire(&self, locks: &Locks, name: &[u8]) -> Result<(Bytes, u64), Failure> {
        let entry = lock_key(name, hash(&self.key("")).into());
        let enter = guarded(&entry, Condition::Absent, Txn::put_for(entry.clone(), "", Lifetime::Session));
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
            self.report("sessions", format_args!("got {notice:?} while it waited for a lock"));
        }
        Ok((entry, token))
    }

    /// Acquires and releases the lock that all users compete for, and reads what a holder would in the `partitions`.
    async fn lock(&self, locks: &Locks, partitions: &[Group]) -> Result<(), Failure> {
        let (entry, token) = self.acquire(locks, b"probe").await?;
        locks.retain(|_| false);
        self.write(guarded(&entry, Condition::CreateRevision(token), Txn::delete(entry.clone()))).await?;
        // After the release, so that these waits do not add up over all users.
        self.store.catch_up();
        for group in partitions {
            self.exists(key(*group, self.id.user, "write"), Local).await?;
        }
        Ok(())
    }

    /// Enqueues a job, then claims and completes one.
    async fn work(&self) -> Result<(), Failure> {
        loop {
            self.write(on_queue(QUEUE.0, [enqueue("", Due::Now)])).await?;
            if self.complete_job().await? {
                return Ok(());
            }
        }
    }

    /// Returns whether there was a job. A claim with an unknown outcome may have taken it.
    async fn complete_job(&self) -> Result<bool, Failure> {
        let claimed = self.write(on_queue(QUEUE.0, [QueueOp::Claim(1)])).await?;
        let Some(Written::Claimed { jobs, .. }) = claimed.results.first() else { return Ok(false) };
        let Some((held, _)) = jobs.first() else { return Ok(false) };
        let place = held.slice(QUEUE.jobs(State::Held).len()..);
        let done = on_queue(QUEUE.0, [QueueOp::Settle { place, settlement: Settlement::Done }]);
        self.write(guarded(held, Condition::ModRevision(claimed.revision), done)).await.map(|_| true)
    }

    /// Enqueues the jobs for [`Probe::keep_working`], and starts the schedules.
    pub async fn enqueue_jobs(self, count: usize) -> Result<(), Failure> {
        self.write(on_queue(QUEUE.0, (0..count).map(|_| enqueue("", Due::Now)))).await?;
        self.schedule_jobs().await?;
        self.all.waits.lock().end(self.id);
        Ok(())
    }

    /// Claims and completes jobs, without adding any.
    pub async fn keep_working(self) -> Result<(), Failure> {
        let round = || async {
            if !self.complete_job().await? {
                self.report("available", "got no job");
            }
            Ok(())
        };
        self.repeat(round).await
    }

    /// Writes without adding data.
    pub async fn keep_deleting(self) -> Result<(), Failure> {
        self.repeat(|| self.write(Txn::delete(self.key("write")))).await
    }

    async fn check_session(&self) -> Result<(), Failure> {
        if !self.exists(self.key("session"), Local).await? {
            self.report("sessions", "lost its session");
        }
        Ok(())
    }
}
