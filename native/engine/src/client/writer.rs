//! Sends one partition's commands, one batch at a time, which keeps them in order.

use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::state::{State, Window};
use crate::base::command::BatchBuilder;
use crate::base::error::{Code, Failure};
use crate::base::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use crate::base::planted::{self, Defect};
use crate::protocol::{Commands, Executed, Write, Written};
use crate::runtime::chance::Moment;

const RETRY: Duration = Duration::from_millis(50);
/// The client tries another gateway when writes have failed for this long.
const FAILING_MAX: Duration = Duration::from_secs(3);

/// Receives the result of a write.
pub type Reply = oneshot::Sender<Result<Written, Failure>>;
/// Writes that wait for the connection, at most one for each partition.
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
        let (pending, mut failing_since) = (&self.window.pending, None);
        loop {
            let closing = self.state.flushing.load(Ordering::Acquire);
            if pending.in_flight().0 == 0 {
                if closing {
                    return self.unregister().await;
                }
                failing_since = None;
                pending.wake.notified().await;
                continue;
            }
            let (began, sent) = (Instant::now(), self.send().await);
            *self.window.problem.lock() = sent.as_ref().err().map(Failure::to_string);
            match sent {
                Ok(()) => {
                    failing_since = None;
                    self.window.failovers.store(0, Ordering::Relaxed);
                }
                Err(failure) if failing_since.get_or_insert(began).elapsed() > self.failing_max() => {
                    self.window.failovers.fetch_add(1, Ordering::Relaxed);
                    return Err(failure);
                }
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Once every gateway has failed, the partition itself is down, and reconnecting only disturbs the others.
    fn failing_max(&self) -> Duration {
        // One address may stand for all members.
        let members = self.state.view.borrow().gateway().map_or(0, |welcome| welcome.description.members.len());
        let tried_all = self.window.failovers.load(Ordering::Relaxed) >= self.state.config.servers.len().max(members);
        if tried_all { FAILING_MAX * 20 } else { FAILING_MAX }
    }

    async fn call(&self, write: Write) -> Result<Written, Failure> {
        let (reply, answer) = oneshot::channel();
        self.queue.lock().push((self.window.partition, write, reply));
        self.state.outgoing.notify_one();
        answer.await.map_err(|_| Failure::closed())?
    }

    async fn send(&self) -> Result<(), Failure> {
        let (incarnation, pending) = (self.register().await?, &self.window.pending);
        let mut batch = BatchBuilder::default();
        // Replicas rely on each batch beginning with the oldest unanswered command.
        pending.rewind(0);
        self.state.answer(pending.refuse_growth());
        if pending.take(BATCH_COMMANDS_MAX, BATCH_BYTES_MAX, Instant::now(), &mut batch).is_none() {
            return Ok(());
        }
        let commands = batch.finish(0, 0).decode()?.commands;
        let last = commands.last().map_or(0, |command| command.id.sequence);
        let resent = self.window.sent.fetch_max(last, Ordering::Relaxed);
        let bodies = commands.into_iter().map(|command| (command.id.sequence, command.body)).collect();
        let sent = Moment::now();
        match self.call(Write::Execute(Commands { incarnation, bodies })).await? {
            Written::Executed(executed) if executed.is_empty() => {
                return Err(Failure::new(Code::Unavailable, "The server's state machine is slow or stuck."));
            }
            Written::Executed(mut executed) => {
                executed.iter_mut().filter(|(sequence, ..)| *sequence <= resent).for_each(doubt_denial);
                if executed.iter().any(|(_, index, _)| *index > 0) {
                    *self.window.registration.lock() = Some((incarnation, sent));
                }
                self.state.answer(pending.resolve(executed.into_iter()));
            }
            Written::Expired => self.expired(),
            Written::Registered(_) => return Err(unexpected()),
        }
        Ok(())
    }

    /// The incarnation of a registration that is not about to expire.
    async fn register(&self) -> Result<u64, Failure> {
        let (known, sent) = (*self.window.registration.lock(), Moment::now());
        if let Some((incarnation, _)) = known.filter(|(_, refreshed)| refreshed.elapsed() < self.idle_max) {
            return Ok(incarnation);
        }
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
