//! The invariants, one file each. [`Judge`] checks them during a run and at its end.

pub mod acknowledged;
pub mod answered_once;
pub mod atomic_watch;
pub mod client_history;
pub mod client_watch;
pub mod clock;
pub mod completeness;
pub mod counted;
pub mod expiry;
pub mod gapless_watch;
pub mod jobs;
pub mod linearizable;
pub mod lists;
pub mod log_matching;
pub mod members;
pub mod one_holder;
pub mod one_leader;
pub mod progress;
pub mod readers;
pub mod revisions;
pub mod same_everywhere;
pub mod serializable;
pub mod takes_effect_once;
pub mod versions;
pub mod voters;

use std::fmt;

use acknowledged::Acknowledged;
use answered_once::AnsweredOnce;
use atomic_watch::AtomicWatch;
use completeness::Completeness;
use expiry::Expiry;
use jobs::Jobs;
use log_matching::LogMatching;
use members::Members;
use one_holder::OneHolder;
use one_leader::OneLeader;
use quorate_engine::kv::SessionId;
use quorate_engine::kv::op::{Event, ExpiryOp, Guard, Write};
use quorate_engine::machine::{Committed, Outcome};
use readers::Readers;
use same_everywhere::{SameEverywhere, Step};
use takes_effect_once::TakesEffectOnce;
use voters::Voters;

use crate::plan::Plan;
use crate::queues::model::Model;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name.
    pub invariant: &'static str,
    /// A description of what happened.
    pub what: String,
}

impl Violation {
    /// A violation of `invariant`, described by `what`.
    pub fn new(invariant: &'static str, what: impl Into<String>) -> Violation {
        Violation { invariant, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// The result of a check.
pub type Holds = Result<(), Violation>;

/// Violates `invariant` unless the `condition` is true.
pub fn ensure(condition: bool, invariant: &'static str, what: impl FnOnce() -> String) -> Holds {
    if condition { Ok(()) } else { Err(Violation::new(invariant, what())) }
}

/// A command that a key-value store has applied.
#[derive(Debug)]
pub struct Stored<'a> {
    /// Simulated time, in ms.
    pub at: u64,
    /// The index, which is also the revision of its changes.
    pub index: u64,
    /// The term of its entry in the log.
    pub term: u64,
    /// The leader's monotonic time for that entry, from cluster version 3 on.
    pub stamp_ms: Option<u64>,
    /// The session of the node that submitted it.
    pub by: SessionId,
    /// Hash of its body.
    pub body: u64,
    /// What it did.
    pub what: What,
    /// Its changes, in order.
    pub changes: &'a [Event],
}

/// What a command of the key-value store did.
#[allow(missing_docs)] // the variants document their fields
#[derive(Debug)]
pub enum What {
    /// It was refused.
    Nothing,
    /// These writes were executed. All `guards` held.
    Written { guards: Vec<Guard>, writes: Vec<Write> },
    /// It kept time or a session, which `began` at that revision (0: there is none).
    ExpiryOp { upkeep: ExpiryOp, began: u64 },
}

/// The invariants that are checked continuously, and the first violation.
#[derive(Debug, Default)]
pub struct Judge {
    /// The same command and state at every index.
    pub same: SameEverywhere,
    /// No command takes effect twice.
    pub once: TakesEffectOnce,
    /// No acknowledged command is lost.
    pub acknowledged: Acknowledged,
    /// Every accepted command is answered once.
    pub answered: AnsweredOnce,
    /// One leader in each term.
    pub leaders: OneLeader,
    /// Logs with a common entry are equal before it.
    pub logs: LogMatching,
    /// A leader has everything committed.
    pub complete: Completeness,
    /// Every node uses the newest membership that it knows.
    pub members: Members,
    /// No server loses its vote unasked.
    pub voters: Voters,
    /// Nothing in the key-value store ends early, and everything in the end.
    pub expiry: Expiry,
    /// A lock has one holder at a time.
    pub holder: OneHolder,
    /// A job has one owner at a time, and one end.
    pub jobs: Jobs,
    /// Readers of a log miss nothing.
    pub readers: Readers,
    /// The engine's queues and logs behave like their models, if the plan uses them.
    pub queues: Option<Model>,
    /// Watches show the changes of a command together.
    pub atomic_watch: AtomicWatch,
    /// The last command that any key-value store has applied.
    stored: u64,
    /// The bank checks the effects of commands itself: keys leave the root group, and bodies repeat.
    pub bank: bool,
    /// A partition is split, but the root group keeps its keys.
    pub splits_partition: bool,
    first: Option<Violation>,
}

impl Judge {
    /// The judge of a cluster of `plan`.
    pub fn new(plan: &Plan) -> Judge {
        let fastest = plan.hosts.iter().map(|host| host.drift).max().unwrap_or(1_000);
        let queues = plan.queues.map(|_| Model::default());
        let expiry = Expiry::new(fastest, plan.tick_ms);
        let splits_partition = plan.partitioning.is_some() && plan.filling().is_some_and(|filling| filling.splits());
        Judge { expiry, queues, bank: plan.bank.is_some(), splits_partition, ..Judge::default() }
    }

    /// Records a violation, if it is the first.
    pub fn note(&mut self, holds: Holds) {
        if let Err(violation) = holds {
            self.first.get_or_insert(violation);
        }
    }

    /// The first violation.
    pub fn verdict(&self) -> Option<&Violation> {
        self.first.as_ref()
    }

    /// Checks a command that a state machine has applied.
    pub fn applied(&mut self, node: usize, index: u64, step: Step) {
        let (id, body) = (step.id, step.body);
        let same = self.same.applied(node, index, step);
        let once = self.once.applied(index, id, if self.bank { index } else { body });
        let kept = self.acknowledged.applied(node, index, body);
        [kept, once, same].into_iter().for_each(|holds| self.note(holds));
    }

    /// Checks what a key-value store has applied. Only the first store that applies a command counts.
    pub fn stored(&mut self, stored: &Stored, command: &Committed, outcome: &Outcome) {
        if self.bank || stored.index <= self.stored {
            return;
        }
        self.stored = stored.index;
        let holds = [
            self.expiry.stored(stored),
            self.holder.stored(stored),
            self.jobs.stored(stored),
            self.readers.stored(stored),
            self.queues.as_mut().map_or(Ok(()), |model| model.check(stored, command, outcome)),
        ];
        holds.into_iter().for_each(|holds| self.note(holds));
    }

    /// Checks a node's acknowledgement of the command `body` at `index`.
    pub fn acknowledged(&mut self, index: u64, body: u64) {
        let holds = self.acknowledged.acknowledged(index, body);
        self.note(holds);
        let holds = self.same.acknowledged(index, body);
        self.note(holds);
    }
}
