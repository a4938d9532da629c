//! How the operator waits. Every wait has a limit, and reaching it is a violation.

use futures_util::future::BoxFuture;
use quorate_engine::Failure;
use quorate_engine::node::Node;
use tokio::sync::oneshot::{self, Receiver, error::TryRecvError};

use super::{Halt, Step, violated};
use crate::driver::Run;
use crate::host::Host;

/// The limit of a wait, including the faults during it, in ms.
const BOUND_MS: u64 = 45_000;
/// The polling interval, in ms.
const POLL_INTERVAL_MS: u64 = 100;
/// Timeout of a request.
pub(super) const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Sends a request to the node of `host`. The channel closes if the node is down, or goes down.
pub(crate) fn send<T: Send + 'static>(host: &Host, ask: impl FnOnce(&Node) -> BoxFuture<'static, T>) -> Receiver<T> {
    let (reply, answer) = oneshot::channel();
    if let Some(asked) = host.with(|life| ask(&life.node)) {
        let power = host.power.clone();
        host.spawn(async move {
            let outcome = asked.await;
            if power.is_on() {
                // The run may be over.
                drop(reply.send(outcome));
            }
        });
    }
    answer
}

impl Run<'_> {
    /// Lets at least `ms` pass.
    pub(super) fn pass(&mut self, ms: u64) -> Step {
        let until = self.now + ms;
        while self.now < until && self.holds() {
            self.tick(true)?;
        }
        self.shared.lock().judge.verdict().cloned().map(Halt::Violated).map_or(Ok(()), Err)
    }

    /// Repeats `attempt` until it no longer says what is missing.
    pub(super) fn until<T>(
        &mut self,
        invariant: &'static str,
        mut attempt: impl FnMut(&mut Self) -> Step<Result<T, String>>,
    ) -> Step<T> {
        let until = self.now + BOUND_MS;
        loop {
            match attempt(self)? {
                Ok(found) => return Ok(found),
                Err(missing) if self.now > until => return Err(violated(invariant, missing)),
                Err(_) => self.pass(POLL_INTERVAL_MS)?,
            }
            self.attend_copies()?;
            if self.now + BOUND_MS / 2 > until {
                // Some host processes fail most of their snapshots, and so can hold up a node for any length of time.
                self.hosts.iter_mut().for_each(Host::calm);
            }
        }
    }

    /// Waits for the answer to a request.
    pub(super) fn answer<T>(&mut self, mut answer: Receiver<Result<T, Failure>>) -> Step<Result<T, Failure>> {
        let until = self.now + BOUND_MS;
        while self.now < until {
            match answer.try_recv() {
                Ok(outcome) => return Ok(outcome),
                Err(TryRecvError::Closed) => return Ok(Err(Failure::closed())),
                Err(TryRecvError::Empty) => self.pass(1)?,
            }
        }
        Err(violated("answered_once", "a request of the operator got no answer".into()))
    }

    /// A running server, if there is one.
    pub(super) fn any_server(&mut self) -> usize {
        let number = self.rng.next_u64();
        self.who(crate::plan::Who::Any(number))
    }

    /// Waits until the current faults are over.
    pub(super) fn outlast_faults(&mut self) -> Step {
        self.hosts.iter().for_each(|host| host.disk.set_faults(|faults| faults.cut_after = None));
        let stalled = |host: &Host| host.paused_until.max(host.suspended_until);
        self.until("progress", |run| {
            let over = run.agenda.acts.is_empty() && run.hosts.iter().all(|host| stalled(host) <= run.now);
            Ok(over.then_some(()).ok_or_else(|| format!("a node does not start: {:?}", run.agenda.acts)))
        })?;
        self.hosts.iter().for_each(|host| host.disk.set_faults(|faults| *faults = Default::default()));
        Ok(())
    }

    /// Waits until each of `hosts` has acknowledged a write.
    pub(super) fn await_writes(&mut self, hosts: &[usize]) -> Step {
        self.progress.expect(hosts.iter().copied(), 0);
        self.until("progress", |run| {
            run.probe(hosts);
            Ok(run.progress.judge(run.now).map_err(|violation| violation.what))
        })
    }

    /// Waits until all servers vote and acknowledge writes, and all voters of the partitions run.
    pub(super) fn await_health(&mut self) -> Step {
        self.until("voters", |run| Ok(run.all_vote()))?;
        self.await_writes(&self.servers())?;
        self.until("voters", |run| Ok(run.all_vote().and_then(|()| run.all_replicas_vote())))?;
        self.agenda.wiped = None;
        Ok(())
    }
}
