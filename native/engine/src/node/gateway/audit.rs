//! Reports who did what on the client port. The host formats the entries, limits their rate and writes them.
//!
//! An entry is an EDN map. Those of a command share an `:id`, which is the same on every gateway, so a command that its
//! client has sent again is recognizable even after a failover.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::edn::Edn;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_session::delivery::contain;
use quorate_session::observer::{AuditKind, Observer};
use quorate_session::protocol::{Executed, Hello};
use quorate_store::kv::op::{Decision, Read, TwoPhase, Txn, TxnId, TxnOutcome, Verdict, Written, unpack};

use super::operations::{self, Operation, Target};
use crate::node::core::Core;

const NAME_CHARS_MAX: usize = 100;
const REASON_CHARS_MAX: usize = 1_000;
/// Logged parts of transactions whose end a connection waits for. Beyond that, the oldest get no second entry.
const PREPARED_MAX: usize = 1_024;

const OK: &str = "ok";
const FAILED: &str = "failed";
const UNKNOWN: &str = "unknown";

/// The audit trail of one connection.
pub struct Trail {
    observer: Arc<dyn Observer>,
    all_writes: bool,
    address: String,
    client: String,
    group: Option<String>,
    /// The name of the token, once it is authenticated.
    token: Option<String>,
    /// The incarnation and sequence number of each partition's last logged command.
    logged: Mutex<BTreeMap<u16, (u64, u64)>>,
    prepared: Mutex<BTreeMap<(TxnId, u16), Prepared>>,
}

/// A logged part of a transaction that has yet to be finished.
struct Prepared {
    kind: AuditKind,
    has_else: bool,
}

fn cut(text: &str, chars: usize) -> String {
    text.chars().take(chars).collect()
}

fn operations_of(txn: &Txn) -> impl Iterator<Item = Operation<'_>> {
    operations::of_writes(&txn.writes).chain(operations::of_writes(&txn.else_writes))
}

impl Trail {
    pub fn new(core: &Core, hello: &Hello, address: &str) -> Trail {
        Trail {
            observer: core.observer.clone(),
            all_writes: core.config.audit_writes,
            address: address.into(),
            client: cut(&hello.name, NAME_CHARS_MAX),
            group: hello.group.as_deref().map(|group| cut(group, NAME_CHARS_MAX)),
            token: None,
            logged: Mutex::default(),
            prepared: Mutex::default(),
        }
    }

    pub fn authenticated(&mut self, token_name: &str) {
        self.token = Some(cut(token_name, NAME_CHARS_MAX));
    }

    /// Whether operations of this `kind` are logged.
    pub fn wants(&self, kind: AuditKind) -> bool {
        self.all_writes || kind != AuditKind::Write
    }

    pub fn wants_txn(&self, txn: &Txn) -> bool {
        operations_of(txn).any(|operation| self.wants(operation.kind))
    }

    pub fn wants_step(&self, partition: u16, step: &TwoPhase) -> bool {
        match step {
            TwoPhase::Finish { id, .. } => self.prepared.lock().contains_key(&(*id, partition)),
            TwoPhase::Prepare(_) | TwoPhase::Decide(_) => step.part().is_some_and(|part| self.wants_txn(part)),
            TwoPhase::Resolve { .. } | TwoPhase::Forget { .. } | TwoPhase::Resume => false,
        }
    }

    fn report(&self, operation: Operation, outcome: &str, more: impl FnOnce(Edn) -> Edn) {
        let who = Edn::map().text_or_nil("token", self.token.as_deref()).text("address", &self.address);
        let who = who.text("client", &self.client).text_or_nil("group", self.group.as_deref());
        let entry = more(operation.describe(who).text("outcome", outcome)).end();
        contain("The observer", || self.observer.audited(operation.kind, &entry));
    }

    /// Logs `failure` if it is a denial. Other messages may quote values.
    pub fn refused(&self, name: &'static str, target: Target, failure: &Failure) {
        if failure.code == Code::Denied {
            let reason = |entry: Edn| entry.text("reason", &cut(&failure.message, REASON_CHARS_MAX));
            self.report(Operation::new(name, AuditKind::Refusal, target), "denied", reason);
        }
    }

    /// [`Trail::refused`] for a read.
    pub fn refused_read(&self, read: &Read, failure: &Failure) {
        let (name, target) = operations::of_read(read);
        self.refused(name, target, failure);
    }

    /// [`Trail::refused`] for a command. The entry names its most serious write.
    pub fn refused_command(&self, body: &Bytes, failure: &Failure) {
        let part = TwoPhase::decode(body).and_then(|step| step.part().cloned());
        let txn = part.or_else(|| Txn::decode(body.clone()).ok()).unwrap_or_default();
        let serious = operations_of(&txn).min_by_key(|operation| operation.kind == AuditKind::Write);
        let (name, target) = serious.map_or(("runTransaction", Target::None), |it| (it.name, it.target));
        self.refused(name, target, failure);
    }

    /// Logs `read` if it begins an export or another bulk read. The host leaves out repetitions.
    pub fn listed(&self, read: &Read, outcome: &Outcome) {
        let kind = match outcome {
            _ if operations::is_export(read) => AuditKind::Administrative,
            // A program may do this all the time.
            Ok(page) if operations::is_bulk_read(read, page) => AuditKind::Write,
            _ => return,
        };
        let operation = Operation::new("exportKeys", kind, operations::of_read(read).1);
        self.report(operation, if outcome.is_ok() { OK } else { FAILED }, |entry| entry);
    }
}

/// The commands of a batch that are to be logged. If it is dropped first, their outcome is unknown.
pub struct Batch<'a> {
    trail: &'a Trail,
    group: &'a Core,
    client: u64,
    partition: u16,
    incarnation: u64,
    commands: Vec<Noted>,
}

struct Noted {
    sequence: u64,
    body: Bytes,
    /// This connection has logged it before.
    logged: bool,
    /// It had been applied before it arrived. Only the group's own replica is sure to be at hand, not a partition's.
    applied: bool,
}

/// How a transaction, or its part in one partition, has ended.
enum Ending {
    Applied(Verdict, TxnOutcome),
    Other(&'static str),
}

impl<'a> Batch<'a> {
    pub fn new(trail: &'a Trail, group: &'a Core, client: u64, partition: u16, incarnation: u64) -> Batch<'a> {
        Batch { trail, group, client, partition, incarnation, commands: Vec::new() }
    }

    /// Adds a command before it is relayed.
    pub fn add(&mut self, sequence: u64, body: Bytes) {
        let registration = self.group.applier.clients.registration(self.client).filter(|_| self.partition == 0);
        let applied = registration.is_some_and(|it| it.incarnation() == self.incarnation && sequence <= it.last);
        let mut all = self.trail.logged.lock();
        let last = all.entry(self.partition).or_default();
        let logged = last.0 == self.incarnation && sequence <= last.1;
        if !logged {
            *last = (self.incarnation, sequence);
        }
        self.commands.push(Noted { sequence, body, logged, applied });
    }

    /// Logs the commands. `executed` is in the order of the sequence numbers.
    pub fn finish(&mut self, executed: &[Executed]) {
        for command in mem::take(&mut self.commands) {
            let found = executed.binary_search_by_key(&command.sequence, |(sequence, ..)| *sequence);
            self.log(&command, found.ok().map(|at| &executed[at].2));
        }
    }

    fn log(&self, command: &Noted, outcome: Option<&Outcome>) {
        let answer = match outcome.map(|outcome| outcome.as_ref().map_err(|failure| failure.code)) {
            Some(Ok(answer)) => Ok(answer),
            // Nothing was done, and the client submits another command.
            Some(Err(Code::Busy | Code::Moved)) => return,
            Some(Err(
                Code::Invalid
                | Code::TooLarge
                | Code::NoNumber
                | Code::CrossPartition
                | Code::StateMachine
                | Code::NoSpace,
            )) => Err(FAILED),
            // A client repeats it many times during an outage.
            _ if command.logged => return,
            _ => Err(UNKNOWN),
        };
        let resent = command.logged || command.applied;
        let id = format!("{:x}-{:x}-{}-{}", self.client, self.incarnation, self.partition, command.sequence);
        if !self.group.is_store() {
            let operation = Operation::new("submitCommand", AuditKind::Write, Target::None);
            self.trail.report(operation, answer.err().unwrap_or(OK), |entry| identify(entry, &id, resent));
        } else if let Some(step) = TwoPhase::decode(&command.body) {
            self.log_step(&step, answer, resent);
        } else if let Ok(txn) = Txn::decode(command.body.clone()) {
            let ending = match answer.and_then(|answer| TxnOutcome::decode(answer.clone()).map_err(|_| UNKNOWN)) {
                Ok(outcome) if outcome.succeeded() => Ending::Applied(Verdict::Then, outcome),
                Ok(outcome) if !outcome.results.is_empty() => Ending::Applied(Verdict::Else, outcome),
                Ok(outcome) => Ending::Applied(Verdict::Abort, outcome),
                Err(word) => Ending::Other(word),
            };
            self.log_txn(&txn, &ending, &id, resent);
        }
    }

    fn log_step(&self, step: &TwoPhase, answer: Result<&Bytes, &'static str>, resent: bool) {
        let text = |id: &TxnId| format!("{:x}-{:x}-{}", id.owner, id.run, id.number);
        match step {
            TwoPhase::Prepare(prepare) => {
                let ending = Ending::Other(answer.err().unwrap_or("prepared"));
                self.log_txn(&prepare.part, &ending, &text(&prepare.id), resent);
                let serious = operations_of(&prepare.part).map(|it| it.kind).find(|kind| *kind != AuditKind::Write);
                let kind = serious.unwrap_or(AuditKind::Write);
                let has_else = !prepare.part.else_writes.is_empty();
                let mut prepared = self.trail.prepared.lock();
                prepared.insert((prepare.id, self.partition), Prepared { kind, has_else });
                if prepared.len() > PREPARED_MAX {
                    prepared.pop_first();
                }
            }
            TwoPhase::Decide(decide) => {
                let ending = match answer.and_then(|answer| unpack::<Decision>(answer).map_err(|_| UNKNOWN)) {
                    Ok(Decision::Decided { verdict, outcome }) => Ending::Applied(verdict, outcome),
                    Ok(Decision::Stale { .. }) => Ending::Other(FAILED),
                    Err(word) => Ending::Other(word),
                };
                self.log_txn(&decide.part, &ending, &text(&decide.id), resent);
            }
            TwoPhase::Finish { id, verdict, .. } => {
                let Some(part) = self.trail.prepared.lock().remove(&(*id, self.partition)) else { return };
                let is_else = *verdict == Verdict::Else && part.has_else;
                let name = if *verdict == Verdict::Then || is_else { "commitTransaction" } else { "abortTransaction" };
                let more = |entry: Edn| identify(entry, &text(id), resent).flag("else", is_else);
                self.trail.report(Operation::new(name, part.kind, Target::None), answer.err().unwrap_or(OK), more);
            }
            TwoPhase::Resolve { .. } | TwoPhase::Forget { .. } | TwoPhase::Resume => {}
        }
    }

    fn log_txn(&self, txn: &Txn, ending: &Ending, id: &str, resent: bool) {
        for (branch, writes) in [(Verdict::Then, &txn.writes), (Verdict::Else, &txn.else_writes)] {
            let (outcome, applied) = match ending {
                Ending::Applied(verdict, applied) if *verdict == branch => (OK, Some(applied)),
                Ending::Applied(..) if branch == Verdict::Else => continue,
                Ending::Applied(..) => (FAILED, None),
                Ending::Other(word) => (*word, None),
            };
            for operation in operations::of_writes(writes).filter(|operation| self.trail.wants(operation.kind)) {
                let result = applied.zip(operation.position).and_then(|(applied, at)| applied.results.get(at));
                let removed = if let Some(Written::Removed { count, .. }) = result { Some(count) } else { None };
                self.trail.report(operation, outcome, |entry| {
                    identify(entry, id, resent)
                        .flag("else", branch == Verdict::Else)
                        .with(removed, |entry, count| entry.raw("count", count))
                        .with(applied, |entry, applied| entry.raw("revision", applied.revision))
                });
            }
        }
    }
}

fn identify(entry: Edn, id: &str, resent: bool) -> Edn {
    entry.text("id", id).flag("resent", resent)
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.finish(&[]);
    }
}
