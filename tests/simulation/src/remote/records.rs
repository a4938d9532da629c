//! Records what remote clients are told.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{Event, GetAnswer, TxnOutcome, Written};
use quorate_engine::machine::Outcome;
use quorate_engine::protocol::result_lost;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use tokio::time::Instant;

use super::calls::{Action, Call};
use crate::command::Answer;
use crate::disk::Power;
use crate::invariants::client_history::{Claim, History, Operation};
use crate::invariants::client_watch::{Seen, Watch};
use crate::invariants::{Holds, Violation};
use crate::partitioned::operations::number;
use crate::plan::{CONNECTED, Plan};
use crate::world::{Shared, World};

/// The records of all client processes of a run.
#[derive(Default)]
pub struct Records {
    /// How often each case occurred.
    pub cases: BTreeMap<&'static str, u64>,
    /// What a lost result may be due to.
    pub(super) losses: Losses,
    pub(super) processes: Vec<Caller>,
    pub(super) histories: BTreeMap<u16, History>,
    /// Each with its group.
    pub(super) watches: Vec<(u16, Watch)>,
}

/// When a server may answer that it has applied a command, but no longer has its result.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Losses {
    /// At any time: commands may be rerouted under other numbers, so they cannot be traced.
    #[default]
    Unchecked,
    /// Only if that is true. Otherwise, a later batch has passed over the command.
    IfApplied,
    /// Never, because no server restarts or installs a snapshot.
    Never,
}

impl Losses {
    pub fn of(plan: &Plan) -> Losses {
        match plan.seed {
            seed if !CONNECTED.contains(&seed) => Losses::Unchecked,
            _ if plan.keeps_results() => Losses::Never,
            _ => Losses::IfApplied,
        }
    }
}

/// What one process knows.
#[derive(Default)]
pub(super) struct Caller {
    /// The id of its client.
    pub id: u64,
    /// Calls without a response, by id, each with the time by which it must have one.
    pub open: BTreeMap<u64, (Call, u64)>,
    /// The accepted writes of the history, by ticket.
    pub tickets: BTreeMap<u64, Call>,
    /// The newest call that succeeded in each group.
    pub succeeded: BTreeMap<u16, u64>,
    /// The places in [`Records::watches`] of its open watches.
    pub watching: Vec<usize>,
    /// The fencing token of its key in the lock's queue, until it deletes that or learns that it is lost.
    pub token: Option<u64>,
    pub has_turn: bool,
    /// When it submitted the write of that key, by its own clock.
    pub locked_at: Option<Instant>,
}

impl Records {
    pub(super) fn count(&mut self, case: &'static str) {
        *self.cases.entry(case).or_default() += 1;
    }

    pub(super) fn claim(&mut self, call: Call, done: u64, claim: Claim) {
        self.histories.entry(call.group).or_default().insert(call.id, Operation { process: call.process, done, claim });
    }

    /// Fails if `answer` is malformed or belongs to another call.
    fn succeeded(&mut self, call: Call, answer: Bytes, done: u64) -> Result<(), Failure> {
        self.processes[call.process].succeeded.insert(call.group, call.id);
        let foreign = || Failure::internal("the result of another command");
        match call.action {
            Action::Count(consistency) => {
                let found = GetAnswer::decode(answer)?.found;
                let (count, revision) = found.map_or((0, 0), |entry| (number(&entry.value), entry.modified));
                let local = consistency == Consistency::Local;
                self.claim(call, done, Claim::Read { count, local });
                self.count(if local { "local read" } else { "linearizable read" });
                if !local {
                    self.responded(call, revision);
                }
            }
            Action::Reduce => {
                let answer = Some(Answer::decode(&answer)?).filter(|one| one.id == call.id).ok_or_else(foreign)?;
                self.claim(call, done, Claim::Applied { revision: answer.index, count: None });
                self.count("reducer result");
            }
            Action::Add => {
                let TxnOutcome { revision, results, .. } = TxnOutcome::decode(answer)?;
                let [Written::Number(count), Written::Number(_)] = results[..] else { return Err(foreign()) };
                self.claim(call, done, Claim::Applied { revision, count: Some(count as u64) });
                self.count(if call.group == 0 { "write" } else { "write to a partition" });
                self.responded(call, revision);
            }
            _ => self.track_lock(call, TxnOutcome::decode(answer)?),
        }
        Ok(())
    }

    fn track_lock(&mut self, call: Call, outcome: TxnOutcome) {
        let caller = &mut self.processes[call.process];
        match (call.action, outcome.failed) {
            (Action::Lock, None) => (caller.token, caller.has_turn) = (Some(outcome.revision), false),
            // An earlier attempt with an unknown outcome has joined the queue.
            (Action::Lock, Some(failed)) => {
                (caller.token, caller.has_turn, caller.locked_at) =
                    (failed.found.map(|entry| entry.create), false, None);
            }
            (Action::Fenced(_), Some(_)) => {
                caller.token = None;
                self.count("write fenced off");
            }
            _ => {}
        }
    }

    fn responded(&mut self, call: Call, revision: u64) {
        for place in &self.processes[call.process].watching {
            let (group, watch) = &mut self.watches[*place];
            if *group == call.group && watch.id < call.id {
                watch.seen.push(Seen::Response(revision));
            }
        }
    }

    /// Fails if no fault explains `failure`.
    fn failed(&mut self, call: Call, failure: Failure, done: u64) -> Result<(), Failure> {
        let (claim, case) = match failure.code {
            Code::Unavailable | Code::Overloaded | Code::NoSpace => (Claim::NoEffect, "write without effect"),
            Code::Timeout | Code::Closed => (Claim::Unknown, "write with unknown outcome"),
            _ => return Err(failure),
        };
        if matches!(call.action, Action::Add | Action::Reduce) {
            self.claim(call, done, claim);
            self.count(case);
        }
        Ok(())
    }
}

/// Writes the records of one process, until it is killed.
#[derive(Clone)]
pub(super) struct Recorder {
    pub process: usize,
    pub shared: Shared,
    pub power: Arc<Power>,
}

impl Recorder {
    pub fn new(shared: Shared, power: Arc<Power>) -> Recorder {
        let process = shared.lock().remote.processes.len();
        shared.lock().remote.processes.push(Caller::default());
        Recorder { process, shared, power }
    }

    pub fn record(&self, work: impl FnOnce(&mut World) -> Holds) {
        if self.power.is_on() {
            let mut world = self.shared.lock();
            let holds = work(&mut world);
            world.judge.note(holds);
        }
    }

    pub fn note(&self, what: impl Display) {
        if self.power.is_on() {
            self.shared.lock().note(format_args!("c{}", self.process), what);
        }
    }

    pub fn caller<T>(&self, work: impl FnOnce(&mut Caller) -> T) -> T {
        work(&mut self.shared.lock().remote.processes[self.process])
    }

    pub fn begin(&self, group: u16, action: Action, timeout_ms: u64) -> Call {
        let call = Call { id: self.shared.lock().stamp(), process: self.process, group, action };
        self.note(format_args!("calls {}: {action:?} in p{group} within {timeout_ms} ms", call.id));
        let mut world = self.shared.lock();
        let due = world.now + timeout_ms + 1_000;
        world.remote.processes[self.process].open.insert(call.id, (call, due));
        if matches!(action, Action::Add | Action::Reduce) {
            world.remote.claim(call, u64::MAX, Claim::Unknown);
        }
        call
    }

    pub fn end(&self, call: Call, outcome: Outcome) {
        match &outcome {
            Ok(answer) => self.note(format_args!("ends {}: {:x}", call.id, crate::command::hash(answer))),
            Err(failure) => self.note(format_args!("fails {}: {:?} {}", call.id, failure.code, failure.message)),
        }
        if outcome.as_ref().is_err_and(|failure| *failure == result_lost()) {
            self.record(|world| check_lost_result(world, call));
        }
        self.record(|world| {
            let done = world.stamp();
            let records = &mut world.remote;
            let recorded = match (records.processes[self.process].open.remove(&call.id), outcome) {
                (None, _) => Err(Failure::internal("a second response")),
                (_, Ok(answer)) => records.succeeded(call, answer, done),
                (_, Err(failure)) => records.failed(call, failure, done),
            };
            recorded.map_err(|failure| Violation::new("answered_once", format!("{call:?} got {failure:?}")))
        });
    }

    /// Checks that every call that was due before `time` has its response.
    pub fn expect_responses(&self, time: u64) {
        if let Some((call, _)) = self.caller(|caller| caller.open.values().find(|(_, due)| *due < time).copied()) {
            self.record(|_| Err(Violation::new("answered_once", format!("{call:?} got no response"))));
        }
    }
}

fn check_lost_result(world: &World, call: Call) -> Holds {
    let caller = &world.remote.processes[call.process];
    // In the root group, a ticket is a sequence number.
    let sequence =
        caller.tickets.iter().find(|(_, one)| one.id == call.id && one.group == 0).map(|(ticket, _)| *ticket);
    let what = match world.remote.losses {
        Losses::Never => "did not get its original result",
        Losses::IfApplied if sequence.is_some_and(|sequence| !world.judge.once.has_seen(caller.id, sequence)) => {
            "was passed over while its client waited"
        }
        Losses::IfApplied | Losses::Unchecked => return Ok(()),
    };
    Err(Violation::new("client_writes", format!("{call:?} {what}")))
}

/// Records the events of the watch at `place` in [`Records::watches`].
pub(super) struct Sink {
    pub recorder: Recorder,
    pub place: usize,
}

impl WatchSink for Sink {
    fn event(&self, event: Vec<u8>) -> bool {
        self.recorder.record(|world| {
            let seen = match Event::decode(event.into()) {
                Ok(Event::Put { revision, key, value, .. }) if key.ends_with(b"count") => {
                    world.remote.count("watched transaction");
                    Seen::Count { revision, count: number(&value) }
                }
                Ok(Event::Put { revision, key, .. }) => Seen::Mark { revision, id: number(&key) },
                Ok(Event::Progress { revision }) => Seen::Progress(revision),
                Ok(Event::Compacted { oldest }) => {
                    world.remote.count("watch compacted");
                    Seen::Compacted(oldest)
                }
                other => return Err(Violation::new("client_watch", format!("a watch got {other:?}"))),
            };
            let watch = &mut world.remote.watches[self.place].1;
            watch.seen.push(seen);
            let id = watch.id;
            world.note(format_args!("c{}", self.recorder.process), format_args!("watch {id}: {seen:?}"));
            Ok(())
        });
        true
    }

    fn wants_progress(&self) -> bool {
        true
    }
}
