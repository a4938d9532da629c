//! Connects the coordinators to the windows.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::INTENTS_MAX;
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::random_u64;
use quorate_store::kv::op::{TwoPhase, Txn, TxnId, TxnOutcome, Verdict};
use tokio::time::Instant;

use super::coordinator::{Coordinator, Next, unconfirmed};
use super::dispatch::Dispatch;
use super::plan::Plan;
use super::queue::{Request, Wait};
use crate::pending::{Fate, Reply, Routed};

/// How long a command is retried that nobody waits for. If it is lost, a resolver or the next refusal makes up for it.
const FOLLOW_UP: Duration = Duration::from_secs(10);
/// Commit records are deleted in batches, after this long.
const FORGET_DELAY: Duration = Duration::from_millis(200);

/// Concurrent transactions per set of partitions, so that a burst waits here instead of being refused again and again,
/// and a dead partition delays only its own.
const LANE_WIDTH: usize = INTENTS_MAX / 4;

/// The order of a request, a partition, and its answer.
type Answer = (u64, u16, Outcome);

/// What the coordinators share.
#[derive(Default)]
pub struct Transactions {
    last: TxnId,
    /// The transactions in progress, by [`Coordinator::lane`].
    lanes: BTreeMap<u128, usize>,
    /// The abort epoch of each decider, as last heard.
    epochs: BTreeMap<u16, u64>,
    /// At most one for each command in a window.
    answers: Arc<Mutex<Vec<Answer>>>,
    /// The commit records to delete, by decider.
    finished: BTreeMap<u16, Vec<TxnId>>,
    forget_at: Option<Instant>,
}

impl Dispatch<'_> {
    /// Sends the next `Prepare` or the `Decide` of a request that spans partitions.
    pub fn coordinate(&mut self, mut request: Request) {
        let begins = request.coordinator.is_none();
        let coordinator = match request.coordinator.take().map_or_else(|| self.begin(&request.txn), Ok) {
            Ok(coordinator) => request.coordinator.insert(coordinator),
            Err(failure) => return self.discard(request, Err(failure)),
        };
        let partition = coordinator.partition();
        let lane = coordinator.lane();
        // Transactions in progress may be waiting for a request that came back from a window.
        if request.lane.is_none() && request.setback.is_none() {
            let running = self.state.transactions.lanes.entry(lane).or_default();
            if *running >= LANE_WIDTH {
                return self.state.queue.put(Request { coordinator: None, ..request }, Some(Wait::Lane(lane)));
            }
            *running += 1;
            request.lane = Some(lane);
        }
        // Only the decider can release an intent whose `Decide` may have been sent.
        let decider = coordinator.decider();
        if begins && !self.sender.can_reach(decider) {
            return self.back_off(Request { coordinator: None, ..request }, decider, Code::NotLeader);
        }
        if self.state.holds.contains_key(&partition) {
            return self.state.queue.put(request, Some(Wait::Window(partition)));
        }
        let origin = request.command.origin;
        let deadline = request.command.deadline;
        let step = coordinator.command(request.last_attempt, deadline.saturating_duration_since(Instant::now()));
        let sent = step.encode().and_then(|body| {
            let command = Routed { origin, body, deadline, reply: self.reply_to(origin.order, partition) };
            self.send(partition, command, step.part()).map_err(|(failure, _)| failure)
        });
        coordinator.sent = sent.is_ok();
        match sent {
            Ok(_) => self.state.queue.put(request, Some(Wait::Answers)),
            Err(failure) => self.not_sent(request, partition, failure),
        }
    }

    pub fn leave_lane(&mut self, lane: u128) {
        let lanes = &mut self.state.transactions.lanes;
        if let Some(running @ 2..) = lanes.get_mut(&lane) {
            *running -= 1;
            self.state.queue.wake_oldest(Wait::Lane(lane));
        } else {
            // All of them, since a woken request may have timed out or changed lanes.
            lanes.remove(&lane);
            self.state.queue.wake(Wait::Lane(lane));
        }
    }

    fn begin(&mut self, txn: &Txn) -> Result<Box<Coordinator>, Failure> {
        let plan = Plan::of(txn, self.routes())?;
        let version = self.routes().version();
        let Transactions { last, epochs, .. } = &mut self.state.transactions;
        // Random, because a restore can repeat incarnations.
        let run = if last.number == 0 { random_u64()? } else { last.run };
        *last = TxnId { owner: self.sender.id(), run, number: last.number + 1 };
        let epoch = epochs.get(&plan.parts[0].partition).copied().unwrap_or(0);
        Ok(Box::new(Coordinator::new(*last, plan, epoch, version, Instant::now())))
    }

    fn reply_to(&self, order: u64, partition: u16) -> Reply {
        let answers = self.state.transactions.answers.clone();
        let wake = self.wake.clone();
        Reply::Call(Box::new(move |outcome| {
            answers.lock().push((order, partition, outcome));
            wake.notify_one();
        }))
    }

    pub fn receive_answers(&mut self) {
        let answers = mem::take(&mut *self.state.transactions.answers.lock());
        for (order, partition, answer) in answers {
            if let Some(request) = self.state.queue.take(order) {
                self.receive(request, partition, answer);
            }
        }
    }

    fn receive(&mut self, mut request: Request, partition: u16, answer: Outcome) {
        let Some(coordinator) = &mut request.coordinator else { return self.state.queue.put(request, None) };
        match coordinator.receive(partition, answer) {
            Next::Proceed => self.state.queue.put(request, None),
            Next::Finish(verdict) => {
                self.finish(coordinator, &request.command, verdict);
                self.state.queue.put(request, None);
            }
            Next::Restart(epoch) => {
                tracing::debug!("Restarting {:?} because of partition {partition}; epoch {epoch:?}.", coordinator.id);
                self.state.transactions.epochs.extend(epoch.map(|epoch| (partition, epoch)));
                request.last_attempt = coordinator.began.elapsed();
                self.abort(&mut request);
                self.back_off(request, partition, Code::Timeout);
            }
            Next::Abort(outcome) => self.discard(request, outcome),
            Next::Abandon(failure) => self.answer(request, Err(failure), Fate::Unknown),
            Next::Done(outcome) => {
                self.forget_later(coordinator);
                let fate = TxnOutcome::decode(outcome.clone()).map_or(Fate::Unknown, |it| Fate::Applied(it.revision));
                self.answer(request, Ok(outcome), fate);
            }
        }
    }

    fn finish(&mut self, coordinator: &Coordinator, command: &Routed, verdict: Verdict) {
        debug_assert!(coordinator.is_committed() && verdict != Verdict::Abort);
        let finish = TwoPhase::Finish { id: coordinator.id, verdict, keep: false };
        let timeout = command.deadline.saturating_duration_since(Instant::now()) + FOLLOW_UP;
        for (partition, needs_session) in coordinator.participants() {
            self.follow_up(partition, &finish, timeout, self.reply_to(command.origin.order, partition));
            if needs_session {
                self.sender.keep_session(partition);
            }
        }
        if planted::is(Defect::CommitRecordDroppedEarly) {
            self.tell(coordinator.decider(), &TwoPhase::Forget { ids: vec![coordinator.id] });
        }
    }

    /// Answers a committed transaction at its deadline. Its `Finish` commands go on.
    pub fn give_up_results(&mut self, request: Request) {
        self.answer(request, Err(unconfirmed("A partition did not answer in time.")), Fate::Unknown);
    }

    /// Ends the current attempt, if any. It must be unable to commit.
    pub fn abort(&self, request: &mut Request) {
        let Some(coordinator) = request.coordinator.take() else { return };
        debug_assert!(!coordinator.is_committed(), "a commit is final");
        let finish = TwoPhase::Finish { id: coordinator.id, verdict: Verdict::Abort, keep: false };
        coordinator.participants().for_each(|(partition, _)| self.tell(partition, &finish));
    }

    fn forget_later(&mut self, coordinator: &Coordinator) {
        let transactions = &mut self.state.transactions;
        transactions.finished.entry(coordinator.decider()).or_default().push(coordinator.id);
        transactions.forget_at.get_or_insert_with(|| Instant::now() + FORGET_DELAY);
    }

    /// Deletes the commit records that are due. Returns when the next ones are.
    pub fn forget_finished(&mut self, now: Instant) -> Option<Instant> {
        if self.state.transactions.forget_at.take_if(|at| *at <= now).is_some() {
            for (decider, ids) in mem::take(&mut self.state.transactions.finished) {
                self.tell(decider, &TwoPhase::Forget { ids });
            }
        }
        self.state.transactions.forget_at
    }

    /// Sends a command that nobody waits for.
    pub fn tell(&self, partition: u16, command: &TwoPhase) {
        let log = move |outcome: Outcome| {
            if let Err(failure) = outcome {
                tracing::debug!("A follow-up command for partition {partition} failed: {failure}");
            }
        };
        self.follow_up(partition, command, FOLLOW_UP, Reply::Call(Box::new(log)));
    }

    fn follow_up(&self, partition: u16, command: &TwoPhase, timeout: Duration, reply: Reply) {
        match command.encode() {
            Ok(body) => self.sender.window(partition).submit_follow_up(body, timeout, reply),
            Err(failure) => tracing::error!("Cannot encode a command for partition {partition}: {failure}"),
        }
    }
}
