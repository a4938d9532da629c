//! Starting, using and closing a node from Rust.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_base::runtime::chance::is_inline;
use quorate_session::config::{MachineKind, NodeConfig};
use quorate_session::coordination::{Coordinator, Notices};
use quorate_session::observer::Observer;
use quorate_session::partitions::group_name;
use quorate_session::pending::{Fate, Reply, later};
use quorate_session::requests::Effect;
use quorate_session::session::Consistency;
use quorate_session::tickets;
use quorate_store::kv::WatchSink;
use tokio::runtime::EnterGuard;

use crate::node::backup::last_backup;
use crate::node::bootstrap::founders;
use crate::node::closing;
use crate::node::coordinated::Member;
use crate::node::core::Core;
use crate::node::gateway;
use crate::node::launch::{self, Within};
use crate::node::leadership::graceful_shutdown;
use crate::node::machine::asking;
use crate::node::machine::state::asks;
use crate::node::machine_kind::Machine;
use crate::node::partitions::reading::{self, Question};
use crate::node::partitions::watching::{self, Watching};
use crate::node::partitions::{self, writing};
use crate::node::repair::state::divergence::Diverged;
use crate::node::report::inspect::{self, Inspection, LogEntry};
use crate::node::report::metrics;
use crate::node::report::status::{self, types::Status};
use crate::node::writes::keepalive;
use crate::surroundings::Surroundings;

mod administration;
mod hosting;

/// One running member of a cluster. Dropping it closes it.
pub struct Node {
    core: Arc<Core>,
    handle: tokio::runtime::Handle,
}

impl Node {
    /// Starts a node with the machine that `config` names. Returns when its directory is locked and its port bound; it finds
    /// its cluster in the background. Fails with `Invalid`, `Locked`, `AddressInUse`, `Corrupt`, `Io`.
    pub fn start(config: NodeConfig, observer: Arc<dyn Observer>) -> Result<Node, Failure> {
        let machine = machine(&config);
        Node::start_with(config, machine, observer)
    }

    /// As [`Node::start`], with `machine` as the state machine.
    pub fn start_with(config: NodeConfig, machine: Machine, observer: Arc<dyn Observer>) -> Result<Node, Failure> {
        if is_inline() {
            return Err(Failure::invalid(
                "This thread is in simulation mode (surroundings::enter); use Node::start_inline.",
            ));
        }
        let (core, applier, snapshots) = launch::open(config, machine, observer, Within::Process)?;
        let handle = launch::launch(&core, applier, snapshots)?;
        partitions::start(&core, &handle);
        let node = Node { core, handle };
        gateway::start(&node.core, &node.handle)?;
        Ok(node)
    }

    /// Starts a node without threads, for simulations: all its work is done by tasks of the current runtime, which must run on
    /// one thread, in `surroundings`. With paused time and seeded random numbers, each run is the same. For that, this thread
    /// must have called [`crate::surroundings::enter`], which must stay in effect whenever the runtime runs. Dropping the
    /// runtime without [`Node::close_inline`] simulates a crash. Otherwise as [`Node::start_with`].
    pub async fn start_inline(
        config: NodeConfig,
        machine: Machine,
        observer: Arc<dyn Observer>,
        surroundings: Surroundings,
    ) -> Result<Node, Failure> {
        if !is_inline() {
            return Err(Failure::invalid(
                "An inline node needs a thread in simulation mode; call surroundings::enter first.",
            ));
        }
        let (core, applier, snapshots) = launch::open(config, machine, observer, Within::Runtime(surroundings))?;
        let handle = launch::launch_inline(&core, applier, snapshots).await?;
        partitions::start(&core, &handle);
        let node = Node { core, handle };
        gateway::start_inline(&node.core, &node.handle).await?;
        Ok(node)
    }

    /// Starts the named group `config.group` beside this node: a state machine with a log, a leader and members of its own, on the
    /// same servers, through the same port, and in a directory below the node's. It runs until it or this node is closed. Other
    /// servers take part once they start the group, too. Of `config`, only what concerns the group is used, see
    /// [`NodeConfig::within`]. Fails with `Invalid`, `Locked`, `Overloaded`, `Closed`, `Corrupt`, `Io`.
    pub fn start_group(&self, config: NodeConfig, observer: Arc<dyn Observer>) -> Result<Node, Failure> {
        let machine = machine(&config);
        self.start_group_with(config, machine, observer)
    }

    /// As [`Node::start_group`], with `machine` as the state machine.
    pub fn start_group_with(
        &self,
        config: NodeConfig,
        machine: Machine,
        observer: Arc<dyn Observer>,
    ) -> Result<Node, Failure> {
        let _clock = self.clock();
        let config = config.within(&founders::with_voters(&self.core))?;
        let name = config.group.clone().unwrap_or_default();
        self.core.groups.check(&name)?;
        let (core, applier, snapshots) = launch::open(config, machine, observer, Within::Node(self.core.clone()))?;
        self.core.groups.add(&name, &core)?;
        launch::launch_group(&core, applier, snapshots, &self.handle)?;
        Ok(Node { core, handle: self.handle.clone() })
    }

    /// Accepts a command; `reply` gets its outcome, exactly once, at the latest after `timeout`. Returns its sequence
    /// number. Fails with `Closed`, `TooLarge`, `Overloaded`, `Invalid`, `CrossPartition`; then nothing was
    /// registered.
    pub fn submit(&self, body: Bytes, timeout: Duration, reply: Reply) -> Result<u64, Failure> {
        let _clock = self.clock();
        keepalive::check_session(&self.core, &body)?;
        if self.core.is_store() {
            return writing::submit(&self.core, body, timeout, reply);
        }
        self.core.pending.submit(body, self.core.submission_needs(), timeout, reply)
    }

    /// As [`Node::submit`] with [`Reply::Observer`], for all of `commands` or none; returns the sequence number of the first. Fails with
    /// `Invalid` unless the machine is in the host: the store's commands are checked and routed one by one.
    pub fn submit_all(&self, commands: Vec<(Bytes, Duration)>) -> Result<u64, Failure> {
        if self.core.host.is_none() {
            return Err(Failure::invalid(
                "Only a hosted state machine accepts bundles: submit the commands one by \
             one.",
            ));
        }
        let _clock = self.clock();
        self.core.pending.submit_all(commands, self.core.submission_needs())
    }

    /// Deadlines of an inline node use the clock of its runtime, on whatever thread it is called.
    fn clock(&self) -> Option<EnterGuard<'_>> {
        self.core.surroundings.is_some().then(|| self.handle.enter())
    }

    /// As [`Node::submit`], with the outcome as a future.
    pub fn write(&self, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        later(|reply| self.submit(body, timeout, reply))
    }

    /// Waits until this node has applied everything committed before the call, and returns the applied index. Fails with
    /// `Unavailable` when no quorum confirms it within `timeout`.
    pub fn barrier(&self, consistency: Consistency, timeout: Duration) -> BoxFuture<'static, Result<u64, Failure>> {
        let answer = self.request(timeout, Effect::None, |_, ticket| {
            self.begin_read(ticket, consistency, Question::Revision(Bytes::new()))
        });
        Box::pin(async move {
            let index = answer.await?;
            let index: [u8; 8] =
                index[..].try_into().map_err(|_| Failure::internal("An index must have eight bytes."))?;
            Ok(u64::from_le_bytes(index))
        })
    }

    /// Reads `operation` (see [`quorate_store::kv::op`]) from the key-value store.
    pub fn read(&self, consistency: Consistency, operation: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::None, |_, ticket| self.begin_read(ticket, consistency, Question::Read(operation)))
    }

    /// Answers `ticket` from this node's state, or from the partitions.
    pub(crate) fn begin_read(&self, ticket: u64, consistency: Consistency, question: Question) {
        reading::begin(&self.core, &self.handle, ticket, consistency, question);
    }

    /// Makes later local reads of every partition see all writes that were acknowledged before this call. Does not
    /// wait: the next such read of each partition does. Call it after learning from the root group that it is this
    /// node's turn, as with a lock.
    pub fn catch_up(&self) {
        reading::catch_up(&self.core);
    }

    /// Starts a watch, see [`quorate_store::kv::KvReader::watch`]. In a partition, past changes come after this has returned, and a watch from
    /// revision 0 begins where this node last heard of it. Also fails with `CrossPartition`: a prefix over several partitions has
    /// neither a revision to begin at nor progress.
    pub fn watch(&self, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<Watching, Failure> {
        watching::watch(&self.core, from, exact, key, sink)
    }

    /// Ends a watch. No event arrives after this has returned.
    pub fn unwatch(&self, watch: Watching) {
        watching::unwatch(&self.core, watch);
    }

    /// Coordinates locks, ephemeral keys and watches for a host, which receives the `notices`.
    pub fn coordinator(&self, notices: Arc<dyn Notices>) -> Coordinator {
        let member = Member { core: self.core.clone(), runtime: self.handle.clone() };
        Coordinator::new(Arc::new(member), self.handle.clone(), notices)
    }

    /// Runs `work` on the core thread. Boxed, so that tokio's code for a task is compiled once.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn(Box::pin(work) as BoxFuture<'static, ()>);
    }

    fn request(
        &self,
        timeout: Duration,
        effect: Effect,
        begin: impl FnOnce(&Arc<Core>, u64),
    ) -> BoxFuture<'static, Outcome> {
        later(|reply| self.open_request(timeout, reply, effect).inspect(|ticket| begin(&self.core, *ticket)))
    }

    /// Registers a request that is not a command; a task answers it by its ticket.
    pub(crate) fn open_request(&self, timeout: Duration, reply: Reply, effect: Effect) -> Result<u64, Failure> {
        let _clock = self.clock();
        self.core.requests.open(timeout, reply, effect)
    }

    /// Asks the host of the member `server` and returns its answer. Fails with `Unavailable`, `Timeout`, `StateMachine` (that
    /// host refused), `TooLarge`, `Overloaded`.
    pub fn ask(&self, server: &str, question: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        later(|reply| self.begin_ask(server.to_string(), question, timeout, reply))
    }

    /// Asks the host of `server`; `reply` gets the answer. Returns the ticket. Fails with `TooLarge`, `Overloaded`, `Closed`.
    pub(crate) fn begin_ask(
        &self,
        server: String,
        question: Bytes,
        timeout: Duration,
        reply: Reply,
    ) -> Result<u64, Failure> {
        asks::check(&question)?;
        let place = self.core.asks.begin()?;
        let ticket = self.open_request(timeout, reply, Effect::Possible)?;
        let core = self.core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            let outcome = asking::ask(&core, &server, question, deadline).await;
            drop(place);
            core.answer(ticket, outcome);
        });
        Ok(ticket)
    }

    /// Answers the question `ticket` of [`Observer::asked`]; an error rejects it. Fails with `Invalid` when nobody waits for
    /// the answer, with `TooLarge` beyond [`quorate_base::limits::ASK_ANSWER_BYTES_MAX`].
    pub fn answer(&self, ticket: u64, outcome: Outcome) -> Result<(), Failure> {
        self.core.asks.answered(ticket, outcome)
    }

    /// Accepts a datagram that another node passed to its [`Observer::datagram`]. Can be called on any thread and never blocks.
    /// Fails with `Invalid` when the datagram is not for this node (it is dropped and counted), or when this node does not use
    /// the host's transport.
    pub fn deliver(&self, datagram: Bytes) -> Result<(), Failure> {
        let _clock = self.clock();
        match &self.core.network.carried {
            Some(carried) => carried.deliver(datagram),
            None => Err(Failure::invalid("This node does not use the host's transport, so it accepts no datagrams.")),
        }
    }

    /// The address of the client port, if the node has one.
    pub fn client_address(&self) -> Option<String> {
        self.core.clients.address.get().cloned()
    }

    /// The members whose state differs from the majority's, as far as this node knows.
    pub fn diverged(&self) -> Vec<Diverged> {
        self.core.applier.divergence.diverged()
    }

    /// What became of the command with this sequence number of `incarnation`.
    pub fn outcome(&self, incarnation: u64, sequence: u64) -> Fate {
        match self.core.pending.identity() {
            Some((_, mine)) if mine == incarnation => self.core.router.fate(sequence, |sequence| {
                let (partition, within) = tickets::parts_of(sequence);
                if let Some(link) = self.core.link(partition) {
                    return link.fate(within);
                }
                let low = self.core.applier.progress.borrow().own_low;
                self.core.pending.outcome(sequence, low)
            }),
            _ => Fate::Unknown,
        }
    }

    /// Notes that a backup of this cluster, taken at `time_ms` since 1970, has been stored. All members then report the
    /// latest such time. Waits for the disk, but needs no quorum. Fails with `Invalid` for a time in the future,
    /// `Unavailable` before the node has a cluster, and `Closed`.
    pub fn record_backup(&self, time_ms: u64) -> Result<(), Failure> {
        let _clock = self.clock();
        last_backup::record(&self.core, time_ms)
    }

    /// The status as an EDN map.
    pub fn status(&self) -> String {
        self.report().to_string()
    }

    /// The status, for programs in Rust.
    pub fn report(&self) -> Status {
        let _clock = self.clock();
        status::status(&self.core)
    }

    /// The node's metrics in Prometheus' text format.
    pub fn metrics(&self) -> String {
        let _clock = self.clock();
        metrics::text(&self.core)
    }

    /// Name of the current leader, as far as this node knows.
    pub fn leader(&self) -> Option<String> {
        self.core.leadership.borrow().leader_name().map(str::to_string)
    }

    /// The user-visible index that this node has applied.
    pub fn index(&self) -> u64 {
        self.core.applier.progress.borrow().index
    }

    /// The consensus state: term, vote, positions, members.
    pub fn inspect(&self) -> Inspection {
        inspect::inspect(&self.core)
    }

    /// [`Node::inspect`] for this node's replica of partition `number`, if one runs.
    pub fn inspect_partition(&self, number: u16) -> Option<Inspection> {
        self.core.groups.get(&group_name(number)).map(|replica| inspect::inspect(&replica))
    }

    /// The store of this node's replica of partition `number`, if one runs; 0 is the root group. Only for tests: its
    /// reads bypass routing and barriers.
    pub fn inspect_store(&self, number: u16) -> Option<quorate_store::kv::KvReader> {
        match number {
            0 => self.core.reader.clone(),
            _ => self.core.groups.get(&group_name(number))?.reader.clone(),
        }
    }

    /// The entries of the log from index `first` to `last`, as far as it holds them, whether committed or not. Blocks for as
    /// long as reading the disk takes. Fails with `Unavailable` while the log is not open, `Corrupt`, `Io`.
    pub fn log_entries(&self, first: u64, last: u64) -> Result<Vec<LogEntry>, Failure> {
        inspect::log_entries(&self.core, first, last)
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// Closes the node, and its groups before it: everything pending is answered with `Closed`, the threads end, the directory is
    /// unlocked. Returns when that is done, or after about five seconds when a disk or a state machine hangs. May be called again. Must not be called
    /// from a callback, because it waits for the thread that runs callbacks. For an inline node it only starts the shutdown;
    /// [`Node::close_inline`] waits for its end. Any other node does [`Node::hand_over`] first.
    pub fn close(&self) {
        let _clock = self.clock();
        closing::close(&self.core);
    }

    /// Ends this node's session in the key-value store, if it has one. [`Node::close`] does this first; with an inline node it is the
    /// caller's part, since the other nodes must run meanwhile. Fails with `Unavailable` or `Timeout` after a second.
    pub fn end_session(&self) -> BoxFuture<'static, Outcome> {
        let core = self.core.clone();
        Box::pin(async move { keepalive::end_session_inline(&core).await })
    }

    /// Transfers the leadership of this node and its groups within four election timeouts (2 to 6 s), then waits up
    /// to a second for the requests in flight. [`Node::close`] does this itself, except for an inline node.
    pub fn hand_over(&self) -> BoxFuture<'static, Outcome> {
        let task = self.handle.spawn(Box::pin(graceful_shutdown::run(self.core.clone())) as BoxFuture<'static, ()>);
        Box::pin(async move { task.await.map(|()| Bytes::new()).map_err(|_| Failure::closed()) })
    }

    /// The recent events as an EDN vector, oldest first.
    pub fn explain(&self) -> String {
        status::events(&self.core)
    }

    /// Makes [`Node::close`] skip [`Node::hand_over`], so that the other members see a crash.
    pub fn skip_handover(&self) {
        *self.core.shutdown.handover_waived.lock() = true;
    }

    /// [`Node::close`] for an inline node: shuts it down cleanly, in its own runtime.
    pub async fn close_inline(&self) {
        closing::close_inline(&self.core).await;
    }
}

/// The machine that `config` names.
fn machine(config: &NodeConfig) -> Machine {
    match config.machine {
        MachineKind::KeyValue => Machine::KeyValue,
        MachineKind::Hosted => Machine::Hosted,
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.close();
    }
}
