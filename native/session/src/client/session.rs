//! A client as a [`Session`], so that a host drives it as it drives a member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_base::bundle;
use quorate_base::codec::Reader;
use quorate_base::command::CLIENT_INCARNATIONS;
use quorate_base::error::Failure;

use super::handle::Client;
use super::status::metrics;
use crate::config::{ClientConfig, MachineKind};
use crate::coordination::Coordinator;
use crate::events::{Events, HostWatches};
use crate::parameters::parameters;
use crate::pending::{Fate, Needs, Reply};
use crate::session::{Consistency, Kind, Op, Polled, Queue, Session};

struct ClientSession {
    client: Client,
    events: Arc<Events>,
    watches: HostWatches,
    coordinator: Coordinator,
}

/// Starts a client for a host. Fails as [`Client::start`].
pub fn start(config: ClientConfig) -> Result<Arc<dyn Session>, Failure> {
    let events = Arc::new(Events::new(config.name.clone()));
    let client = Client::start(config, events.clone())?;
    let watches = HostWatches::new(events.clone(), client.state.clone());
    let coordinator = client.coordinator(events.clone());
    Ok(Arc::new(ClientSession { client, events, watches, coordinator }))
}

impl Session for ClientSession {
    fn submit(&self, kind: Kind, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        bundle::check_timeout(timeout)?;
        self.events.check_room()?;
        match kind {
            Kind::Command => self.client.submit(body, timeout, Reply::Observer),
            Kind::Read | Kind::Barrier => {
                let consistency = Consistency::try_from(Reader::new(body.clone()).u8()?)?;
                self.client.query(consistency, kind == Kind::Barrier, body.slice(1..), timeout, Reply::Observer)
            }
            _ => Err(members_only()),
        }
    }

    fn poll(&self, queue: Queue, out: &mut [u8], _acknowledged: u64, wait: Duration) -> Polled {
        if queue == Queue::Apply {
            return Polled::Closed;
        }
        self.client.state.session.polls();
        let polled = self.events.poll(out, wait);
        if self.events.take_refused() {
            self.client.state.watches.lock().settle();
        }
        polled
    }

    fn control(&self, op: Op, body: Bytes) -> Result<Vec<u8>, Failure> {
        let client = &self.client;
        let state = &self.client.state;
        match op {
            Op::Status => Ok(client.status().into_bytes()),
            Op::Metrics => Ok(metrics(state).into_bytes()),
            Op::Outcome => self.outcome(body),
            Op::Watch => self.watches.add(body),
            Op::WatchFrom => self.watches.add_resumable(body),
            Op::TakeChanges => self.watches.take(body),
            Op::Unwatch => self.watches.remove(body, &self.coordinator),
            Op::Identity => {
                Ok([&state.id.to_le_bytes(), &CLIENT_INCARNATIONS.to_le_bytes(), state.config.name.as_bytes()].concat())
            }
            // Its local reads of a partitioned store are linearizable, so it has nothing to catch up with.
            Op::TryRead | Op::CatchUp => Ok(Vec::new()),
            Op::SupplyToken => {
                let ok = Reader::new(body.clone()).u8()? == 1;
                let text = String::from_utf8_lossy(&body[1..]);
                client.supply_token(if ok { Ok(&*text) } else { Err(&*text) });
                Ok(Vec::new())
            }
            Op::Gather => self.gather(body),
            Op::SubmitAll => self.submit_all(body),
            Op::Parameters => Ok(parameters(state.partitioned()?.as_deref()).into_bytes()),
            _ => self.coordinator.control(op, body)?.ok_or_else(members_only),
        }
    }

    fn close(&self) {
        self.coordinator.close();
        self.client.close();
        self.events.close();
    }
}

impl ClientSession {
    fn outcome(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let node = reader.u64()?;
        let _incarnation = reader.u64()?;
        let ticket = reader.u64()?;
        Ok(if node == self.client.id() { self.client.outcome(ticket) } else { Fate::Unknown }.encode())
    }

    fn gather(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        match (self.client.state.windows().next(), Reader::new(body).u8()?) {
            (Some(root), 0) => root.pending.end_gathering(),
            (Some(root), _) => root.pending.begin_gathering(),
            (None, _) => {}
        }
        Ok(Vec::new())
    }

    fn submit_all(&self, bundle: Bytes) -> Result<Vec<u8>, Failure> {
        let state = &self.client.state;
        if state.config.machine != MachineKind::Hosted {
            return Err(Failure::invalid("A key-value store accepts no bundles: submit the commands one by one."));
        }
        self.events.check_room()?;
        let pending = state.cluster().map(|_| &state.window(0).pending)?;
        let first = pending.submit_all(bundle::decode(bundle)?, Needs::NOTHING)?;
        state.submitted.notify_one();
        let room = self.events.is_half_free() && pending.is_half_free();
        Ok([&first.to_le_bytes()[..], &[room.into()]].concat())
    }
}

fn members_only() -> Failure {
    Failure::invalid("A client cannot do this. Use a member of the cluster, or the quorate command.")
}
