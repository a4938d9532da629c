//! Clients: each runs one operation at a time on some node, and records the outcome.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use quorate_linear::linear::{Act, Operation};
use quorate_linear::rng::Rng;

use crate::command::{Answer, Ask, Deed, hash};
use crate::host::Host;
use crate::invariants::Violation;
use crate::invariants::answered_once::Ticket;
use crate::invariants::linearizable::Histories;
use crate::invariants::lists::Lists;
use crate::machine::Registers;
use crate::plan::Plan;
use crate::state::State;
use crate::store::operations;
use crate::world::{Happening, Seen, Shared, World};

/// The first key of a list.
pub(crate) const LISTS_FROM: u32 = 1_000;
/// The number of lists.
const LISTS: u64 = 2;
/// Clients of a group beside the nodes.
const GROUP_CLIENTS_MAX: usize = 3;

#[derive(Clone, Copy)]
struct Write {
    client: Option<usize>,
    ask: Ask,
    body: u64,
    call: u64,
}

#[derive(Clone, Copy)]
struct Reading {
    client: Option<usize>,
    node: usize,
    life: u64,
    key: u32,
    how: Consistency,
    call: u64,
}

struct Client {
    rng: Rng,
    node: usize,
    idle_from: u64,
    busy: bool,
    seen: BTreeMap<u32, u32>,
}

/// Counts of the clients' operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Writes accepted by a node.
    pub writes: u64,
    /// Writes acknowledged.
    pub acknowledged: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Writes that certainly had no effect.
    pub failed: u64,
    /// Reads that were answered.
    pub reads: u64,
}

impl Counts {
    /// Adds `other`.
    pub fn add(&mut self, other: Counts) {
        self.writes += other.writes;
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.failed += other.failed;
        self.reads += other.reads;
    }
}

/// See the module.
pub struct Clients {
    all: Vec<Client>,
    /// None begins an operation before this time.
    resting_until: u64,
    next: u64,
    /// Added to every key, so that each era has its own.
    shift: u32,
    writes: BTreeMap<Ticket, Write>,
    reads: BTreeMap<u64, Reading>,
    histories: Histories,
    lists: Lists,
    patience: Duration,
    think_ms: u64,
    leased: u64,
    padding: u64,
    registers: u64,
    nodes: usize,
    /// Whether the nodes have the key-value store.
    store: bool,
    /// The group beside the nodes that they use; `None` for the nodes themselves.
    group: Option<usize>,
    rng: Rng,
    /// Counts of their operations.
    pub counts: Counts,
}

impl Clients {
    /// The clients of `plan`.
    pub fn new(plan: &Plan) -> Clients {
        Clients::among(plan, plan.clients, Rng::new(plan.seed).split(11))
    }

    /// The clients of a group beside the nodes of `plan`.
    pub fn of_group(plan: &Plan, group: usize) -> Clients {
        let clients =
            Clients::among(plan, plan.clients.min(GROUP_CLIENTS_MAX), Rng::new(plan.seed).split(20 + group as u64));
        Clients { group: Some(group), store: false, ..clients }
    }

    fn among(plan: &Plan, clients: usize, rng: Rng) -> Clients {
        let client = |number: usize| Client {
            rng: rng.split(number as u64),
            node: number % plan.founders,
            idle_from: 0,
            busy: false,
            seen: BTreeMap::new(),
        };
        Clients {
            all: (0..clients).map(client).collect(),
            resting_until: 0,
            next: 1,
            shift: 0,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            histories: Histories::default(),
            lists: Lists::default(),
            patience: Duration::from_millis(plan.patience_ms),
            think_ms: plan.think_ms,
            leased: plan.leased,
            padding: plan.padding,
            registers: plan.registers.into(),
            nodes: plan.hosts.len(),
            store: plan.store.is_some(),
            group: None,
            rng: rng.split(1_000),
            counts: Counts::default(),
        }
    }

    /// Moves on to unused keys, after a restore or a recovery.
    pub fn next_era(&mut self) {
        self.shift += self.registers.max(LISTS) as u32;
    }

    /// No client begins an operation before `time`.
    pub fn rest_until(&mut self, time: u64) {
        self.resting_until = time;
    }

    /// Idle clients whose next operation is for `host` start it.
    pub fn act(&mut self, now: u64, host: &Host, shared: &Shared) {
        for number in 0..self.all.len() {
            let client = &mut self.all[number];
            let idle_from = client.idle_from.max(self.resting_until);
            if client.busy || idle_from > now || client.node != host.index || host.suspended_until > now {
                continue;
            }
            let rng = &mut client.rng;
            let key = match rng.chance(25) {
                true => LISTS_FROM + rng.below(LISTS) as u32,
                false => 1 + rng.below(self.registers) as u32,
            };
            match rng.below(100) {
                0..25 => self.read(Some(number), key, Consistency::Linearizable, host, shared),
                what if what < 25 + self.leased => self.read(Some(number), key, Consistency::Lease, host, shared),
                what => self.write(Some(number), key, what < 45 + self.leased, now, host, shared),
            }
        }
    }

    /// Makes `host` write something without a client, as a test of the node. Returns the ticket; fails as the node does.
    pub fn probe(&mut self, now: u64, host: &Host, shared: &Shared) {
        self.write(None, LISTS_FROM, false, now, host, shared);
    }

    /// Whether a write without a client is in flight on `node`.
    pub fn is_probing(&self, node: usize) -> bool {
        self.writes.iter().any(|(ticket, write)| ticket.node == node && write.client.is_none())
    }

    /// Reads every key on `host`, without clients.
    pub fn read_all(&mut self, host: &Host, shared: &Shared) {
        let lists = (0..LISTS as u32).map(|list| LISTS_FROM + list);
        for key in (1..=self.registers as u32).chain(lists) {
            self.read(None, key, Consistency::Linearizable, host, shared);
        }
    }

    /// Whether reads without a client are in flight.
    pub fn is_reading(&self) -> bool {
        self.reads.values().any(|read| read.client.is_none())
    }

    fn write(&mut self, client: Option<usize>, key: u32, compare: bool, now: u64, host: &Host, shared: &Shared) {
        let (id, value, key) = (self.next, self.next as u32, key + self.shift);
        self.next += 1;
        let expected = client.and_then(|number| self.all[number].seen.get(&key).copied()).unwrap_or(0);
        let deed = match (key >= LISTS_FROM, compare) {
            (true, _) => Deed::Append { key, value },
            (false, true) => Deed::Cas { key, expected, value },
            (false, false) => Deed::Put { key, value },
        };
        let ask = Ask { id, deed };
        let padding = self.rng.below(self.padding + 1) as usize;
        let encoded = if self.store { operations::command(&ask, padding) } else { Ok(ask.encode(padding)) };
        let body = encoded.as_ref().map_or(0, |body| hash(body));
        let call = shared.lock().stamp();
        let ticket = hand_over((host, self.group), encoded, self.patience, &ask.deed, now, shared);
        let Some(ticket) = ticket else { return self.free(client, now) };
        self.counts.writes += 1;
        self.writes.insert(ticket, Write { client, ask, body, call });
        self.occupy(client);
    }

    fn read(&mut self, client: Option<usize>, key: u32, how: Consistency, host: &Host, shared: &Shared) {
        let (number, key) = (self.next, key + self.shift);
        self.next += 1;
        let call = shared.lock().stamp();
        let (patience, group) = (self.patience, self.group);
        let asked = host.with(|life| (life.number, ask(life.member(group), key, how, patience)));
        let Some((life, asked)) = asked else { return };
        self.reads.insert(number, Reading { client, node: host.index, life, key, how, call });
        self.occupy(client);
        let (shared, power) = (shared.clone(), host.power.clone());
        host.spawn(async move {
            let outcome = asked.await;
            if power.is_on() {
                let mut world = shared.lock();
                let stamp = world.stamp();
                world.happened.push(Happening::Read { number, outcome, stamp });
            }
        });
    }

    /// Records the answer to a write. Returns the event at which the write was requested.
    pub fn answered(&mut self, ticket: Ticket, outcome: Outcome, stamp: u64, world: &mut World) -> Option<u64> {
        let now = world.now;
        let holds = world.judge.answered.answered(ticket);
        world.judge.note(holds);
        let write = self.writes.remove(&ticket)?;
        self.free(write.client, now);
        match outcome {
            Ok(bytes) => self.acknowledged(ticket, write, &bytes, stamp, world),
            Err(failure) => {
                world.note(format_args!("n{}", ticket.node), format_args!("fails {ticket:?} {:?}", failure.code));
                self.failed(write, &failure, world);
            }
        }
        Some(write.call)
    }

    fn acknowledged(&mut self, ticket: Ticket, write: Write, bytes: &Bytes, stamp: u64, world: &mut World) {
        self.counts.acknowledged += 1;
        world.judge.note(world.versions.served(ticket.node, ticket.life, write.call));
        let answer = if self.store { operations::answer(bytes, &write.ask) } else { Answer::decode(bytes) };
        let answer = answer.ok().filter(|answer| answer.id == write.ask.id);
        let Some(answer) = answer else {
            let what = format!("{ticket:?} got the answer of another command");
            return world.judge.note(Err(Violation::new("answered_once", what)));
        };
        world.note(
            format_args!("n{}", ticket.node),
            format_args!("acks {ticket:?} at {} {}", answer.index, answer.done),
        );
        world.judge.acknowledged(answer.index, write.body);
        self.done(write, Some(stamp), Some(answer.done));
    }

    fn failed(&mut self, write: Write, failure: &Failure, world: &mut World) {
        // These codes guarantee that the command has no effect.
        if matches!(failure.code, Code::Unavailable | Code::Membership | Code::NoSpace) {
            self.counts.failed += 1;
            world.judge.acknowledged.failed(write.body);
        } else {
            self.unknown(write);
        }
    }

    fn unknown(&mut self, write: Write) {
        self.counts.unknown += 1;
        self.done(write, None, None);
    }

    fn done(&mut self, write: Write, done: Option<u64>, won: Option<bool>) {
        let call = write.call;
        match write.ask.deed {
            Deed::Append { key, value } => self.lists.appended(key, value, call, done),
            Deed::Put { key, value } => self.histories.add(key, Operation { call, done, act: Act::Write(value) }),
            Deed::Cas { key, expected, value } => {
                let act = Act::Cas(expected, value, won);
                self.histories.add(key, Operation { call, done, act });
            }
        }
    }

    /// Records the result or failure of a read.
    pub fn read_done(&mut self, number: u64, outcome: Result<Seen, Failure>, stamp: u64, world: &mut World) {
        let Some(read) = self.reads.remove(&number) else { return };
        self.free(read.client, world.now);
        let who = format!("n{}", read.node);
        match outcome {
            Ok(seen) => {
                self.counts.reads += 1;
                world.judge.note(world.versions.served(read.node, read.life, read.call));
                world.note(who, format_args!("reads {} {seen:?}, {:?} since {}", read.key, read.how, read.call));
                self.saw(read, seen, stamp);
            }
            Err(failure) => world.note(who, format_args!("fails to read {} {:?}", read.key, failure.code)),
        }
    }

    fn saw(&mut self, read: Reading, seen: Seen, stamp: u64) {
        match seen {
            Seen::Value(value) => {
                if let Some(client) = read.client {
                    self.all[client].seen.insert(read.key, value);
                }
                let act = Act::Read(value);
                self.histories.add(read.key, Operation { call: read.call, done: Some(stamp), act });
            }
            Seen::List(list) => self.lists.read(read.key, list, read.call, stamp),
        }
    }

    /// Ends the pending operations on a node that has stopped: they get no more answers.
    pub fn lost(&mut self, node: usize, life: u64, now: u64) {
        let of = |ticket: &Ticket| (ticket.node, ticket.life) == (node, life);
        let lost: Vec<Ticket> = self.writes.keys().filter(|ticket| of(ticket)).copied().collect();
        for ticket in lost {
            if let Some(write) = self.writes.remove(&ticket) {
                self.free(write.client, now);
                self.unknown(write);
            }
        }
        let gone = |read: &Reading| (read.node, read.life) == (node, life);
        let clients: Vec<Option<usize>> =
            self.reads.values().filter(|read| gone(read)).map(|read| read.client).collect();
        self.reads.retain(|_, read| !gone(read));
        clients.into_iter().for_each(|client| self.free(client, now));
    }

    /// Checks everything that the clients saw. Also returns how many histories were too hard to decide. Operations still in
    /// flight count as unknown.
    pub fn judge(&mut self, world: &mut World) -> u64 {
        let open: Vec<Write> = std::mem::take(&mut self.writes).into_values().collect();
        open.into_iter().for_each(|write| self.unknown(write));
        let (holds, too_hard) = self.histories.judge();
        world.judge.note(holds);
        world.judge.note(self.lists.judge());
        too_hard
    }

    fn occupy(&mut self, client: Option<usize>) {
        if let Some(number) = client {
            self.all[number].busy = true;
        }
    }

    fn free(&mut self, client: Option<usize>, now: u64) {
        let Some(number) = client else { return };
        let (think_ms, nodes) = (self.think_ms, self.nodes as u64);
        let client = &mut self.all[number];
        client.busy = false;
        client.idle_from = now + client.rng.below(think_ms + 1);
        if client.rng.chance(30) {
            client.node = client.rng.below(nodes) as usize;
        }
    }
}

/// Reads `key` on a node.
fn ask(
    (node, state): (&Node, &State),
    key: u32,
    how: Consistency,
    patience: Duration,
) -> BoxFuture<'static, Result<Seen, Failure>> {
    match state.clone() {
        State::Registers(registers) => {
            let barrier = node.barrier(how, patience);
            Box::pin(async move { barrier.await.map(|_| seen(&registers, key)) })
        }
        State::Store(_) => {
            let answer = node.read(how, operations::read(key), patience);
            Box::pin(async move { operations::seen(key, answer.await?) })
        }
    }
}

/// Submits a command to the node of `host`, or to a group beside it, which must answer it. `None` if it does not accept it. `what`
/// describes it.
pub(crate) fn hand_over(
    (host, group): (&Host, Option<usize>),
    body: Result<Bytes, Failure>,
    patience: Duration,
    what: &dyn Debug,
    now: u64,
    shared: &Shared,
) -> Option<Ticket> {
    let submitted =
        host.with(|life| body.and_then(|body| life.submit(group, body, patience)).map(|number| (life.number, number)));
    let (life, sequence) = submitted?.ok()?;
    let ticket = Ticket { node: host.index, life, sequence };
    let mut world = shared.lock();
    world.note(format_args!("n{}", host.index), format_args!("takes {ticket:?} {what:?}"));
    // The node's clock may be slow, and the node may pause. At the end there is enough time.
    let until = now + 2 * patience.as_millis() as u64;
    let holds = world.judge.answered.accepted(ticket, until);
    world.judge.note(holds);
    Some(ticket)
}

fn seen(registers: &Arc<Mutex<Registers>>, key: u32) -> Seen {
    let registers = registers.lock();
    if key >= LISTS_FROM { Seen::List(registers.list(key)) } else { Seen::Value(registers.get(key)) }
}
