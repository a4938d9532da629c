//! Runs a client of each queue and log on every node. Clients end with their process, abandoning what they hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::kv::op::{Read, ScanAnswer, Txn, TxnOutcome, Write};
use quorate_engine::machine::Outcome;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use quorate_linear::rng::Rng;

use super::log_client::LogClient;
use super::queue_client::QueueClient;
use super::{LOGS, QUEUES};
use crate::command::hash;
use crate::host::Host;
use crate::invariants::Violation;
use crate::plan::Plan;
use crate::store::operations::text;
use crate::world::{Shared, World};

pub(super) enum Request {
    Write(Txn),
    Scan(Read),
}

enum Client {
    Queue(QueueClient),
    Log(LogClient),
}

/// Empty while its client waits for an answer.
type Slot = Arc<Mutex<Option<Client>>>;

/// All clients of a run; idle unless the plan has a queue workload.
pub struct QueueClients<'a> {
    plan: &'a Plan,
    shared: Shared,
    rng: Rng,
    /// By host, its start, whether the client uses a log, and the name.
    slots: BTreeMap<(usize, u64, bool, &'static [u8]), Slot>,
}

impl<'a> QueueClients<'a> {
    /// The clients of `plan`.
    pub fn new(plan: &'a Plan, shared: Shared) -> QueueClients<'a> {
        QueueClients { plan, shared, rng: Rng::new(plan.seed).split(31), slots: BTreeMap::new() }
    }

    /// May begin an operation on `host`, in a step of `ms` that ends at `now`.
    pub fn act(&mut self, now: u64, ms: u64, host: &Host) {
        let (Some(workload), Some(life)) = (self.plan.queues, &host.life) else { return };
        if host.suspended_until > now || self.rng.below(workload.think_ms) >= ms {
            return;
        }
        let log = self.rng.chance(workload.logs);
        let names = if log { LOGS } else { QUEUES };
        let name = names[self.rng.below(names.len() as u64) as usize];
        let slot = Arc::clone(self.slots.entry((host.index, life.number, log, name)).or_insert_with(|| {
            let client =
                if log { Client::Log(LogClient::new(name, host.index)) } else { Client::Queue(QueueClient::new(name)) };
            Arc::new(Mutex::new(Some(client)))
        }));
        let Some(mut client) = slot.lock().take() else { return };
        let unique = text(format_args!("unique/{}", self.shared.lock().stamp()));
        let mut request = match &mut client {
            Client::Queue(client) => Request::Write(client.request(&mut self.rng, unique.clone(), host.wall_ms(now))),
            Client::Log(client) => client.request(&mut self.rng, unique.clone()),
        };
        if let Request::Write(txn) = &mut request {
            // The invariants tell commands apart by their bytes.
            txn.else_writes.push(Write::Get { key: unique });
        }
        self.send(host, request, client, slot);
    }

    fn send(&self, host: &Host, request: Request, mut client: Client, slot: Slot) {
        let timeout = Duration::from_millis(self.plan.patience_ms);
        let sent = host.with(|life| match &request {
            Request::Write(txn) => txn.encode().map(|body| life.node.write(body.into(), timeout)),
            Request::Scan(scan) => Ok(life.node.read(Consistency::Local, scan.encode().into(), timeout)),
        });
        let Some(sent) = sent else { return };
        let node = host.index;
        let shared = self.shared.clone();
        let power = host.power.clone();
        host.spawn(async move {
            let outcome = async { sent?.await }.await;
            if power.is_on() {
                let mut world = shared.lock();
                let said = outcome.as_ref().map(|answer| hash(answer)).map_err(|failure| failure.code);
                world.note(format_args!("n{node}"), format_args!("answers a queue client: {said:x?}"));
                let handled = client.handle(&request, outcome, &mut world);
                world.judge.note(handled.map_err(|failure| Violation::new("queues", failure.message)));
                *slot.lock() = Some(client);
            }
        });
    }
}

impl Client {
    /// Fails if the request or its answer is malformed.
    fn handle(&mut self, request: &Request, outcome: Outcome, world: &mut World) -> Result<(), Failure> {
        let Request::Write(txn) = request else {
            if let (Client::Log(client), Ok(page)) = (self, outcome) {
                client.read(ScanAnswer::decode(page)?);
            }
            return Ok(());
        };
        let body = hash(&txn.encode()?);
        let answer = match outcome {
            Err(failure) if failure.code == Code::Invalid => return Err(failure),
            Err(failure) if matches!(failure.code, Code::Unavailable | Code::Membership) => {
                world.judge.acknowledged.failed(body);
                None
            }
            outcome => outcome.ok(),
        };
        let outcome = answer.map(TxnOutcome::decode).transpose()?;
        if let Some(outcome) = &outcome {
            world.judge.acknowledged(outcome.revision, body);
        }
        match (self, outcome) {
            (Client::Queue(client), outcome) => client.learn(txn, outcome),
            (Client::Log(client), Some(outcome)) => client.learn(txn, outcome),
            (Client::Log(_), None) => {}
        }
        Ok(())
    }
}
