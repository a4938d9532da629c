//! Starting, using and closing a client from Rust.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_base::codec::Reader;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_base::runtime::panics::task_failure;
use quorate_base::runtime::worker::Worker;
use quorate_raft::transport::tls::ClientTls;
use quorate_raft::transport::wire::{LoopbackTcp, Tcp, Wire};
use quorate_store::kv::op::Txn;
use quorate_store::kv::{Watch, WatchSink};
use tokio::runtime::{EnterGuard, Handle};

use super::run::run;
use super::state::State;
use super::status::{Status, status};
use crate::config::{ClientConfig, MachineKind};
use crate::coordination::{Coordinator, Notices, Store};
use crate::observer::Observer;
use crate::pending::later;
use crate::pending::{Fate, Reply};
use crate::session::Consistency;
use crate::tickets::parts_of;

/// A client of a cluster. Dropping it closes it.
pub struct Client {
    pub(super) state: Arc<State>,
    worker: Mutex<Option<Worker>>,
    runtime: Handle,
    /// Whether it has no thread of its own.
    inline: bool,
}

impl Client {
    /// Starts a client, which connects in the background; a [`Client::barrier`] waits for that. Fails with `Invalid`,
    /// `Io`.
    pub fn start(config: ClientConfig, observer: Arc<dyn Observer>) -> Result<Client, Failure> {
        let state = Arc::new(State::new(config, observer)?);
        let wire: Arc<dyn Wire> = match &state.config.ca {
            Some(ca) => Arc::new(ClientTls::new(ca.clone())?),
            None if state.config.insecure => Arc::new(Tcp),
            None => Arc::new(LoopbackTcp),
        };
        let runtime = Worker::runtime()?;
        let handle = runtime.handle().clone();
        let worker = Worker::start_in(runtime, "quorate-client", run(state.clone(), wire).boxed())?;
        Ok(Client { state, worker: Mutex::new(Some(worker)), runtime: handle, inline: false })
    }

    /// Starts a client as a task of the current runtime, for simulations. Fails with `Invalid`.
    pub fn start_inline(
        config: ClientConfig,
        observer: Arc<dyn Observer>,
        wire: Arc<dyn Wire>,
    ) -> Result<Client, Failure> {
        let handle = Handle::try_current().map_err(|_| Failure::invalid("An inline client needs a tokio runtime."))?;
        let state = Arc::new(State::new(config, observer)?);
        let worker = Worker::Task(handle.spawn(run(state.clone(), wire).boxed()));
        Ok(Client { state, worker: Mutex::new(Some(worker)), runtime: handle, inline: true })
    }

    /// The deadlines of an inline client use the clock of its runtime.
    fn clock(&self) -> Option<EnterGuard<'_>> {
        self.inline.then(|| self.runtime.enter())
    }

    /// As `Node::submit`. Conflicting commands take effect in the order of their submission, each
    /// at most once. Also fails with `Unavailable` before the first connection, and with [`Client::failure`].
    pub fn submit(&self, body: Bytes, timeout: Duration, reply: Reply) -> Result<u64, Failure> {
        let _clock = self.clock();
        let state = self.state.as_ref();
        state.cluster()?;
        let txn = (state.config.machine == MachineKind::KeyValue).then(|| Txn::decode(body.clone())).transpose()?;
        let ticket = state.router.submit(state, (body, txn), timeout, reply)?;
        state.submitted.notify_one();
        Ok(ticket)
    }

    /// As [`Client::submit`], with the outcome as a future.
    pub fn write(&self, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        later(|reply| self.submit(body, timeout, reply))
    }

    /// As `Node::read`. A local read sees the gateway's state, and never goes back in time. For an
    /// application's state machine, `operation` is a query for the gateway's host.
    pub fn read(&self, consistency: Consistency, operation: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        later(|reply| self.query(consistency, false, operation, timeout, reply))
    }

    /// As `Node::barrier`. Its failure says why the client cannot connect.
    pub fn barrier(&self, consistency: Consistency, timeout: Duration) -> BoxFuture<'static, Result<u64, Failure>> {
        let answer = later(|reply| self.query(consistency, true, Bytes::new(), timeout, reply));
        answer.map(|index| Reader::new(index?).u64()).boxed()
    }

    pub(super) fn query(
        &self,
        consistency: Consistency,
        barrier: bool,
        body: Bytes,
        timeout: Duration,
        reply: Reply,
    ) -> Result<u64, Failure> {
        let _clock = self.clock();
        self.state.begin_query(consistency, barrier, body, timeout, reply)
    }

    /// As `Node::watch`, but past changes arrive after this has returned, and revision 0 stands for the
    /// one after the newest that the client has heard of. `sink` must not call the client. Also fails with `Denied`.
    pub fn watch(&self, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<u64, Failure> {
        self.state.add_watch(Watch::new(from, exact, key, sink))
    }

    /// Ends a watch. No event arrives after this has returned.
    pub fn unwatch(&self, id: u64) {
        self.state.unwatch(id);
    }

    /// As `Node::coordinator`.
    pub fn coordinator(&self, notices: Arc<dyn Notices>) -> Coordinator {
        Coordinator::new(self.state.clone(), self.runtime.clone(), notices)
    }

    /// What became of the command with this ticket. A client may never learn that after a timeout.
    pub fn outcome(&self, ticket: u64) -> Fate {
        self.state.router.fate(ticket, |ticket| {
            let (partition, sequence) = parts_of(ticket);
            match self.state.windows().nth(partition.into()).map(|one| one.pending.outcome(sequence, u64::MAX)) {
                None | Some(Fate::Discarded) => Fate::Unknown,
                Some(fate) => fate,
            }
        })
    }

    /// Answers [`Observer::token_wanted`] with a token, or with the reason why there is none. That completes "The token
    /// supplier", and is logged.
    pub fn supply_token(&self, supplied: Result<&str, &str>) {
        self.state.token.supply(supplied.map(str::as_bytes));
    }

    /// The `node` in the ids of its commands.
    pub fn id(&self) -> u64 {
        self.state.id
    }

    /// The status as an EDN map.
    pub fn status(&self) -> String {
        self.report().to_string()
    }

    /// The status, for programs in Rust.
    pub fn report(&self) -> Status {
        status(&self.state)
    }

    /// The name of the server that it is connected to.
    pub fn gateway(&self) -> Option<String> {
        self.state.view.borrow().gateway().map(|welcome| welcome.server.clone())
    }

    /// Why the client has stopped for good, such as a revoked token or a restored cluster.
    pub fn failure(&self) -> Option<Failure> {
        self.state.failure.get().cloned()
    }

    /// How long its session in the root group certainly lasts, and the revision at which that began.
    pub fn session_left(&self) -> (Duration, u64) {
        let _clock = self.clock();
        self.state.check_open().map_or((Duration::ZERO, 0), |()| self.state.session.left())
    }

    /// Ends the client's sessions and registrations, waiting up to two seconds, and answers what is still pending with
    /// `Closed`. May be called again, but not from a callback. An inline client only begins to close.
    pub fn close(&self) {
        self.begin_closing();
        // Held to the end, so that a concurrent call also waits.
        let mut worker = self.worker.lock();
        if let Some(Err(failure)) = worker.take_if(|_| !self.inline).map(Worker::join) {
            tracing::error!("The client did not close cleanly: {failure}");
        }
    }

    /// [`Client::close`] for an inline client.
    pub async fn close_inline(&self) {
        self.begin_closing();
        let worker = self.worker.lock().take_if(|_| self.inline);
        if let Some(Worker::Task(task)) = worker
            && let Err(error) = task.await
        {
            tracing::error!("The client did not close cleanly: {}.", task_failure(error));
        }
    }

    fn begin_closing(&self) {
        self.state.closing.send_modify(|closing| *closing = true);
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.close();
    }
}
