//! Clients that use TTLs, ephemeral keys, locks, a work queue and a log.
//!
//! A lock is a queue of ephemeral keys, and the engine's coordinator tells whose turn it is. A key's revision is the
//! fencing token, which guards writes and the release.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::coordination::{Notice, lock_key};
use quorate_engine::kv::op::{Condition, Guard, Lifetime, ScanAnswer, Txn, TxnOutcome, Write, Written};
use quorate_engine::machine::Outcome;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use quorate_linear::rng::Rng;

use super::operations::text;
use super::work::{self, Job};
use crate::clients::hand_over;
use crate::command::hash;
use crate::host::Host;
use crate::invariants::answered_once::Ticket;
use crate::plan::Plan;
use crate::world::{Happening, Shared, World};
use quorate_engine::planted::{self, Defect};

/// Locks of a run.
const LOCKS: u64 = 2;
/// Keys of entries that expire.
const KEYS: u64 = 20;
/// Longest pause of a client that has a lock, in ms.
const PAUSE_MS: u64 = 3_000;

/// What a command of an owner is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Errand {
    Enter { lock: u64 },
    Write,
    Leave,
    Take,
    Done,
    Other,
}

#[derive(Clone, Copy)]
struct Asked {
    owner: Option<usize>,
    errand: Errand,
    body: u64,
    call: u64,
}

/// An entry in a lock's wait queue.
#[derive(Clone, Debug)]
struct Place {
    lock: u64,
    entry: Bytes,
    token: u64,
    /// How many writes under the lock will follow; `None` before its turn.
    left: Option<u64>,
}

struct Owner {
    rng: Rng,
    node: usize,
    /// Counts the processes in which it has run.
    process: u64,
    idle_from: u64,
    busy: bool,
    place: Option<Place>,
    job: Option<Job>,
    /// Of its reader of the log.
    read: work::Place,
}

/// All such clients of a run.
pub struct Owners {
    all: Vec<Owner>,
    asked: BTreeMap<Ticket, Asked>,
    /// Releases to be retried through another node, as by a client that timed out.
    again: Vec<(usize, Place)>,
    next: u64,
    time_limit: Duration,
    think_ms: u64,
    nodes: u64,
    /// How often one of them got a lock.
    pub turns: u64,
}

impl Owners {
    /// The owners of `plan`; none without the store.
    pub fn new(plan: &Plan) -> Owners {
        let rng = Rng::new(plan.seed).split(15);
        let owner = |number: usize| Owner {
            rng: rng.split(number as u64),
            node: number % plan.founders,
            process: 0,
            idle_from: 0,
            busy: false,
            place: None,
            job: None,
            read: work::Place::default(),
        };
        Owners {
            all: (0..plan.store.map_or(0, |store| store.owners)).map(owner).collect(),
            asked: BTreeMap::new(),
            again: Vec::new(),
            next: 1,
            time_limit: Duration::from_millis(plan.patience_ms),
            think_ms: plan.store.map_or(0, |store| store.think_ms),
            nodes: plan.founders as u64,
            turns: 0,
        }
    }

    /// Idle owners on `host` do something.
    pub fn act(&mut self, now: u64, host: &Host, shared: &Shared) {
        if !host.is_up() || host.suspended_until > now {
            return;
        }
        let waits = |token| self.all.iter().flat_map(|owner| &owner.place).any(|place| place.token == token);
        host.with(|life| life.locks.retain(waits));
        let (mine, others) = std::mem::take(&mut self.again).into_iter().partition(|(node, _)| *node == host.index);
        self.again = others;
        Vec::into_iter(mine).for_each(|(_, place)| self.leave(None, &place, now, host, shared));
        for number in 0..self.all.len() {
            let owner = &self.all[number];
            if owner.busy || owner.idle_from > now || owner.node != host.index {
                continue;
            }
            match owner.place.clone() {
                None if self.all[number].rng.chance(50) => self.work(number, now, host, shared),
                None => self.begin(number, now, host, shared),
                Some(place) if place.left.is_none() => self.poll(number, &place, host, shared),
                Some(place) if place.left == Some(0) => {
                    self.leave(Some(number), &place, now, host, shared);
                    let rng = &mut self.all[number].rng;
                    if rng.chance(40) {
                        self.again.push((rng.below(self.nodes) as usize, place));
                    }
                }
                Some(place) => self.write(number, &place, now, host, shared),
            }
        }
    }

    /// An owner without a lock requests one, or writes an expiring key.
    fn begin(&mut self, number: usize, now: u64, host: &Host, shared: &Shared) {
        let id = self.number();
        let Owner { rng, process, .. } = &mut self.all[number];
        let key = |rng: &mut Rng| text(format_args!("brief/{}", rng.below(KEYS)));
        let put_for = |key: Bytes, life| Write::PutFor { key, value: text(id), life };
        let (errand, guards, writes) = match rng.below(100) {
            0..30 => {
                let lock = rng.below(LOCKS);
                let entry = entry(lock, number, *process);
                let guard = Guard { key: entry.clone(), condition: Condition::Absent };
                (Errand::Enter { lock }, vec![guard], vec![put_for(entry, Lifetime::Session)])
            }
            30..75 => {
                let life = Lifetime::Ttl(*rng.pick(&[0, 500, 500, 1_000, 1_000, 1_500, 3_000]).unwrap_or(&500));
                (Errand::Other, Vec::new(), (0..rng.range(1, 4)).map(|_| put_for(key(rng), life)).collect())
            }
            75..90 => (Errand::Other, Vec::new(), vec![put_for(key(rng), Lifetime::Session)]),
            // A plain put clears the expiry.
            _ => (Errand::Other, Vec::new(), vec![Write::Put { key: key(rng), value: text(id) }]),
        };
        let txn = Txn { guards, writes, else_writes: Vec::new() };
        if let Some(body) = self.submit(Some(number), errand, &txn, now, host, shared) {
            shared.lock().judge.expiry.sent(body, now);
        }
    }

    /// An owner without a lock does something with the queue or the log.
    fn work(&mut self, number: usize, now: u64, host: &Host, shared: &Shared) {
        let id = self.number();
        let owner = &mut self.all[number];
        let (errand, txn) = match (&owner.job, owner.rng.below(100)) {
            (Some(job), 0..60) => (Errand::Done, work::done(job, id)),
            (None, 0..40) => (Errand::Take, work::take(id)),
            (_, 0..65) => (Errand::Other, work::put(id)),
            (_, 65..80) => (Errand::Other, work::log(id)),
            (_, 80..82) => match owner.read.trim(id) {
                Some(txn) => (Errand::Other, txn),
                None => return self.turn_page(number, host, shared),
            },
            _ => return self.turn_page(number, host, shared),
        };
        self.submit(Some(number), errand, &txn, now, host, shared);
    }

    /// Reads the next page of the log locally.
    fn turn_page(&mut self, number: usize, host: &Host, shared: &Shared) {
        let owner = &mut self.all[number];
        let read = owner.read.read().encode().into();
        let Some(asked) = host.with(|life| life.node.read(Consistency::Local, read, self.time_limit)) else { return };
        owner.busy = true;
        let process = owner.process;
        let shared = shared.clone();
        let power = host.power.clone();
        host.spawn(async move {
            let outcome = asked.await.and_then(ScanAnswer::decode);
            if power.is_on() {
                shared.lock().happened.push(Happening::Page { owner: number, process, outcome });
            }
        });
    }

    /// Handles the answer of [`Owners::turn_page`].
    pub fn read(&mut self, number: usize, process: u64, outcome: Result<ScanAnswer, Failure>, world: &mut World) {
        let owner = &mut self.all[number];
        if owner.process != process {
            return;
        }
        (owner.busy, owner.idle_from) = (false, world.now + owner.rng.below(self.think_ms + 1));
        if let Ok(page) = outcome {
            let holds = world.judge.readers.page(owner.read.number, &page);
            world.judge.note(holds);
            owner.read.pass(&page.entries);
        }
    }

    /// Writes under the lock.
    fn write(&mut self, number: usize, place: &Place, now: u64, host: &Host, shared: &Shared) {
        let value = text(self.number());
        let key = |part| text(format_args!("kept/{}/{part}", place.lock));
        let writes = (0..2).map(|part| Write::Put { key: key(part), value: value.clone() }).collect();
        let txn = Txn { guards: vec![place.guard()], writes, else_writes: Vec::new() };
        self.submit(Some(number), Errand::Write, &txn, now, host, shared);
    }

    /// Releases a lock entry.
    fn leave(&mut self, owner: Option<usize>, place: &Place, now: u64, host: &Host, shared: &Shared) {
        let guards = if planted::is(Defect::ReleaseWithoutRevision) { Vec::new() } else { vec![place.guard()] };
        // Makes the command different from others that give back the same place.
        let unique = Write::Get { key: text(format_args!("none/{}", self.number())) };
        let txn =
            Txn { guards, writes: vec![Write::Delete { key: place.entry.clone() }, unique], else_writes: Vec::new() };
        if let Some(body) = self.submit(owner, Errand::Leave, &txn, now, host, shared) {
            shared.lock().judge.holder.releases(body, place.token);
        }
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Submits `txn` and returns the hash of its bytes, if the node accepts it.
    fn submit(
        &mut self,
        owner: Option<usize>,
        errand: Errand,
        txn: &Txn,
        now: u64,
        host: &Host,
        shared: &Shared,
    ) -> Option<u64> {
        let call = shared.lock().stamp();
        let encoded = txn.encode().map(Bytes::from);
        let body = encoded.as_ref().map_or(0, |body| hash(body));
        let ticket = hand_over((host, None), encoded, self.time_limit, &errand, now, shared);
        match (ticket, owner) {
            (Some(ticket), _) => drop(self.asked.insert(ticket, Asked { owner, errand, body, call })),
            (None, Some(owner)) => self.all[owner].idle_from = now + self.think_ms + 1,
            (None, None) => {}
        }
        if let (Some(_), Some(owner)) = (ticket, owner) {
            self.all[owner].busy = true;
        }
        ticket.map(|_| body)
    }

    /// Looks for the engine's decision about an owner that waits for a lock.
    fn poll(&mut self, number: usize, place: &Place, host: &Host, shared: &Shared) {
        let notice = host.with(|life| life.locks.poll(&place.entry, place.token)).flatten();
        let owner = &mut self.all[number];
        let mut world = shared.lock();
        owner.idle_from = world.now + 10 + owner.rng.below(90);
        let left = match &notice {
            Some(notice) => {
                world.note(format_args!("owner {number}"), format_args!("lock {}: {notice:?}", place.lock));
                let holds = world.judge.holder.noticed(&place.entry, notice);
                world.judge.note(holds);
                if *notice != Notice::Turn(place.token) {
                    owner.place = None;
                    return;
                }
                self.turns += 1;
                Some(1 + owner.rng.below(4))
            }
            // It may give up.
            None => owner.rng.chance(3).then_some(0),
        };
        owner.place = Some(Place { left, ..place.clone() });
    }

    /// Whether `ticket` is of an owner.
    pub fn asked(&self, ticket: Ticket) -> bool {
        self.asked.contains_key(&ticket)
    }

    /// Records the answer to a command. Returns the event at which it was submitted.
    pub fn answered(&mut self, ticket: Ticket, outcome: Outcome, world: &mut World) -> Option<u64> {
        let holds = world.judge.answered.answered(ticket);
        world.judge.note(holds);
        let asked = self.asked.remove(&ticket)?;
        let who = format!("n{}", ticket.node);
        let outcome = outcome.and_then(TxnOutcome::decode);
        match &outcome {
            Ok(done) => {
                world.note(who, format_args!("acks {ticket:?} at {} {}", done.revision, done.failed.is_none()));
                world.judge.acknowledged(done.revision, asked.body);
            }
            Err(failure) => {
                world.note(who, format_args!("fails {ticket:?} {:?}", failure.code));
                // These codes guarantee that the command has no effect.
                if matches!(failure.code, Code::Unavailable | Code::Membership | Code::NoSpace) {
                    world.judge.acknowledged.failed(asked.body);
                }
            }
        }
        if let Some(number) = asked.owner {
            let think_ms = self.think_ms;
            let owner = &mut self.all[number];
            (owner.busy, owner.idle_from) = (false, world.now + owner.rng.below(think_ms + 1));
            if let (Errand::Done, Ok(done), Some(job)) = (asked.errand, &outcome, &owner.job)
                && done.failed.is_none()
            {
                let holds = world.judge.jobs.acknowledged(&job.held);
                world.judge.note(holds);
            }
            owner.learn(asked.errand, outcome, number, world.now);
        }
        Some(asked.call)
    }

    /// The process on `node` has ended, and with it its owners. They start again, perhaps on another node.
    pub fn lost(&mut self, node: usize, life: u64, now: u64) {
        self.asked.retain(|ticket, _| (ticket.node, ticket.life) != (node, life));
        for owner in self.all.iter_mut().filter(|owner| owner.node == node) {
            owner.process += 1;
            (owner.busy, owner.idle_from) = (false, now + owner.rng.below(500));
            (owner.place, owner.job) = (None, None);
            if owner.rng.chance(50) {
                owner.node = owner.rng.below(self.nodes) as usize;
            }
        }
    }
}

impl Owner {
    fn learn(&mut self, errand: Errand, outcome: Result<TxnOutcome, Failure>, number: usize, now: u64) {
        match (errand, outcome) {
            (Errand::Enter { lock }, Ok(done)) => {
                // If an earlier attempt without an answer left an entry, that is given back.
                let found = done.failed.and_then(|failed| failed.found).map(|found| found.create);
                let (token, left) = found.map_or((done.revision, None), |token| (token, Some(0)));
                self.place = Some(Place { lock, entry: entry(lock, number, self.process), token, left });
            }
            (Errand::Write, Ok(done)) => match &mut self.place {
                Some(place) if done.failed.is_none() => {
                    place.left = place.left.map(|left| left.saturating_sub(1));
                    if self.rng.chance(15) {
                        self.idle_from = now + self.rng.below(PAUSE_MS);
                    }
                }
                // The lock was lost.
                _ => self.place = None,
            },
            (Errand::Leave, Ok(_)) => self.place = None,
            (Errand::Take, Ok(done)) => {
                if let Some(Written::Taken(taken)) = done.results.first()
                    && let Some((held, _)) = taken.first()
                {
                    self.job = Some(Job { held: held.clone(), token: done.revision });
                }
            }
            // Done, or another's by now.
            (Errand::Done, Ok(_)) => self.job = None,
            // Retry: the operation is idempotent.
            (_, Err(_)) | (Errand::Other, Ok(_)) => {}
        }
    }
}

impl Place {
    /// Holds as long as the place is there.
    fn guard(&self) -> Guard {
        Guard { key: self.entry.clone(), condition: Condition::CreateRevision(self.token) }
    }
}

/// The key of an owner's place. The same process uses it again.
fn entry(lock: u64, owner: usize, process: u64) -> Bytes {
    lock_key(&text(lock), (owner as u128) << 64 | u128::from(process))
}
