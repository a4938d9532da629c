//! A node as a [`Session`]: its events and committed commands as records for a host to poll.

use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use quorate_base::bundle;
use quorate_base::codec::Reader;
use quorate_base::command::CommandId;
use quorate_base::error::{Code, Failure};
use quorate_base::meter::Phase;
use quorate_session::config::NodeConfig;
use quorate_session::coordination::Coordinator;
use quorate_session::events::{Events, HostWatches};
use quorate_session::observer::Observer;
use quorate_session::parameters::parameters;
use quorate_session::partitions::recovery::Order;
use quorate_session::pending::{Fate, Reply};
use quorate_session::requests::{APPLICATION, Effect};
use quorate_session::session::{Consistency, Kind, Op, Polled, Queue, Session};

use crate::hosted::host_failure;
use crate::node::api::Node;
use crate::node::apply::history;
use crate::node::closing;
use crate::node::history::exports::PastExports;
use crate::node::history::log::RetainedLog;
use crate::node::partitions::reading::{self, Question};
use crate::node::partitions::split::requests::SplitRequest;
use crate::node::peers::messages::Change;
use crate::node::reads::state::unread::Consumer;
use crate::node::reads::tokens;
use crate::node::report::members;

/// A node and its two queues.
struct NodeSession {
    node: Node,
    events: Arc<Events>,
    consumer: Arc<Consumer>,
    watches: HostWatches,
    coordinator: Coordinator,
    past: PastExports,
    /// Groups that were started, some of which may have ended.
    groups: Mutex<Vec<Weak<NodeSession>>>,
}

/// Starts a node for a host. Fails as [`Node::start`].
pub fn start(config: NodeConfig) -> Result<Arc<dyn Session>, Failure> {
    Ok(open(config.name.clone(), |events| Node::start(config, events))?)
}

fn open(
    name: String,
    start: impl FnOnce(Arc<dyn Observer>) -> Result<Node, Failure>,
) -> Result<Arc<NodeSession>, Failure> {
    let events = Arc::new(Events::new(name));
    let node = start(events.clone())?;
    let watches = HostWatches::new(events.clone(), node.core().clone());
    let coordinator = node.coordinator(events.clone());
    Ok(Arc::new(NodeSession {
        consumer: node.core().reads.consumers.register(APPLICATION),
        node,
        watches,
        coordinator,
        past: PastExports::default(),
        events,
        groups: Mutex::default(),
    }))
}

impl Session for NodeSession {
    fn submit(&self, kind: Kind, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        bundle::check_timeout(timeout)?;
        self.events.check_room()?;
        match kind {
            Kind::Command => self.node.submit(body, timeout, Reply::Observer),
            Kind::Read => self.read(body, timeout),
            Kind::Barrier => self.barrier(body, timeout),
            Kind::Membership => self.membership(body, timeout),
            Kind::Ask => self.ask(body, timeout),
            Kind::Move => self.move_partition(body, timeout),
            Kind::RecoverPartition => self.recover_partition(body, timeout),
            Kind::Backup => {
                let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Report)?;
                self.node.begin_backup(ticket, body.first() == Some(&1));
                Ok(ticket)
            }
            Kind::MemberReports => {
                let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Report)?;
                self.node.begin_member_reports(ticket);
                Ok(ticket)
            }
            Kind::Split => self.split(body, timeout),
            Kind::ConfirmTokens => {
                let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Report)?;
                tokens::confirm(self.node.core(), ticket);
                Ok(ticket)
            }
            Kind::Compact => {
                let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Possible)?;
                self.node.begin_compaction(ticket);
                Ok(ticket)
            }
            Kind::Rebuild => {
                let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Possible)?;
                let from = (!body.is_empty()).then(|| String::from_utf8_lossy(&body).into_owned());
                self.node.begin_rebuild(self.node.core(), from, ticket);
                Ok(ticket)
            }
            Kind::Snapshot => {
                let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Possible)?;
                self.node.begin_snapshot(self.node.core(), ticket);
                Ok(ticket)
            }
        }
    }

    fn poll(&self, queue: Queue, out: &mut [u8], acknowledged: u64, wait: Duration) -> Polled {
        match queue {
            Queue::Events => {
                self.node.core().own_session.polls();
                if acknowledged > 0 {
                    self.node.host_reached(acknowledged);
                }
                self.poll_events(out, wait)
            }
            Queue::Apply => self.node.poll_host(out, acknowledged, wait),
        }
    }

    fn control(&self, op: Op, body: Bytes) -> Result<Vec<u8>, Failure> {
        match op {
            Op::Status => Ok(self.node.status().into_bytes()),
            Op::Metrics => Ok(self.node.metrics().into_bytes()),
            Op::Outcome => self.outcome(body),
            Op::SnapshotDone | Op::InstallDone | Op::MigrationDone => self.host_finished(body),
            Op::StopApplying => {
                self.node.stop_applying(&String::from_utf8_lossy(&body));
                Ok(Vec::new())
            }
            Op::SetFailing => {
                self.node.set_failing(Some(&*String::from_utf8_lossy(&body)).filter(|cause| !cause.is_empty()));
                Ok(Vec::new())
            }
            Op::Visibility => Ok(self.node.visibility(Reader::new(body).u64()?).edn().into_bytes()),
            Op::MajorityReads => self.majority_reads(&body),
            Op::Watch => self.watches.add(body),
            Op::WatchFrom => self.watches.add_resumable(body),
            Op::TakeChanges => self.watches.take(body),
            Op::Unwatch => self.watches.remove(body, &self.coordinator),
            Op::Results => self.results(body),
            Op::QueryResults => self.query_results(body),
            Op::TryRead => Ok(self.try_read(&body).unwrap_or_default()),
            Op::CatchUp => {
                self.node.catch_up();
                Ok(Vec::new())
            }
            Op::Tokens => tokens::list(self.node.core(), body),
            Op::Authorize => tokens::authorize(self.node.core(), body),
            Op::Identity => self.identity(),
            Op::Answered => self.answered(body),
            Op::Deliver => self.node.deliver(body).map(|()| Vec::new()),
            Op::Gather => self.gather(body),
            Op::SubmitAll => self.submit_all(body),
            Op::HandOver => {
                match Reader::new(body).u8()? {
                    0 => self.node.skip_handover(),
                    _ => closing::hand_over(self.node.core()),
                }
                Ok(Vec::new())
            }
            Op::Advertise => {
                *self.node.core().diagnostics.url.lock() = members::parse_url(&body)?;
                Ok(Vec::new())
            }
            Op::Digested => self.digested(body),
            Op::SnapshotPath if self.node.core().links().is_some() && !self.node.core().is_partitioned() => {
                Err(Failure::invalid("Once a split has begun, a snapshot is not the whole store: take a backup."))
            }
            Op::History | Op::StateBefore | Op::SnapshotPath if self.node.core().is_partitioned() => {
                Err(Failure::invalid(
                    "A store with partitions has no single log, and so no history: watch its keys instead.",
                ))
            }
            Op::History => history::page(&RetainedLog::of(self.node.core())?, body),
            Op::StateBefore => history::state_before(&RetainedLog::of(self.node.core())?, body),
            Op::ExportAt => self.past.page(self.node.core(), body),
            Op::SnapshotPath => {
                let newest = self.node.core().snapshots.directory().latest()?;
                Ok(newest.map(|open| open.file.path.to_string_lossy().into_owned().into_bytes()).unwrap_or_default())
            }
            Op::Explain => Ok(self.node.explain().into_bytes()),
            Op::Progress => Ok(Phase::edn(self.node.progress())),
            Op::ReadBackup => crate::node::partitions::backups::read(self.node.core(), body),
            Op::RecordBackup => self.node.record_backup(Reader::new(body).u64()?).map(|()| Vec::new()),
            Op::Parameters => {
                Ok(parameters(self.node.core().links().map(|links| links.routes()).as_deref()).into_bytes())
            }
            Op::Verify | Op::Describe | Op::Recover | Op::Restore | Op::ConfirmCopy | Op::Export => {
                Err(Failure::invalid("This is only possible for the data directory of a stopped node."))
            }
            _ => self.coordinator.control(op, body)?.ok_or_else(|| Failure::invalid(format!("A node has no {op:?}."))),
        }
    }

    fn start_group(&self, config: NodeConfig) -> Result<Arc<dyn Session>, Failure> {
        let group = open(self.node.core().config.name.clone(), |events| self.node.start_group(config, events))?;
        let mut groups = self.groups.lock();
        groups.retain(|group| group.strong_count() > 0);
        groups.push(Arc::downgrade(&group));
        Ok(group)
    }

    fn close(&self) {
        self.coordinator.close();
        self.node.close();
        self.past.close();
        // Their nodes have ended with this one; their queues have not.
        let groups = std::mem::take(&mut *self.groups.lock());
        groups.iter().filter_map(Weak::upgrade).for_each(|group| group.close());
        self.events.close();
    }
}

impl NodeSession {
    fn poll_events(&self, out: &mut [u8], wait: Duration) -> Polled {
        let polled = self.events.poll(out, wait);
        if let Polled::Bytes(bytes) = polled {
            self.consumer.consumed(bytes, || self.events.is_empty());
        }
        if self.events.take_refused()
            && let Some(kv) = &self.node.core().reader
        {
            kv.settle_watches();
        }
        polled
    }

    fn read(&self, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        if !self.node.core().is_store() {
            return Err(Failure::invalid("This node has no key-value store to read from."));
        }
        let mut reader = Reader::new(body);
        let consistency = Consistency::try_from(reader.u8()?)?;
        let operation = reader.take(reader.remaining())?;
        let ticket = self.node.open_request(timeout, Reply::Observer, Effect::None)?;
        self.node.begin_read(ticket, consistency, Question::Read(operation));
        Ok(ticket)
    }

    fn try_read(&self, body: &[u8]) -> Option<Vec<u8>> {
        reading::try_local(self.node.core(), body.strip_prefix(&[Consistency::Local as u8])?)
    }

    fn barrier(&self, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        let consistency = Consistency::try_from(Reader::new(body.clone()).u8()?)?;
        let ticket = self.node.open_request(timeout, Reply::Observer, Effect::None)?;
        self.node.begin_read(ticket, consistency, Question::Revision(body.slice(1..)));
        Ok(ticket)
    }

    fn membership(&self, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        let mut reader = Reader::new(body);
        let (operation, name, address) = (reader.u8()?, reader.text()?, reader.text()?);
        reader.end()?;
        let change = match operation {
            1 | 4 => Change::Add { name, address, voter: operation == 1 },
            2 => Change::Remove { name },
            3 => Change::Transfer { name },
            other => return Err(Failure::invalid(format!("There is no membership operation {other}."))),
        };
        let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Possible)?;
        self.node.begin_change(self.node.core(), ticket, change);
        Ok(ticket)
    }

    fn move_partition(&self, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        let mut reader = Reader::new(body);
        let (number, mut servers) = (reader.u16()?, Vec::new());
        while reader.remaining() > 0 {
            servers.push(reader.text()?);
        }
        let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Possible)?;
        self.node.begin_move(ticket, number, servers);
        Ok(ticket)
    }

    fn recover_partition(&self, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        let order = Order::decode(body)?;
        let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Possible)?;
        self.node.begin_recovery(ticket, order, |found| Ok(found.encode()));
        Ok(ticket)
    }

    fn split(&self, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        let request = SplitRequest::decode(body)?;
        let ticket = self.node.open_request(timeout, Reply::Observer, Effect::Possible)?;
        self.node.begin_split(ticket, request);
        Ok(ticket)
    }

    fn ask(&self, body: Bytes, timeout: Duration) -> Result<u64, Failure> {
        let mut reader = Reader::new(body);
        let server = reader.text()?;
        let question = reader.take(reader.remaining())?;
        self.node.begin_ask(server, question, timeout, Reply::Observer)
    }

    fn answered(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let (ticket, ok) = (reader.u64()?, reader.u8()? == 1);
        let payload = reader.take(reader.remaining())?;
        let outcome = if ok { Ok(payload) } else { Err(host_failure(&String::from_utf8_lossy(&payload))) };
        self.node.answer(ticket, outcome)?;
        Ok(Vec::new())
    }

    fn query_results(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let mut results = Vec::new();
        while reader.remaining() > 0 {
            results.push((reader.u64()?, reader.bytes()?));
        }
        self.node.core().asks.answered_all(results);
        Ok(Vec::new())
    }

    fn submit_all(&self, bundle: Bytes) -> Result<Vec<u8>, Failure> {
        self.events.check_room()?;
        let first = self.node.submit_all(bundle::decode(bundle)?)?;
        let room = self.events.is_half_free() && self.node.core().pending.is_half_free();
        let mut out = Vec::new();
        out.put_u64_le(first);
        out.put_u8(room.into());
        Ok(out)
    }

    fn gather(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let pending = &self.node.core().pending;
        match Reader::new(body).u8()? {
            0 => pending.end_gathering(),
            _ => pending.begin_gathering(),
        }
        Ok(Vec::new())
    }

    fn outcome(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let (node, incarnation, sequence) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let mine = self.node.core().pending.identity().is_some_and(|(me, _)| me == node);
        let fate = if mine { self.node.outcome(incarnation, sequence) } else { Fate::Unknown };
        Ok(fate.encode())
    }

    fn host_finished(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let (ticket, ok) = (reader.u64()?, reader.u8()? == 1);
        let message = String::from_utf8_lossy(&reader.take(reader.remaining())?).into_owned();
        self.node.host_finished(ticket, if ok { Ok(()) } else { Err(host_failure(&message)) })?;
        Ok(Vec::new())
    }

    fn digested(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let (index, digest, took) = (reader.u64()?, reader.u64()?, Duration::from_micros(reader.u64()?));
        match reader.remaining() > 0 && reader.u8()? == 1 {
            true => self.node.host_digested_with_code(index, digest, took)?,
            false => self.node.host_digested(index, digest, took)?,
        }
        Ok(Vec::new())
    }

    fn majority_reads(&self, tag: &[u8]) -> Result<Vec<u8>, Failure> {
        let (reply, answer) = mpsc::channel();
        let reply = Reply::Call(Box::new(move |outcome| drop(reply.send(outcome))));
        self.node.begin_majority_reads(String::from_utf8_lossy(tag).into_owned(), reply)?;
        Ok(answer.recv().map_err(|_| Failure::closed())??.to_vec())
    }

    fn results(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let (mut reader, mut results) = (Reader::new(body), Vec::new());
        while reader.remaining() > 0 {
            let id = CommandId { node: reader.u64()?, incarnation: reader.u64()?, sequence: reader.u64()? };
            let outcome = match (reader.u8()?, reader.bytes()?) {
                // Copied, so that one cached result does not keep the whole call in memory.
                (0, result) => Ok(Bytes::copy_from_slice(&result)),
                (code, text) => {
                    Err(Failure::new(Code::of(code).unwrap_or(Code::Internal), String::from_utf8_lossy(&text)))
                }
            };
            results.push((id, outcome));
        }
        self.node.core().applier.clients.fill(results);
        Ok(Vec::new())
    }

    fn identity(&self) -> Result<Vec<u8>, Failure> {
        let core = self.node.core();
        let (node, incarnation) = core.pending.identity().ok_or_else(|| core.not_ready())?;
        let mut out = Vec::new();
        out.put_u64_le(node);
        out.put_u64_le(incarnation);
        out.put_slice(core.config.name.as_bytes());
        Ok(out)
    }
}
