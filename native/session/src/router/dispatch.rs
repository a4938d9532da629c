//! Moves requests between the router's queue and the windows.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_store::kv::op::{TwoPhase, Txn};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::plan::Plan;
use super::queue::{Request, Wait};
use super::{Sender, State, Trail, needs_session};
use crate::partitions::{ROOT_GROUP, Routes};
use crate::pending::{Fate, Routed, check_size};
use crate::tickets::ticket_of;

/// Stands for the partition in the ticket of a request that is queued at once.
const QUEUED: u16 = 0x7f;
/// Well below the time after which a partition drops a waiting sender's reservation.
const BACKOFF_MS_MAX: u64 = 50;

/// Why a window takes no requests until it has drained.
#[derive(Clone, Copy, Default)]
pub struct Hold {
    /// The partition has fenced this sender.
    fenced: bool,
    /// This partition's window must drain first.
    parent: Option<u16>,
}

/// The locked router.
pub(super) struct Dispatch<'a> {
    pub state: &'a mut State,
    pub sender: &'a dyn Sender,
    pub wake: &'a Arc<Notify>,
}

impl Dispatch<'_> {
    pub fn routes(&mut self) -> &Routes {
        self.state.routes.get_or_insert_with(|| self.sender.routes())
    }

    /// Accepts a new request and returns its ticket.
    pub fn accept(&mut self, mut command: Routed, txn: Option<Txn>) -> Result<u64, Failure> {
        let undivided = self.routes().partitions() == 0;
        if undivided && self.state.holds.is_empty() && self.state.queue.first().is_none() {
            return self.send(ROOT_GROUP, command, txn.as_ref()).map_err(|(failure, _)| failure);
        }
        let txn = txn.map_or_else(|| Txn::decode(command.body.clone()), Ok)?;
        let route = self.routes().of_txn(&txn);
        let direct = route.clone().ok().filter(|partition| {
            !self.state.holds.contains_key(partition) && self.state.queue.blocker(command.origin.order, &txn).is_none()
        });
        let partitions = match route {
            Ok(partition) => 1 << partition,
            Err(_) => Plan::of(&txn, self.routes())?.partitions(),
        };
        // Any other request may come back from its window.
        if undivided || direct != Some(ROOT_GROUP) {
            self.state.queue.check_room(command.origin.order, &txn, partitions)?;
        }
        if let Some(partition) = direct {
            return self.send(partition, command, Some(&txn)).map_err(|(failure, _)| failure);
        }
        check_size(&command.body)?;
        self.state.tickets += 1;
        let ticket = ticket_of(QUEUED, self.state.tickets);
        command.origin.ticket = ticket;
        let request = self.enqueue(command, txn, partitions);
        self.state.queue.put(request, None);
        self.wake.notify_one();
        Ok(ticket)
    }

    fn enqueue(&mut self, command: Routed, txn: Txn, partitions: u128) -> Request {
        self.state.note(command.origin.ticket, Trail::Fate(Fate::Pending));
        self.state.queue.add(command, txn, partitions)
    }

    /// Puts `command`, which carries `txn`, into a window.
    pub fn send(&self, partition: u16, command: Routed, txn: Option<&Txn>) -> Result<u64, (Failure, Routed)> {
        debug_assert!(!self.state.holds.contains_key(&partition), "a window that must drain takes no requests");
        let ticket = match self.sender.admit(partition, &command.body) {
            Ok(needs) => self.sender.window(partition).submit_routed(command, needs, self.wake)?,
            Err(failure) => return Err((failure, command)),
        };
        if txn.is_some_and(needs_session) {
            self.sender.keep_session(partition);
        }
        Ok(ticket)
    }

    /// Does all that can be done now. Returns when the next turn is due at the latest.
    pub fn turn(&mut self) -> Option<Instant> {
        if self.state.closed {
            return None;
        }
        let now = Instant::now();
        self.adopt_routes();
        for partition in 0..=self.routes().partitions() {
            for (command, code) in self.sender.window(partition).take_refused() {
                self.refused(partition, command, code);
            }
            self.release(partition);
        }
        self.receive_answers();
        self.state.queue.wake_timers(now);
        while let Some(request) = self.state.queue.take_ready() {
            self.advance(request, now);
        }
        debug_assert!(self.state.queue.is_idle());
        self.forget_finished(now).into_iter().chain(self.state.queue.next_timer()).min()
    }

    fn adopt_routes(&mut self) {
        let known = self.routes().splits().len();
        let routes = self.sender.routes();
        for split in routes.splits().iter().skip(known) {
            debug_assert!(split.parent < split.child, "holds are released in ascending order");
            self.state.holds.entry(split.parent).or_default();
            self.state.holds.entry(split.child).or_default().parent = Some(split.parent);
            self.state.queue.wake(Wait::Routes);
            if self.sender.has_session(split.parent) && !planted::is(Defect::ChildSessionNotRenewed) {
                self.sender.keep_session(split.child);
            }
        }
        self.state.routes = Some(routes);
    }

    /// Ends the hold on a window if it has drained. Parents have lower numbers, so they are released first.
    fn release(&mut self, partition: u16) {
        let Some(hold) = self.state.holds.get(&partition).copied() else { return };
        let waits = hold.parent.is_some_and(|parent| self.state.holds.contains_key(&parent))
            && !planted::is(Defect::RerouteSkipsDrain);
        if waits || !self.sender.window(partition).is_drained() {
            return;
        }
        self.state.holds.remove(&partition);
        if hold.fenced {
            self.tell(partition, &TwoPhase::Resume);
        }
        self.state.queue.wake(Wait::Window(partition));
    }

    fn refused(&mut self, partition: u16, command: Routed, code: Code) {
        tracing::debug!("Partition {partition} refused request {} with {code:?}.", command.origin.order);
        self.state.holds.entry(partition).or_default().fenced = true;
        // A request stays queued while its coordinator's commands are in windows.
        let mut request = match self.state.queue.take(command.origin.order) {
            Some(request) => request,
            None => match Txn::decode(command.body.clone()) {
                Ok(txn) => self.enqueue(command, txn, 1 << partition),
                Err(failure) => return self.state.due.push((command.origin.ticket, command.reply, Err(failure))),
            },
        };
        request.coordinator.iter_mut().for_each(|coordinator| coordinator.sent = false);
        if code == Code::Busy {
            return self.back_off(request, partition, code);
        }
        let outdated = match &request.coordinator {
            Some(coordinator) => coordinator.version == self.routes().version(),
            None => self.routes().of_txn(&request.txn) == Ok(partition),
        };
        self.abort(&mut request);
        request.setback = Some((partition, code));
        // The deadline wakes a request only once, and may have done so while its command was in the window.
        let waits = outdated && Instant::now() < request.command.deadline;
        self.state.queue.put(request, waits.then_some(Wait::Routes));
    }

    pub fn back_off(&mut self, mut request: Request, partition: u16, code: Code) {
        let refusals = &mut request.command.origin.refusals;
        *refusals = refusals.saturating_add(1);
        let pause = Duration::from_millis(u64::from(*refusals).min(BACKOFF_MS_MAX));
        request.setback = Some((partition, code));
        self.state.queue.put(request, Some(Wait::Until(Instant::now() + pause)));
    }

    fn advance(&mut self, request: Request, now: Instant) {
        let late = request.command.deadline <= now;
        match &request.coordinator {
            Some(coordinator) if late && coordinator.is_committed() => return self.give_up_results(request),
            // The window enforces the deadline, and knows whether the command has left.
            Some(coordinator) if coordinator.sent || coordinator.is_committed() => {
                return self.state.queue.put(request, Some(Wait::Answers));
            }
            _ if late => {
                let failure = overdue(request.setback);
                return self.discard(request, Err(failure));
            }
            _ => {}
        }
        if let Some(earlier) = self.state.queue.blocker(request.command.origin.order, &request.txn) {
            return self.state.queue.put(request, Some(Wait::Request(earlier)));
        }
        match request.coordinator.is_none().then(|| self.routes().of_txn(&request.txn)) {
            Some(Ok(partition)) => self.resubmit(request, partition),
            _ => self.coordinate(request),
        }
    }

    fn resubmit(&mut self, request: Request, partition: u16) {
        if self.state.holds.contains_key(&partition) {
            return self.state.queue.put(request, Some(Wait::Window(partition)));
        }
        let origin = request.command.origin;
        match self.send(partition, request.command, Some(&request.txn)) {
            Ok(ticket) => {
                self.state.note(origin.ticket, Trail::Resubmitted(ticket));
                self.state.queue.remove(origin.order);
            }
            Err((failure, command)) => self.not_sent(Request { command, ..request }, partition, failure),
        }
    }

    /// A window did not accept a command of `request`.
    pub fn not_sent(&mut self, request: Request, partition: u16, failure: Failure) {
        match failure.code {
            // Later requests would overtake one that backs off.
            Code::Overloaded if !self.sender.window(partition).is_drained() => {
                self.state.holds.entry(partition).or_default();
                let setback = Some((partition, failure.code));
                self.state.queue.put(Request { setback, ..request }, Some(Wait::Window(partition)));
            }
            Code::Overloaded => self.back_off(request, partition, failure.code),
            _ => self.discard(request, Err(failure)),
        }
    }

    /// Answers a request that has no effect.
    pub fn discard(&mut self, mut request: Request, outcome: Outcome) {
        self.abort(&mut request);
        self.answer(request, outcome, Fate::Discarded);
    }

    pub fn answer(&mut self, request: Request, outcome: Outcome, fate: Fate) {
        let Routed { origin, reply, .. } = request.command;
        if let Some(lane) = request.lane {
            self.leave_lane(lane);
        }
        self.state.queue.remove(origin.order);
        self.state.note(origin.ticket, Trail::Fate(fate));
        self.state.due.push((origin.ticket, reply, outcome));
    }
}

fn overdue(setback: Option<(u16, Code)>) -> Failure {
    let cause = match setback {
        Some((_, Code::Moved)) => "A split of its keys did not complete in time".into(),
        Some((partition, Code::Busy)) => format!("Unfinished transactions in partition {partition} blocked it"),
        Some((partition, Code::NotLeader)) => format!("Partition {partition} has no leader, or is out of reach"),
        Some((partition, _)) => format!("Partition {partition} did not process it in time"),
        None => "It ran out of time behind earlier requests".into(),
    };
    let message = format!("The command has no effect. {cause}. Retry, and check that all partitions have a leader.");
    Failure::new(Code::Unavailable, message)
}
