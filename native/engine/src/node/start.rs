//! Starting, using and closing a node from Rust.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::EnterGuard;

use crate::base::error::Failure;
use crate::base::machine::Outcome;
use crate::base::meter::Phase;
use crate::config::{MachineKind, NodeConfig};
use crate::coordination::{Coordinator, Notices};
use crate::kv::WatchSink;
use crate::node::closing;
use crate::node::coordinated::Member;
use crate::node::core::Core;
use crate::node::gateway;
use crate::node::kind::Machine;
use crate::node::launch::{self, Within};
use crate::node::partitions::reading::{self, Question};
use crate::node::partitions::split::requests::{self, SplitRequest};
use crate::node::partitions::watching::{self, Watching};
use crate::node::partitions::{self, admin, backups, recovery, writing};
use crate::node::report::inspect::{self, Inspection, LogEntry};
use crate::node::report::members;
use crate::node::report::metrics;
use crate::node::report::status::{self, types::Status};
use crate::node::state::asks;
use crate::node::state::divergence::Diverged;
use crate::node::state::links;
use crate::node::state::messages::{Change, decode, encode};
use crate::node::state::observer::Observer;
use crate::node::state::pending::{Fate, Reply, later};
use crate::node::state::requests::Effect;
use crate::node::tasks::asking;
use crate::node::tasks::compaction;
use crate::node::tasks::handover;
use crate::node::tasks::keepalive;
use crate::node::tasks::last_backup;
use crate::node::tasks::rebuild;
use crate::partitions::recovery::Order;
use crate::partitions::{PartitionStatus, RecoverFrom, SplitOptions, SplitStatus, Survivors, group_name};
use crate::runtime::chance::is_inline;
use crate::session::Consistency;
use crate::surroundings::Surroundings;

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
        let config = config.within(&self.core.config)?;
        let name = config.group.clone().unwrap_or_default();
        self.core.groups.check(&name)?;
        let (core, applier, snapshots) = launch::open(config, machine, observer, Within::Node(self.core.clone()))?;
        self.core.groups.add(&name, &core)?;
        launch::launch_group(&core, applier, snapshots, &self.handle)?;
        Ok(Node { core, handle: self.handle.clone() })
    }

    /// Accepts a command; `reply` gets its outcome, exactly once, at the latest after `timeout`. Returns its sequence
    /// number. Fails with `Closed`, `TooLarge`, `Overloaded`, `Invalid`, `CrossPartition`; then nothing was registered. A command that members of an older
    /// release would refuse is not sent until the last of them is replaced; if that takes too long, the outcome is
    /// `Unavailable` and names them.
    pub fn submit(&self, body: Bytes, timeout: Duration, reply: Reply) -> Result<u64, Failure> {
        let _clock = self.clock();
        keepalive::check_session(&self.core, &body)?;
        if self.core.reader.is_some() {
            return writing::submit(&self.core, body, timeout, reply);
        }
        self.core.pending.submit(body, self.core.submission_level(), timeout, reply)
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
        self.core.pending.submit_all(commands, self.core.submission_level())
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

    /// Reads `operation` (see [`crate::kv::op`]) from the key-value store.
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

    /// Starts a watch, see [`crate::kv::KvReader::watch`]. In a partition, past changes come after this has returned, and a watch from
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
    #[doc(hidden)]
    pub fn coordinator(&self, notices: Arc<dyn Notices>) -> Coordinator {
        let member = Member { core: self.core.clone(), runtime: self.handle.clone() };
        Coordinator::new(Arc::new(member), self.handle.clone(), notices)
    }

    /// The partitions of the store; none if it is not divided.
    pub fn partitions(&self) -> Vec<PartitionStatus> {
        let _clock = self.clock();
        crate::node::report::partitions::all(&self.core)
    }

    /// Moves partition `number` to `servers`, of which the first is to lead, and keeps it there while they run. Without servers it is
    /// placed automatically again. Fails with `Invalid`, `Membership`, `Unavailable`, and with `Timeout`, after which the move goes on.
    pub fn move_partition(&self, number: u16, servers: Vec<String>, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_move(ticket, number, servers))
    }

    /// Moves a partition and answers `ticket`.
    pub(crate) fn begin_move(&self, ticket: u64, number: u16, servers: Vec<String>) {
        let core = self.core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            core.answer(ticket, admin::pin(&core, number, servers, deadline).await.map(|()| Bytes::new()));
        });
    }

    /// Gives a new partition the keys from `key` to the next split key while the store stays in use, and returns its
    /// number as `u16`. Idempotent; waits for other splits first. Fails with `Invalid` if the key is refused or needs
    /// [`SplitOptions::force`], with `Unavailable` if it did not begin or was cancelled, and with `Timeout`, after
    /// which it goes on.
    pub fn split(&self, key: Vec<u8>, options: SplitOptions, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_split(ticket, SplitRequest::Split(key, options)))
    }

    /// A dry run of [`Node::split`]. Returns what needs confirmation, as lines of UTF-8; empty if nothing does.
    pub fn check_split(&self, key: Vec<u8>, options: SplitOptions, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::None, |_, ticket| self.begin_split(ticket, SplitRequest::Check(key, options)))
    }

    /// Cancels the split in progress, and returns as `u8` whether there was one. Fails with `Invalid` after its copy.
    pub fn cancel_split(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_split(ticket, SplitRequest::Cancel))
    }

    /// The split in progress.
    pub fn split_status(&self) -> Option<SplitStatus> {
        let _clock = self.clock();
        crate::node::report::splits::current(&self.core)
    }

    /// Carries `request` out and answers `ticket`.
    pub(crate) fn begin_split(&self, ticket: u64, request: SplitRequest) {
        let core = self.core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            core.answer(ticket, requests::serve(&core, request, deadline).await);
        });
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

    /// Adds the node at `address` as the member `name`, with a vote if `voter`. Fails with `Membership`, `Refused`,
    /// `Unavailable`.
    pub fn add_member(&self, name: &str, address: &str, voter: bool, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.change(Change::Add { name: name.into(), address: address.into(), voter }, timeout)
    }

    /// Removes the member `name`, also from the groups that run on this node. Other servers get its partitions first. Fails with
    /// `Membership`, `Unavailable`, and with `Timeout`, after which the removal goes on.
    pub fn remove_member(&self, name: &str, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.change(Change::Remove { name: name.into() }, timeout)
    }

    /// Makes the member `name` the leader. Fails with `Membership`, `Unavailable`, `Timeout`.
    pub fn transfer_leader(&self, name: &str, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.change(Change::Transfer { name: name.into() }, timeout)
    }

    fn change(&self, change: Change, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_change(core, ticket, change))
    }

    /// Carries `change` out and answers `ticket`.
    pub(crate) fn begin_change(&self, core: &Arc<Core>, ticket: u64, change: Change) {
        let core = core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            let outcome = admin::change(&core, change, deadline).await;
            core.answer(ticket, outcome.map(|()| Bytes::new()));
        });
    }

    /// Takes a snapshot now and returns its index when it is durable. Fails with `Io`, `StateMachine`, `Unavailable`.
    pub fn snapshot(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_snapshot(core, ticket))
    }

    /// Takes a snapshot and answers `ticket`.
    pub(crate) fn begin_snapshot(&self, core: &Arc<Core>, ticket: u64) {
        let core = core.clone();
        self.spawn(async move {
            // A node that is still starting, after a restore for example, is waited for.
            let has_time = || {
                core.requests
                    .deadline(ticket)
                    .is_some_and(|end| tokio::time::Instant::now() + core.partition_poll_interval() * 2 < end)
            };
            while core.raft().is_err() && has_time() {
                tokio::time::sleep(core.partition_poll_interval()).await;
            }
            // The request's own timer reports a timeout.
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            if tokio::time::timeout_at(deadline, core.await_published()).await.is_err() {
                return;
            }
            let outcome = match core.raft() {
                Ok(raft) => core.snapshots.take(&raft).await,
                Err(failure) => Err(failure),
            };
            core.answer(ticket, outcome.map(|index| Bytes::copy_from_slice(&index.to_le_bytes())));
        });
    }

    /// Writes the backup of a store in partitions to a file in the data directory, and returns `index u64 · path`; the caller deletes the
    /// file. It has every write that was acknowledged before the call, as of one moment. Fails with `Invalid` for
    /// another store, whose snapshot is its backup, and with `Unavailable`, `Overloaded`, `Io`.
    pub fn backup(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Report, |_, ticket| self.begin_backup(ticket, false))
    }

    /// The reachable replicas of partition `number`. Fails with `Invalid`, and with `Unavailable` if the cluster itself
    /// has no quorum.
    pub fn survivors(&self, number: u16, timeout: Duration) -> BoxFuture<'static, Result<Survivors, Failure>> {
        self.recovery(Order { partition: number, from: None, revision: None }, timeout)
    }

    /// Gives partition `number`, which has permanently lost its quorum, a new group with the data `from`; see
    /// [`crate::partitions::RECOVERY_WARNING`]. Its revisions continue above `revision`, or above one derived from the
    /// clock. Returns the former [`Node::survivors`] once it has a leader. Also fails with `Invalid` if it has a leader
    /// or no such survivor, with `Corrupt`, `Io`, and with `Timeout`, after which the recovery may go on.
    pub fn recover_partition(
        &self,
        number: u16,
        from: RecoverFrom,
        revision: Option<u64>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Survivors, Failure>> {
        self.recovery(Order { partition: number, from: Some(from), revision }, timeout)
    }

    fn recovery(&self, order: Order, timeout: Duration) -> BoxFuture<'static, Result<Survivors, Failure>> {
        let answer = self.request(timeout, Effect::Possible, |_, ticket| self.begin_recovery(ticket, order, encode));
        Box::pin(async move { decode(&answer.await?) })
    }

    /// Carries `order` out and answers `ticket`.
    pub(crate) fn begin_recovery(&self, ticket: u64, order: Order, encode: fn(&Survivors) -> Outcome) {
        let core = self.core.clone();
        self.spawn(async move {
            let Some(deadline) = core.requests.deadline(ticket) else { return };
            core.answer(ticket, recovery::run(&core, order, deadline).await.and_then(|found| encode(&found)));
        });
    }

    /// Writes a backup and answers `ticket`.
    pub(crate) fn begin_backup(&self, ticket: u64, may_stream: bool) {
        self.spawn(backups::serve(self.core.clone(), ticket, may_stream));
    }

    /// Gives unused disk space back: takes a snapshot, purges the log behind it and compacts the key-value store, also
    /// for each partition on this server. Needs no quorum. Returns the bytes on disk, `before u64 · after u64`. Fails
    /// with `Invalid`, `Overloaded` (one is running), `Unavailable`, `Io`, and with `Timeout`, after which it goes on.
    pub fn compact(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |_, ticket| self.begin_compaction(ticket))
    }

    /// Compacts this server and answers `ticket`.
    pub(crate) fn begin_compaction(&self, ticket: u64) {
        self.spawn(compaction::serve(self.core.clone(), ticket));
    }

    /// The progress of the running compaction, backup or snapshot.
    pub fn progress(&self) -> Option<Phase> {
        compaction::progress(&self.core)
    }

    /// Replaces the wrong state of this node by another member's, and returns the index of the new state. A leader transfers
    /// its leadership first. Nothing is applied here meanwhile. Fails with `Membership`, `Unavailable`, `Timeout`.
    pub fn rebuild(&self, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_rebuild(core, None, ticket))
    }

    /// As [`Node::rebuild`], from the member `server`: for when no majority shows which state is right.
    pub fn rebuild_from(&self, server: &str, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.request(timeout, Effect::Possible, |core, ticket| self.begin_rebuild(core, Some(server.into()), ticket))
    }

    /// Queries the other members and answers `ticket`.
    pub(crate) fn begin_member_reports(&self, ticket: u64) {
        self.spawn(members::collect(self.core.clone(), ticket));
    }

    /// Replaces the state and answers `ticket`.
    pub(crate) fn begin_rebuild(&self, core: &Arc<Core>, from: Option<String>, ticket: u64) {
        self.spawn(rebuild::serve(core.clone(), from, ticket));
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
    /// the answer, with `TooLarge` beyond [`crate::base::limits::ASK_ANSWER_BYTES_MAX`].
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
                let (partition, within) = links::parts_of(sequence);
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
    #[doc(hidden)]
    pub fn inspect_store(&self, number: u16) -> Option<crate::kv::KvReader> {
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
        let task = self.handle.spawn(Box::pin(handover::run(self.core.clone())) as BoxFuture<'static, ()>);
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
