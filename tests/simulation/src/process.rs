//! A simulated host process with the state machine, in the role of a JVM. It polls records and applies them to the same state as
//! other runs do. It acknowledges late and in pieces, pauses, and delays or fails snapshots. It stores nothing on disk.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::codec::Reader;
use quorate_engine::hosted::{Bounds, host_failure};
use quorate_engine::machine::{Outcome, VersionChange};
use quorate_engine::node::Node;
use quorate_engine::session::Polled;
use quorate_engine::{CommandId, Failure};
use quorate_linear::rng::Rng;

use crate::chance::NodeDelays;
use crate::command::{Answer, Ask, hash};
use crate::invariants::Violation;
use crate::invariants::same_everywhere::{SameEverywhere, Step};
use crate::machine::Registers;
use crate::upgrades::Reducer;
use crate::world::{Happening, Shared, World};

/// Kinds of records (see `quorate_engine::records`).
const ENTRY: u8 = 1;
const SNAPSHOT: u8 = 2;
const INSTALL: u8 = 3;
const CLOSED: u8 = 4;
const DIGEST: u8 = 5;
const VERSION: u8 = 6;
const TRY_MIGRATION: u8 = 7;
const RESET: u8 = 8;
const CLUSTER_VERSION: u8 = 9;

/// The behaviour of a run's host processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hosting {
    /// Most unacknowledged commands of a host.
    pub window: usize,
    /// Most records that it processes in one step.
    pub most: u64,
    /// In how many of a thousand steps it begins a pause.
    pub pauses: u64,
    /// Longest pause, in ms.
    pub pause_ms: u64,
    /// Longest time for writing or installing a snapshot, in ms.
    pub snapshot_ms: u64,
    /// Percentage of these that fail.
    pub refused: u64,
    /// Percentage of snapshots that it never answers.
    pub forgotten: u64,
    /// The engine's timeout for snapshots, in ms.
    pub timeout_ms: u64,
}

impl Hosting {
    /// The engine's limit for unacknowledged commands.
    pub fn bounds(&self) -> Bounds {
        Bounds { commands: self.window, ..Bounds::default() }
    }
}

/// Callers in the host process that wait for the outcome of a command, and outcomes that come from the engine itself.
#[derive(Debug, Default)]
pub struct Waiters {
    open: BTreeMap<u64, bool>,
}

impl Waiters {
    /// Registers an accepted command.
    pub fn expect(&mut self, sequence: u64) {
        self.open.insert(sequence, true);
    }

    /// Handles a result from the host. Returns whether a caller waits for it.
    fn applied(&mut self, sequence: u64) -> bool {
        self.open.get_mut(&sequence).is_some_and(std::mem::take)
    }

    /// Handles an answer from the engine, which must come once only. Returns whether a caller waits for it.
    fn completed(&mut self, sequence: u64) -> Result<bool, Violation> {
        match self.open.remove(&sequence) {
            Some(waits) => Ok(waits),
            None => Err(Violation::new("answered_once", format!("{sequence} was completed twice or never accepted"))),
        }
    }
}

/// See [`Waiters`]; shared with the observer.
pub type SharedWaiters = Arc<Mutex<Waiters>>;

/// Selects those of the engine's `outcomes` for which a caller waits.
pub fn awaited(waiters: &SharedWaiters, mut outcomes: Vec<(u64, Outcome)>, world: &mut World) -> Vec<(u64, Outcome)> {
    let mut waiters = waiters.lock();
    outcomes.retain(|(sequence, _)| {
        let waits = waiters.completed(*sequence);
        let awaited = waits == Ok(true);
        world.judge.note(waits.map(drop));
        awaited
    });
    outcomes
}

/// A pending request of the engine to the host.
struct Task {
    due: u64,
    ticket: u64,
    path: String,
    work: Work,
}

enum Work {
    Write(Registers),
    Install(u64),
    ChangeVersion(VersionChange),
    /// Passes on the outcome of a dry run.
    Report(Result<(), Failure>),
    Fail,
}

/// The surroundings of a process.
pub struct Place {
    /// The host.
    pub node: usize,
    /// The number of the host's start.
    pub life: u64,
    /// The shared state of the run.
    pub shared: Shared,
    /// How slow it is.
    pub delays: Arc<NodeDelays>,
    /// Whether its state machine fails.
    pub broken: Arc<AtomicBool>,
}

/// See the module.
pub struct Process {
    place: Place,
    hosting: Hosting,
    rng: Rng,
    reducer: Option<Reducer>,
    registers: Arc<Mutex<Registers>>,
    waiters: SharedWaiters,
    polled: VecDeque<Bytes>,
    acknowledged: u64,
    buffer: Vec<u8>,
    writing: Vec<Task>,
    installing: Option<Task>,
    still_until: u64,
    /// Whether it has told the engine that it applies nothing more.
    stopped: bool,
}

impl Process {
    /// A process with an empty state.
    pub fn new(place: Place, hosting: Hosting, rng: Rng, reducer: Option<Reducer>) -> Process {
        // Records contain paths, so with a small buffer a run also depends on the length of its directory's name.
        let buffer = vec![0; if reducer.is_some() { 1 << 20 } else { 64 }];
        Process {
            place,
            hosting,
            rng,
            registers: Arc::new(Mutex::new(reducer.as_ref().map(Reducer::initial_state).unwrap_or_default())),
            reducer,
            waiters: Arc::default(),
            polled: VecDeque::new(),
            acknowledged: 0,
            buffer,
            writing: Vec::new(),
            installing: None,
            still_until: 0,
            stopped: false,
        }
    }

    /// Its state.
    pub fn registers(&self) -> &Arc<Mutex<Registers>> {
        &self.registers
    }

    /// The callers that wait for outcomes.
    pub fn waiters(&self) -> &SharedWaiters {
        &self.waiters
    }

    /// Makes it answer without delays and failures from now on.
    pub fn calm(&mut self) {
        (self.hosting.pauses, self.hosting.refused, self.hosting.forgotten) = (0, 0, 0);
        self.still_until = 0;
    }

    /// Runs one step of time, for its `node`.
    pub fn turn(&mut self, now: u64, node: &Node) {
        self.finish(now, node);
        if self.rng.below(1_000) < self.hosting.pauses {
            self.still_until = now + self.rng.below(self.hosting.pause_ms + 1);
        }
        if now < self.still_until || self.place.delays.is_stuck() {
            return;
        }
        for _ in 0..1 + self.rng.below(self.hosting.most) {
            if self.stopped || self.installing.is_some() || !self.step(now, node) {
                return;
            }
        }
    }

    /// Processes one record, if there is one.
    fn step(&mut self, now: u64, node: &Node) -> bool {
        if self.polled.is_empty() {
            self.poll(node);
        }
        let Some(record) = self.polled.pop_front() else { return false };
        if let Err(failure) = self.take(now, Reader::new(record), node) {
            self.violated(format!("a record cannot be read: {failure}"));
        }
        true
    }

    fn poll(&mut self, node: &Node) {
        // Acknowledges a random part of the applied commands.
        let applied = self.registers.lock().index;
        let owed = applied.saturating_sub(self.acknowledged);
        self.acknowledged += if self.rng.chance(50) { owed } else { self.rng.below(owed + 1) };
        match node.poll_host(&mut self.buffer, self.acknowledged, Duration::ZERO) {
            Polled::Closed => {}
            Polled::NeedsBytes(bytes) => self.buffer = vec![0; bytes],
            Polled::Bytes(bytes) => {
                let mut records = Reader::new(Bytes::copy_from_slice(&self.buffer[..bytes]));
                while records.remaining() > 0 {
                    match records.bytes() {
                        Ok(record) => self.polled.push_back(record),
                        Err(failure) => return self.violated(format!("records cannot be read: {failure}")),
                    }
                }
            }
        }
    }

    fn take(&mut self, now: u64, mut record: Reader, node: &Node) -> Result<(), Failure> {
        match record.u8()? {
            ENTRY if self.reducer.as_ref().is_some_and(Reducer::lacks_class) => {
                node.stop_applying("A class is missing. Restart the server with it.");
                self.stopped = true;
                Ok(())
            }
            ENTRY => self.entry(record, node),
            kind @ (VERSION | TRY_MIGRATION) => self.migration(now, kind, record),
            kind @ (SNAPSHOT | INSTALL) => {
                let (ticket, index) = (record.u64()?, record.u64()?);
                let path = String::from_utf8_lossy(&record.take(record.remaining())?).into_owned();
                let due = now + self.rng.below(self.hosting.snapshot_ms + 1);
                self.asked(kind, index, Task { due, ticket, path, work: Work::Fail });
                Ok(())
            }
            DIGEST => {
                // The engine may not need it any more.
                drop(node.host_digested(record.u64()?, self.registers.lock().digest(), Duration::ZERO));
                Ok(())
            }
            RESET => {
                if let Some(reducer) = &self.reducer {
                    *self.registers.lock() = reducer.initial_state();
                }
                Ok(())
            }
            CLOSED | CLUSTER_VERSION => Ok(()),
            other => Err(Failure::internal(format!("unknown kind {other}"))),
        }
    }

    fn entry(&mut self, mut record: Reader, node: &Node) -> Result<(), Failure> {
        let (index, term, time_ms, seed) = (record.u64()?, record.u64()?, record.u64()?, record.u64()?);
        let local = record.u8()? == 1;
        let id = CommandId { node: record.u64()?, incarnation: record.u64()?, sequence: record.u64()? };
        let body = record.take(record.remaining())?;
        let ask = Ask::decode(&body)?;
        let mut registers = self.registers.lock();
        let done = registers.act(ask.deed);
        self.place.shared.order(self.place.node, registers.index, index);
        registers.applied(self.place.node, index);
        if let Some(reducer) = &self.reducer {
            reducer.applied(&registers);
        }
        let context = hash(&[term, time_ms, seed].map(u64::to_le_bytes).concat());
        let step = Step { id, body: hash(&body), context, state: registers.state() };
        drop(registers);
        self.place.shared.applied(self.place.node, index, step);
        if id.is_client() {
            node.host_result(id, Ok(Answer { index, id: ask.id, done }.encode()));
        }
        if local && self.waiters.lock().applied(id.sequence) {
            let outcome = Ok(Answer { index, id: ask.id, done }.encode());
            let (node, life, sequence) = (self.place.node, self.place.life, id.sequence);
            let mut world = self.place.shared.lock();
            let stamp = world.stamp();
            world.happened.push(Happening::Answered { node, life, sequence, outcome, stamp });
        }
        Ok(())
    }

    /// Begins a change of version, which holds up all later records, or its dry run, which does not.
    fn migration(&mut self, now: u64, kind: u8, mut record: Reader) -> Result<(), Failure> {
        let ticket = record.u64()?;
        let index = record.u64()?;
        let change = VersionChange { from: record.u32()?, to: record.u32()?, migrate: record.u8()? == 1 };
        let state = self.registers.lock().clone();
        if state.index != index {
            self.violated(format!("{change:?} of {index} was requested at {}", state.index));
        }
        let due = now + self.rng.below(self.hosting.snapshot_ms + 1);
        let task = |work| Task { due, ticket, path: String::new(), work };
        if kind == VERSION {
            self.installing = Some(task(Work::ChangeVersion(change)));
        } else {
            let outcome = self.reducer.as_ref().map_or(Ok(()), |reducer| reducer.try_migration(change, &state));
            self.writing.push(task(Work::Report(outcome)));
        }
        Ok(())
    }

    fn asked(&mut self, kind: u8, index: u64, mut task: Task) {
        let refuses = self.rng.chance(self.hosting.refused);
        if kind == INSTALL {
            if !refuses {
                task.work = Work::Install(index);
            }
            self.installing = Some(task);
            return;
        }
        let state = self.registers.lock().clone();
        if state.index != index {
            return self.violated(format!("a snapshot of {index} was requested at {}", state.index));
        }
        if !refuses {
            task.work = Work::Write(state);
        }
        if !self.rng.chance(self.hosting.forgotten) {
            self.writing.push(task);
        }
    }

    /// Answers requests that are finished by now.
    fn finish(&mut self, now: u64, node: &Node) {
        let (due, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.writing).into_iter().partition(|task: &Task| task.due <= now);
        self.writing = later;
        let installed = self.installing.take_if(|task| task.due <= now);
        let loading = installed.as_ref().map(|task| task.ticket);
        for task in Vec::into_iter(due).chain(installed) {
            let outcome = self.carry_out(&task);
            if outcome.is_err() && loading == Some(task.ticket) {
                self.place.shared.lock().versions.failed_loads.insert(self.place.node);
            }
            // The engine may have given up waiting.
            drop(node.host_finished(task.ticket, outcome));
        }
    }

    fn carry_out(&mut self, task: &Task) -> Result<(), Failure> {
        let path = Path::new(&task.path);
        match &task.work {
            Work::ChangeVersion(change) => {
                let state = &mut self.registers.lock();
                self.reducer.as_mut().map_or(Ok(()), |reducer| reducer.change_version(*change, state))
            }
            Work::Report(outcome) => outcome.clone(),
            _ if self.place.broken.load(Ordering::Relaxed) => Err(host_failure("The host fails on purpose.")),
            Work::Fail => Err(host_failure("The host refuses on purpose.")),
            Work::Write(state) => {
                let mut bytes = Vec::new();
                let written = state.write_to(&mut bytes).and_then(|()| fs::write(path, bytes));
                written.map_err(|error| Failure::io("Writing the host's snapshot", &error))
            }
            Work::Install(index) => {
                let read = fs::read(path).and_then(|bytes| Registers::read_from(&mut &bytes[..]));
                let mut state = read.map_err(|error| Failure::io("Reading a snapshot for the host", &error))?;
                if let Some(reducer) = &self.reducer {
                    reducer.installed(*index, &mut state);
                }
                let before = self.registers.lock().index;
                let (node, installed) = (self.place.node, (state.index, state.state()));
                self.place.shared.installed(node, before, *index, installed, SameEverywhere::installed);
                *self.registers.lock() = state;
                Ok(())
            }
        }
    }

    fn violated(&self, what: String) {
        let what = format!("the host of node {}: {what}", self.place.node);
        self.place.shared.lock().judge.note(Err(Violation::new("same_everywhere", what)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_is_the_first_that_comes_and_the_engine_has_one_only() {
        let mut waiters = Waiters::default();
        (1..=3).for_each(|sequence| waiters.expect(sequence));
        assert!(waiters.applied(1), "the host answers");
        assert!(!waiters.applied(1));
        assert_eq!(waiters.completed(1), Ok(false), "too late");
        assert_eq!(waiters.completed(2), Ok(true), "the engine answers");
        assert!(!waiters.applied(2), "too late");
        assert!(waiters.completed(2).is_err(), "twice");
        assert!(waiters.completed(9).is_err(), "never accepted");
    }
}
