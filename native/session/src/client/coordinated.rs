//! A client's reads and watches, for its callers and its coordinator.

use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_store::kv::op::{Read, check_prefix};
use quorate_store::kv::{Watch, WatchSink};

use super::state::State;
use crate::config::MachineKind;
use crate::coordination::{Leader, Leaderless, OwnSession, Store};
use crate::partitions::Routes;
use crate::pending::Reply;
use crate::pending::{check_size, later};
use crate::protocol::{Query, too_many_watches};
use crate::requests::Effect;
use crate::routed_watches::{Standing, WatchSource};
use crate::session::Consistency;

impl State {
    /// Accepts a read or a barrier, and returns its ticket.
    pub fn begin_query(
        &self,
        consistency: Consistency,
        barrier: bool,
        body: Bytes,
        timeout: Duration,
        reply: Reply,
    ) -> Result<u64, Failure> {
        self.check_open()?;
        let body = match self.config.machine {
            _ if barrier => check_prefix(&body).map(|()| body)?,
            MachineKind::Hosted => check_size(&body).map(|()| body)?,
            MachineKind::KeyValue => self.with_incarnation(body)?,
        };
        let id =
            self.requests.open(timeout, reply, Effect::None).or_else(|refusal| self.check_open().and(Err(refusal)))?;
        let routes = self.routes();
        let query = Query { id, consistency: consistency as u8, timeout_ms: 0, barrier, body };
        let lingers = !barrier && self.config.machine == MachineKind::Hosted;
        let is_due = self.reads.lock().push(&routes, query, lingers);
        self.submitted.notify_one();
        if is_due {
            self.outgoing.notify_one();
        }
        Ok(id)
    }

    /// Callers know one constant identity, but a session belongs to a registration in one partition.
    fn with_incarnation(&self, operation: Bytes) -> Result<Bytes, Failure> {
        let Read::Session { key, node, incarnation } = Read::decode(&operation)? else { return Ok(operation) };
        let routes = self.cluster().map(|_| self.routes())?;
        // A new partition has adopted the registration before the client first writes there.
        let mut lineage = successors(Some(routes.owner(&key)), |child| Some(routes.origin(*child)?.parent));
        let registration = lineage.find_map(|partition| *self.window(partition).registration.lock());
        let incarnation = registration.map_or(incarnation, |(registered, _)| registered);
        Ok(Read::Session { key, node, incarnation }.encode().into())
    }

    /// See [`super::Client::watch`].
    pub fn add_watch(&self, watch: Watch) -> Result<u64, Failure> {
        if self.config.machine != MachineKind::KeyValue {
            return Err(Failure::invalid("This client has no key-value store to watch."));
        }
        self.cluster()?;
        if let Some(welcome) = &self.view.borrow().welcome {
            welcome.rights.check_watch(watch.exact, &watch.key).inspect_err(|_| self.token.lacks_right())?;
            if welcome.description.watches_full {
                return Err(too_many_watches());
            }
        }
        let id = self.watches.lock().add(watch)?;
        self.outgoing.notify_one();
        Ok(id)
    }
}

impl WatchSource for State {
    fn add(&self, watch: Watch) -> Result<u64, Failure> {
        self.add_watch(watch)
    }

    fn remove(&self, id: u64) {
        self.unwatch(id);
    }

    fn standing(&self, watch: Option<u64>) -> Result<Standing, Failure> {
        let cluster = self.cluster()?.id();
        Ok(self.watches.lock().standing(cluster, watch))
    }
}

impl Store for State {
    fn is_client(&self) -> bool {
        true
    }

    fn is_open(&self) -> bool {
        self.check_open().is_ok()
    }

    fn session(&self) -> &OwnSession {
        &self.session
    }

    fn identity(&self) -> Option<(u64, u64)> {
        Some((self.id, CLIENT_INCARNATIONS))
    }

    fn routes(&self) -> Arc<Routes> {
        State::routes(self)
    }

    fn leaderless(&self) -> &Leaderless {
        &self.leaderless
    }

    fn leader(&self, _partition: u16) -> Option<Leader> {
        let view = self.view.borrow();
        Some(Leader { name: view.leader()?, term: view.term(), connection: view.connections })
    }

    fn query(
        &self,
        consistency: Consistency,
        barrier: bool,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Outcome> {
        later(|reply| self.begin_query(consistency, barrier, body, timeout, reply))
    }

    fn watch(&self, prefix: &[u8], sink: Arc<dyn WatchSink>) -> Result<u64, Failure> {
        self.add_watch(Watch::new(0, false, prefix, sink))
    }

    fn unwatch(&self, id: u64) {
        self.watches.lock().remove(id);
        self.outgoing.notify_one();
    }
}
