//! Sends one partition's commands in order.
//!
//! A batch either begins with the oldest unanswered command, or names the batch before it, without which it has no
//! effect. After a gap, an error or a reconnect, the writer starts over from the oldest command, with one batch.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::command::BatchBuilder;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use quorate_base::machine::Outcome;
use quorate_base::pipelined::Pipelined;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::Moment;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::pipeline::{Capacity, Flight, Pipeline};
use super::state::{State, Window};
use crate::partitions::ROOT_GROUP;
use crate::protocol::{Commands, Executed, Write, Written};

const RETRY: Duration = Duration::from_millis(50);
/// The client tries another gateway when writes have failed for this long.
const FAILING_MAX: Duration = Duration::from_secs(3);

/// Receives the result of a write.
pub type Reply = oneshot::Sender<Result<Written, Failure>>;
/// Writes that wait for the connection. Each partition's pipeline bounds them.
pub type Queue = Mutex<Vec<(u16, Write, Reply)>>;

/// The writer of one partition on one connection.
pub struct Writer<'a> {
    pub state: &'a State,
    pub window: &'a Window,
    pub queue: &'a Queue,
    /// A registration that has been idle for this long is refreshed first, so that no command runs into its expiry.
    pub idle_max: Duration,
}

impl Writer<'_> {
    /// Returns when the client closes and everything is sent. Fails when this gateway cannot commit writes.
    pub async fn run(self) -> Result<(), Failure> {
        let pending = &self.window.pending;
        let mut pipeline = Pipeline::new();
        let mut failing_since = None;
        loop {
            let closing = self.state.flushing.load(Ordering::Acquire);
            if pipeline.flights.is_empty() && pending.in_flight().0 == 0 {
                if closing {
                    return self.unregister().await;
                }
                self.end_failing(&mut failing_since);
                pending.wake.notified().await;
                continue;
            }
            let began = pipeline.flights.front().map_or_else(Instant::now, |oldest| oldest.began);
            let answered = self.advance(&mut pipeline).await;
            *self.window.problem.lock() = answered.as_ref().err().map(Failure::to_string);
            let Err(failure) = answered else {
                self.end_failing(&mut failing_since);
                self.window.failovers.store(0, Ordering::Relaxed);
                continue;
            };
            pipeline.is_healthy = false;
            let since = *failing_since.get_or_insert(began);
            if self.may_be_the_partition(&failure) {
                // The client then moves only to a gateway through which it can write (`search`).
                let mut probes = self.state.probes.lock();
                probes.suspect(1 << self.window.partition);
                probes.set_unwritable(self.window.partition, (since.elapsed() > FAILING_MAX).then_some(since));
            } else if since.elapsed() > self.failing_max() {
                self.window.failovers.fetch_add(1, Ordering::Relaxed);
                return Err(failure);
            }
            sleep(RETRY).await;
        }
    }

    /// Sends what may be sent until the oldest batch has its response, and handles that.
    async fn advance(&self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        if !pipeline.is_healthy {
            self.drain(pipeline).await;
        }
        if pipeline.flights.is_empty() {
            let incarnation = self.register().await?;
            if !planted::is(Defect::PipelineSkipsResend) || self.window.pending.next_unsent_bytes().is_none() {
                self.window.pending.rewind(0);
            }
            self.send(pipeline, incarnation, Capacity { commands: BATCH_COMMANDS_MAX, bytes: BATCH_BYTES_MAX })?;
        }
        let response = loop {
            self.send_pipelined(pipeline)?;
            let Some(oldest) = pipeline.flights.front_mut() else { return Ok(()) };
            tokio::select! {
                biased;
                response = &mut oldest.response => break response.map_err(|_| Failure::closed()),
                () = self.window.pending.wake.notified() => {}
                () = pipeline.pace.gathered() => {}
            }
        };
        let Some(flight) = pipeline.flights.pop_front() else { return Ok(()) };
        pipeline.is_healthy = self.conclude(&flight, response??)?;
        Ok(())
    }

    /// Waits for the batches behind one that is unanswered. Their results are fetched again, so that callers get all
    /// results in order. Only a denial counts now, since that of a resent command proves less.
    async fn drain(&self, pipeline: &mut Pipeline) {
        while let Some(flight) = pipeline.flights.pop_front() {
            let Ok(Ok(Written::Executed(mut executed))) = flight.response.await else { continue };
            executed.retain(|(sequence, _, outcome)| *sequence > flight.resent && is_denial(outcome));
            self.state.answer(self.window.pending.resolve(executed.into_iter()));
        }
    }

    /// Whether `failure` may mean that the partition cannot commit, so that reconnecting would not help.
    fn may_be_the_partition(&self, failure: &Failure) -> bool {
        self.window.partition != ROOT_GROUP
            && matches!(failure.code, Code::Unavailable | Code::Timeout | Code::NotLeader)
    }

    fn end_failing(&self, failing_since: &mut Option<Instant>) {
        if failing_since.take().is_some() {
            self.state.probes.lock().set_unwritable(self.window.partition, None);
        }
    }

    /// Once every gateway has failed, the cause is in the cluster, and reconnecting does not help.
    fn failing_max(&self) -> Duration {
        // One address may stand for all members.
        let members = self.state.view.borrow().gateway().map_or(0, |welcome| welcome.description.members.len());
        let tried_all = self.window.failovers.load(Ordering::Relaxed) >= self.state.config.servers.len().max(members);
        if tried_all { FAILING_MAX * 20 } else { FAILING_MAX }
    }

    fn enqueue(&self, write: Write) -> oneshot::Receiver<Result<Written, Failure>> {
        let (reply, response) = oneshot::channel();
        self.queue.lock().push((self.window.partition, write, reply));
        self.state.outgoing.notify_one();
        response
    }

    async fn call(&self, write: Write) -> Result<Written, Failure> {
        self.enqueue(write).await.map_err(|_| Failure::closed())?
    }

    /// Sends a batch behind those in flight, if one is due.
    fn send_pipelined(&self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let Some(next_bytes) = self.window.pending.next_unsent_bytes() else { return Ok(()) };
        if self.state.view.borrow().gateway().is_some_and(|welcome| welcome.description.leader.is_some())
            && let Some(incarnation) = self.fresh_registration()
            && let Some(capacity) = pipeline.capacity().filter(|capacity| next_bytes <= capacity.bytes)
        {
            self.send(pipeline, incarnation, capacity)?;
        }
        Ok(())
    }

    /// Sends the next commands, as far as they fit into `capacity`.
    fn send(&self, pipeline: &mut Pipeline, incarnation: u64, capacity: Capacity) -> Result<(), Failure> {
        let pending = &self.window.pending;
        let mut batch = BatchBuilder::default();
        self.state.answer(pending.refuse_growth());
        if pending.take(capacity.commands, capacity.bytes, Instant::now(), &mut batch).is_none() {
            return Ok(());
        }
        pipeline.pace.gone(&batch);
        let bytes = batch.body_bytes();
        let taken = batch.finish(0, 0).decode()?.commands;
        let (last, low_water) = taken.last().map_or((0, 0), |command| (command.id.sequence, command.low_water));
        let commands = taken.len();
        let resent = self.window.sent.fetch_max(last, Ordering::Relaxed);
        let bodies = taken.into_iter().map(|command| (command.id.sequence, command.body)).collect();
        let batch = Commands { incarnation, bodies };
        let is_first = pipeline.flights.is_empty();
        let response = self.enqueue(match pipeline.flights.back() {
            Some(previous) => Write::Pipelined(Pipelined { after: previous.last, low_water }, batch),
            None => Write::Execute(batch),
        });
        let sent = Moment::now();
        let began = Instant::now();
        let flight = Flight { response, incarnation, last, resent, commands, bytes, is_first, sent, began };
        pipeline.flights.push_back(flight);
        Ok(())
    }

    /// Answers the commands of `flight`. Returns whether that was all of them.
    fn conclude(&self, flight: &Flight, written: Written) -> Result<bool, Failure> {
        match written {
            Written::Executed(executed) if executed.is_empty() && flight.is_first => {
                Err(Failure::new(Code::Unavailable, "The server's state machine is slow or stuck."))
            }
            Written::Executed(mut executed) => {
                executed.iter_mut().filter(|(sequence, ..)| *sequence <= flight.resent).for_each(doubt_denial);
                if executed.iter().any(|(_, index, _)| *index > 0) {
                    *self.window.registration.lock() = Some((flight.incarnation, flight.sent));
                }
                let is_complete = executed.len() == flight.commands;
                self.state.answer(self.window.pending.resolve(executed.into_iter()));
                Ok(is_complete)
            }
            Written::Expired => {
                self.expired();
                Ok(false)
            }
            Written::Registered(_) => Err(unexpected()),
        }
    }

    /// The incarnation of the registration, unless that needs refreshing.
    fn fresh_registration(&self) -> Option<u64> {
        let known = *self.window.registration.lock();
        known.filter(|(_, refreshed)| refreshed.elapsed() < self.idle_max).map(|(incarnation, _)| incarnation)
    }

    /// The incarnation of a registration that is not about to expire.
    async fn register(&self) -> Result<u64, Failure> {
        if let Some(incarnation) = self.fresh_registration() {
            return Ok(incarnation);
        }
        let known = *self.window.registration.lock();
        let sent = Moment::now();
        let written = self.call(Write::Register).await.inspect_err(|failure| {
            if failure.code == Code::Overloaded {
                self.state.answer(self.window.pending.refuse_unsent(failure));
            }
        });
        let Written::Registered(incarnation) = written? else { return Err(unexpected()) };
        if known.is_some_and(|(before, _)| before != incarnation) {
            self.expired();
        }
        *self.window.registration.lock() = Some((incarnation, sent));
        Ok(incarnation)
    }

    /// Commands that were sent may have taken effect, so they must not be repeated under another registration.
    fn expired(&self) {
        *self.window.registration.lock() = None;
        if !planted::is(Defect::ClientRenumbers) {
            let message = "The client's registration expired before the answer arrived, so the command may or may not \
                           have taken effect. Read the data to find out.";
            self.state.answer(self.window.pending.abandon_sent(&Failure::new(Code::Timeout, message)));
        }
    }

    async fn unregister(&self) -> Result<(), Failure> {
        let Some((incarnation, _)) = *self.window.registration.lock() else { return Ok(()) };
        self.call(Write::Unregister(incarnation)).await?;
        *self.window.registration.lock() = None;
        Ok(())
    }
}

fn is_denial(outcome: &Outcome) -> bool {
    matches!(outcome, Err(Failure { code: Code::Denied, .. }))
}

/// An earlier copy of a denied command may have been admitted before the token's rights changed.
fn doubt_denial((_, _, outcome): &mut Executed) {
    if let Err(failure @ Failure { code: Code::Denied, .. }) = outcome {
        let message = format!("The command may have taken effect before a failover; its retry was denied. {failure}");
        *failure = Failure::new(Code::Timeout, message);
    }
}

fn unexpected() -> Failure {
    Failure::internal("The server's response does not match the request.")
}
