//! Wraps the production key-value store, and reports applied commands and watch events to the checkers.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::kv::op::{Event, ExpiryOp, Txn, TxnOutcome};
use quorate_engine::kv::{SessionId, WatchSink};
use quorate_engine::machine::{
    Alarm, Applied, Committed, Digested, Frozen, Note, Notes, Outcome, Reviver, StateMachine,
};
use quorate_engine::node::Around;
use quorate_engine::{Code, Failure};

use crate::command::hash;
use crate::invariants::atomic_watch::Seen;
use crate::invariants::same_everywhere::{SameEverywhere, Step};
use crate::invariants::{Stored, Violation, What};
use crate::world::{Shared, World};

/// How far a node's store has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    /// The last command applied.
    pub index: u64,
    /// Digest of the state.
    pub state: u64,
    /// The node's present session, once it has submitted a command.
    pub session: Option<SessionId>,
}

/// The surroundings of a store.
pub struct Place {
    /// The node.
    pub node: usize,
    /// The shared state of the run.
    pub shared: Shared,
    /// Whether it fails.
    pub broken: Arc<AtomicBool>,
    /// Shows how far it has come.
    pub position: Arc<Mutex<Position>>,
}

/// A watch of all keys.
struct Watch {
    events: Mutex<Vec<Vec<u8>>>,
    has_progress: bool,
}

impl WatchSink for Watch {
    fn event(&self, event: Vec<u8>) -> bool {
        self.events.lock().push(event);
        true
    }

    fn wants_progress(&self) -> bool {
        self.has_progress
    }
}

struct Observer {
    place: Place,
    watch: Arc<Watch>,
    seen: Mutex<Seen>,
}

struct Observed {
    inner: Box<dyn StateMachine>,
    observer: Arc<Observer>,
    /// The last command applied, if that is known.
    applied: Option<u64>,
}

/// Observes the store of a node that is about to start.
pub fn observe(place: Place) -> Around {
    Box::new(move |machine, reader| {
        // A progress watch of all keys would prevent every split.
        let has_progress = !place.shared.lock().judge.splits_partition;
        let watch = Arc::new(Watch { events: Mutex::default(), has_progress });
        let bank = place.shared.lock().judge.bank;
        if !bank && let Err(failure) = reader.watch(0, false, b"", watch.clone()) {
            place.violated(format!("the store takes no watch: {failure}"));
        }
        let mut inner: Box<dyn StateMachine> = Box::new(machine);
        let index = reader.revision();
        *place.position.lock() = Position { index, state: digest(&mut inner), session: None };
        let observer = Arc::new(Observer { place, watch, seen: Mutex::default() });
        Box::new(Observed { inner, observer, applied: Some(index) })
    })
}

/// The digest of the state that replicas compare; 0 if the machine has none.
fn digest(machine: &mut Box<dyn StateMachine>) -> u64 {
    let (tell, told) = mpsc::channel();
    // The receiver is there until the digest has come.
    machine.digest(Box::new(move |digest, _| {
        let _ = tell.send(digest);
    }));
    told.try_recv().unwrap_or(0)
}

impl Place {
    fn check(&self) -> Result<(), Failure> {
        match self.broken.load(Ordering::Relaxed) {
            true => Err(Failure::new(Code::Io, "The store fails on purpose.")),
            false => Ok(()),
        }
    }

    fn violated(&self, what: String) {
        let what = format!("node {}: {what}", self.node);
        self.shared.lock().judge.note(Err(Violation::new("same_everywhere", what)));
    }
}

impl Observer {
    /// The changes of each revision that the watch has shown since the last call.
    fn poll(&self, world: &mut World) -> BTreeMap<u64, Vec<Event>> {
        let mut changes: BTreeMap<u64, Vec<Event>> = BTreeMap::new();
        for event in std::mem::take(&mut *self.watch.events.lock()) {
            let event = match Event::decode(event.into()) {
                Ok(event) => event,
                Err(failure) => {
                    let what = format!("node {} shows an event that cannot be read: {failure}", self.place.node);
                    world.judge.note(Err(Violation::new("atomic_watch", what)));
                    continue;
                }
            };
            if self.watch.has_progress {
                let holds = world.judge.atomic_watch.saw(self.place.node, &mut self.seen.lock(), &event);
                world.judge.note(holds);
            }
            if let Event::Put { revision, .. } | Event::Delete { revision, .. } = event {
                changes.entry(revision).or_default().push(event);
            }
        }
        changes
    }
}

impl Observed {
    fn tell(&mut self, commands: &[Committed], outcomes: &[Outcome]) {
        let node = self.observer.place.node;
        let state = digest(&mut self.inner);
        for command in commands {
            if let Some(before) = self.applied.replace(command.index) {
                self.observer.place.shared.order(node, before, command.index);
            }
        }
        let mut position = self.observer.place.position.lock();
        let mut world = self.observer.place.shared.lock();
        let changes = self.observer.poll(&mut world);
        for (command, outcome) in commands.iter().zip(outcomes) {
            let by = SessionId { node: command.id.node, incarnation: command.id.incarnation };
            let step = step(command, outcome);
            world.applied += 1;
            world.judge.applied(node, command.index, step);
            let changes = changes.get(&command.index).map_or(&[][..], |changes| changes);
            let what = what(command, outcome);
            let at = world.now;
            let term = command.term;
            let stamp_ms = command.stamp_ms;
            let stored = Stored { at, index: command.index, term, stamp_ms, by, body: step.body, what, changes };
            world.judge.stored(&stored, command, outcome);
            if command.local {
                position.session = Some(by);
            }
        }
        if let Some(last) = commands.last() {
            (position.index, position.state) = (last.index, state);
            let holds = world.judge.same.stands(node, last.index, state);
            world.judge.note(holds);
        }
    }
}

/// The command for the judge. Its `state` is its result, because the store has a digest after each call only.
fn step(command: &Committed, outcome: &Outcome) -> Step {
    let context = [command.term, command.time_ms, command.seed].map(u64::to_le_bytes).concat();
    let own = [command.id.node, command.id.incarnation, command.id.sequence].map(u64::to_le_bytes).concat();
    let (body, state) = match outcome {
        // Each tick has the same bytes.
        Ok(bytes) if ExpiryOp::decode(&command.body).is_some() => (hash(&own), hash(bytes)),
        Ok(bytes) => (hash(&command.body), hash(bytes)),
        // So has each write that the leader replaced by its refusal.
        Err(failure) if failure.code == Code::NoSpace => (hash(&own), hash(failure.message.as_bytes())),
        // Nobody may see an effect of a command that was refused.
        Err(failure) => (!hash(&command.body), hash(failure.message.as_bytes())),
    };
    Step { id: command.id, body, context: hash(&context), state }
}

fn what(command: &Committed, outcome: &Outcome) -> What {
    let Ok(outcome) = outcome else { return What::Nothing };
    if let Some(upkeep) = ExpiryOp::decode(&command.body) {
        return What::ExpiryOp { upkeep, began: (&outcome[..]).try_get_u64_le().unwrap_or(0) };
    }
    let decoded =
        Txn::decode(command.body.clone()).and_then(|txn| Ok((txn, TxnOutcome::decode(Bytes::clone(outcome))?)));
    match decoded {
        Ok((txn, outcome)) if outcome.failed.is_none() => What::Written { guards: txn.guards, writes: txn.writes },
        Ok((txn, _)) => What::Written { guards: Vec::new(), writes: txn.else_writes },
        Err(_) => What::Nothing,
    }
}

impl StateMachine for Observed {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        self.inner.load_notes()
    }

    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure> {
        self.observer.place.check()?;
        let applied = self.inner.apply(commands, notes)?;
        if let Applied::Now(outcomes) = &applied {
            self.tell(commands, outcomes);
        }
        Ok(applied)
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        self.observer.place.check()?;
        self.inner.freeze()
    }

    fn install(&mut self, index: u64, payload: &mut dyn Read, notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        self.observer.place.check()?;
        self.inner.install(index, payload, notes)?;
        let state = digest(&mut self.inner);
        let place = &self.observer.place;
        let before = self.applied.replace(index).unwrap_or(0);
        place.shared.installed(place.node, before, index, (index, state), SameEverywhere::stands);
        drop(self.observer.poll(&mut place.shared.lock()));
        let mut position = place.position.lock();
        (position.index, position.state) = (index, state);
        Ok(())
    }

    fn digest(&mut self, done: Digested) {
        self.inner.digest(done);
    }

    fn data_bytes(&self) -> Option<u64> {
        self.inner.data_bytes()
    }

    fn settled(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        self.inner.settled()
    }

    fn on_failure(&mut self, alarm: Alarm) {
        self.inner.on_failure(alarm);
    }

    fn reviver(&self) -> Option<Box<dyn Reviver>> {
        let inner = self.inner.reviver()?;
        Some(Box::new(Again { inner, observer: self.observer.clone() }))
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        self.observer.place.check()?;
        self.inner.checkpoint()
    }
}

/// Reopens the store, which may then be older, and observes it again.
struct Again {
    inner: Box<dyn Reviver>,
    observer: Arc<Observer>,
}

impl Reviver for Again {
    fn revive(&mut self) -> Result<Box<dyn StateMachine>, Failure> {
        self.observer.place.check()?;
        let inner = self.inner.revive()?;
        Ok(Box::new(Observed { inner, observer: self.observer.clone(), applied: None }))
    }
}
