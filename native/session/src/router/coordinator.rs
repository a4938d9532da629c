//! One attempt at a two-phase commit, as a state machine without I/O.
//!
//! Partitions are prepared one by one in descending order, and the lowest decides. A transaction thus waits only for
//! partitions below those that it has locked, which rules out deadlock; and the root group never holds intents.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_store::kv::op::{
    Decide, Decision, FailedGuard, Prepare, TwoPhase, TxnId, TxnOutcome, Verdict, Vote, unpack,
};
use tokio::time::Instant;

use super::plan::{ELSE, Plan, THEN};

/// The time that an intent gets for each `Prepare` that follows it.
const EXTENSION_PER_PREPARE: Duration = Duration::from_millis(100);

/// What to do after an answer.
pub enum Next {
    /// Send [`Coordinator::command`], unless answers are outstanding.
    Proceed,
    /// Send this verdict to the participants.
    Finish(Verdict),
    /// Discard the intents and start over, with the decider's abort epoch if it refused the `Decide`.
    Restart(Option<u64>),
    /// Discard the intents and give this answer. Nothing was written.
    Abort(Outcome),
    /// Give this answer, and leave the rest to the resolvers.
    Abandon(Failure),
    /// Give this answer. Every participant has finished.
    Done(Bytes),
}

pub struct Coordinator {
    pub id: TxnId,
    /// The version of the routes behind `plan`.
    pub version: u16,
    /// Whether [`Coordinator::command`] is in a window.
    pub sent: bool,
    pub began: Instant,
    epoch: u64,
    plan: Plan,
    /// The part to prepare next; 0 once only the decider is left.
    current: usize,
    /// The first failed guard so far, and its part.
    failed: Option<(usize, FailedGuard)>,
    /// Why a participant cannot apply each branch.
    vetoes: [Option<Failure>; 2],
    /// By partition; empty until the commit.
    outcomes: BTreeMap<u16, TxnOutcome>,
}

impl Coordinator {
    /// `plan` has at least two parts.
    pub fn new(id: TxnId, plan: Plan, epoch: u64, version: u16, began: Instant) -> Coordinator {
        debug_assert!(plan.parts.len() >= 2 && plan.parts.is_sorted_by(|one, next| one.partition < next.partition));
        let current = plan.parts.len() - 1;
        let (failed, vetoes, outcomes) = Default::default();
        Coordinator { id, version, sent: false, began, epoch, plan, current, failed, vetoes, outcomes }
    }

    pub fn decider(&self) -> u16 {
        self.plan.parts[0].partition
    }

    /// Its partitions as a bit set.
    pub fn lane(&self) -> u128 {
        self.plan.partitions()
    }

    pub fn is_committed(&self) -> bool {
        !self.outcomes.is_empty()
    }

    fn is_read_only(&self) -> bool {
        self.plan.parts.iter().all(|part| part.txn.footprint().is_read_only())
    }

    /// The partitions that may hold an intent, with whether their part needs a session.
    pub fn participants(&self) -> impl Iterator<Item = (u16, bool)> {
        self.plan.parts[self.current.max(1)..].iter().map(|part| (part.partition, super::needs_session(&part.txn)))
    }

    /// Where [`Coordinator::command`] goes.
    pub fn partition(&self) -> u16 {
        self.plan.parts[self.current].partition
    }

    /// The next `Prepare`, or the `Decide`. A `Prepare` asks for twice the time of the last aborted attempt, so that a
    /// slow transaction is not aborted again and again, but not for more than is `left` until the deadline.
    pub fn command(&self, last_attempt: Duration, left: Duration) -> TwoPhase {
        let id = self.id;
        let epoch = self.epoch;
        let part = self.plan.parts[self.current].txn.clone();
        if self.current > 0 {
            let extension = (EXTENSION_PER_PREPARE * (self.current as u32 - 1)).max(last_attempt * 2).min(left);
            let extension_ms = extension.as_millis().try_into().unwrap_or(u16::MAX);
            return TwoPhase::Prepare(Prepare { id, decider: self.decider(), epoch, extension_ms, part });
        }
        TwoPhase::Decide(Decide {
            id,
            epoch,
            participants: self.participants().map(|(partition, _)| partition).collect(),
            failed_elsewhere: self.failed.is_some(),
            allow_then: self.vetoes[THEN].is_none(),
            allow_else: self.vetoes[ELSE].is_none(),
            part,
        })
    }

    /// Takes an answer other than `Moved` and `Busy`.
    pub fn receive(&mut self, partition: u16, answer: Outcome) -> Next {
        debug_assert!(self.is_committed() || (self.sent && partition == self.partition()), "one step at a time");
        self.sent = false;
        if self.is_committed() {
            return self.finished(partition, answer).unwrap_or_else(|cause| Next::Abandon(unconfirmed(&cause.message)));
        }
        match answer {
            Err(failure) if self.current > 0 && matches!(failure.code, Code::Timeout | Code::NoResult) => {
                Next::Restart(None)
            }
            // The decision that was dropped may have been to abort.
            Err(failure) if failure.code == Code::NoResult => {
                Next::Abandon(Failure::new(Code::Timeout, "The transaction's result was dropped for lack of memory."))
            }
            Err(failure) if self.current > 0 || had_no_effect(&failure) => Next::Abort(Err(failure)),
            // Whatever the verdict, there is nothing to apply, so the locks need not wait for the decider.
            Err(failure) if self.is_read_only() => Next::Abort(Err(failure)),
            Err(failure) if planted::is(Defect::UnknownDecisionAborts) => Next::Abort(Err(failure)),
            Err(failure) => Next::Abandon(failure),
            Ok(vote) if self.current > 0 => self.voted(&vote).unwrap_or_else(|failure| Next::Abort(Err(failure))),
            Ok(decision) => {
                self.decided(&decision).unwrap_or_else(|cause| Next::Abandon(Failure::internal(cause.message)))
            }
        }
    }

    fn voted(&mut self, answer: &Bytes) -> Result<Next, Failure> {
        let Vote { failed, then, otherwise } = unpack(answer)?;
        self.note_guard(failed.filter(|_| !planted::is(Defect::ParticipantGuardIgnored)))?;
        for (veto, result) in self.vetoes.iter_mut().zip([then, otherwise]) {
            *veto = result.err().or(veto.take());
        }
        self.current -= 1;
        Ok(Next::Proceed)
    }

    fn note_guard(&mut self, failed: Option<FailedGuard>) -> Result<(), Failure> {
        let Some(failed) = failed else { return Ok(()) };
        let failed = self.plan.renumber(self.current, THEN, failed)?;
        if self.failed.as_ref().is_none_or(|(_, first)| failed.index < first.index) {
            self.failed = Some((self.current, failed));
        }
        Ok(())
    }

    fn decided(&mut self, answer: &Bytes) -> Result<Next, Failure> {
        let (verdict, mut outcome) = match unpack(answer)? {
            Decision::Stale { epoch } => return Ok(Next::Restart(Some(epoch))),
            Decision::Decided { verdict, outcome } => (verdict, outcome),
        };
        let guards = self.plan.parts[0].txn.guards.len();
        if let Some(full) = outcome.failed.take_if(|failed| usize::from(failed.index) >= guards) {
            outcome.failed = Some(self.plan.renumber(0, usize::from(self.failed.is_some()), full)?);
            return Ok(Next::Abort(Ok(outcome.encode().into())));
        }
        self.note_guard(outcome.failed.take())?;
        if verdict == Verdict::Abort {
            let veto = self.vetoes[usize::from(self.failed.is_some())].take();
            return Ok(Next::Abort(Err(veto.ok_or_else(|| Failure::internal("An abort has no cause."))?)));
        }
        self.outcomes.insert(self.decider(), outcome);
        Ok(Next::Finish(verdict))
    }

    fn finished(&mut self, partition: u16, answer: Outcome) -> Result<Next, Failure> {
        let lost = || Failure::new(Code::Timeout, format!("Partition {partition} did not report its results."));
        let outcome: Option<TxnOutcome> = unpack(&answer.map_err(|_| lost())?)?;
        debug_assert!(outcome.as_ref().is_none_or(TxnOutcome::succeeded), "a prepared part can always be applied");
        debug_assert!(!self.outcomes.contains_key(&partition), "each participant finishes once");
        self.outcomes.insert(partition, outcome.ok_or_else(lost)?);
        if self.outcomes.len() < self.plan.parts.len() {
            return Ok(Next::Proceed);
        }
        let outcomes: Vec<TxnOutcome> = self.outcomes.values().cloned().collect();
        self.plan.assemble(&outcomes, self.failed.take()).map(Next::Done)
    }
}

/// Whether a `Decide` that failed like this can never commit.
fn had_no_effect(failure: &Failure) -> bool {
    use Code::{CrossPartition, Denied, Invalid, NoNumber, NoSpace, NotLeader, Overloaded, TooLarge, Unavailable};
    matches!(
        failure.code,
        CrossPartition | Denied | Invalid | NoNumber | NoSpace | NotLeader | Overloaded | TooLarge | Unavailable
    )
}

/// The error for a committed transaction whose results are incomplete.
pub fn unconfirmed(cause: &str) -> Failure {
    let message = format!("The transaction was committed, but its results are unknown; read them instead. {cause}");
    Failure::new(Code::Timeout, message)
}
