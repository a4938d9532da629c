//! What the parts of a running node share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_base::cluster_id::ClusterId;
use quorate_base::datadir::DataDir;
use quorate_base::error::Failure;
use quorate_base::limits::SHARES_MAX;
use quorate_base::machine::Outcome;
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::free_space::VolumeSpace;
use quorate_base::runtime::histogram::Histogram;
use quorate_base::runtime::watch;
use quorate_base::runtime::worker::Worker;
use quorate_raft::consensus::log::shared_wal::SharedWal;
use quorate_raft::consensus::log::{LogOptions, LogStore};
use quorate_raft::consensus::network::{RaftInbound, Silence};
use quorate_raft::raft_types::Member;
use quorate_session::config::NodeConfig;
use quorate_session::coordination::{Leaderless, OwnSession};
use quorate_session::delivery;
use quorate_session::observer::Observer;
use quorate_session::partitions::Routes;
use quorate_session::partitions::map::Map;
use quorate_session::pending::{Due, Pending};
use quorate_session::requests::Requests;
use quorate_session::router::Router;
use quorate_store::kv::KvReader;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::hosted::Host;
use crate::node::apply::placed::other_layout;
use crate::node::apply::raft_node::RaftNode;
use crate::node::apply::shared::Shared;
use crate::node::apply::snapshots::Snapshots;
use crate::node::backup::state::gate::Gate;
use crate::node::backup::state::last_backup::LastBackup;
use crate::node::gateway::state::client_port::ClientPortState;
use crate::node::leadership::state::arrivals::Arrivals;
use crate::node::leadership::state::health::Health;
use crate::node::leadership::state::view::{Leader, View};
use crate::node::machine::state::asks::Asks;
use crate::node::machine::state::upgrade::Upgrade;
use crate::node::monitoring::state::event_log::EventLog;
use crate::node::monitoring::state::problems::Problems;
use crate::node::partitions::state::groups::Groups;
use crate::node::partitions::state::links::{Link, Links};
use crate::node::peers::{Network, Target};
use crate::node::reads::state::read_queue::ReadQueue;
use crate::node::space::state::capacity::Space;
use crate::node::space::state::reclaiming::Reclaiming;
use crate::node::space::state::write_budget::WriteBudget;
use crate::node::topology::state::foreign::ForeignPeers;
use crate::node::topology::state::memory::Memory;
use crate::node::writes::state::forwarded::ForwardQueue;
use crate::surroundings::Surroundings;

/// This node's identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The cluster, once it has one.
    pub cluster: Option<ClusterId>,
    /// Its raft id; before it has a cluster, the fresh id that it would join with.
    pub node: u64,
    /// Counts the starts of the data directory.
    pub incarnation: u64,
    /// Chosen at random at each start, see [`quorate_raft::transport::ProcessInfo::run`].
    pub run: u64,
}

/// A running consensus core and its inbound side.
#[derive(Clone)]
pub struct Running {
    /// The core.
    pub raft: RaftNode,
    /// Answers other nodes' consensus messages.
    pub inbound: Arc<RaftInbound>,
}

/// The workers of a running node.
pub struct Workers {
    /// The main one: consensus and transport.
    pub main: Worker,
    /// The one that applies.
    pub applier: Worker,
    /// The one that reads the key-value store.
    pub reader: Option<Worker>,
}

/// The oldest state that a node can rebuild from its history.
#[derive(Clone, Copy, Debug)]
pub struct OldestState {
    /// Its revision.
    pub revision: u64,
    /// The earliest time for which it is known to be the state, in ms since 1970.
    pub time_ms: u64,
}

/// What the node records for its status, metrics and error messages.
#[derive(Default)]
pub struct Diagnostics {
    /// When the leader's appends arrived.
    pub arrivals: Arrivals,
    /// While the cluster version is lower than this release's: each member's name and the highest version that it is
    /// known to support.
    pub versions: Mutex<Vec<(String, u16)>>,
    /// What happened lately.
    pub events: EventLog,
    /// What this node waits for before it has a cluster.
    pub waiting_for: Mutex<Option<String>>,
    /// Why the leader or role changed last, and when.
    pub last_election: Mutex<Option<(&'static str, u64, Instant)>>,
    /// The member that was last seen to have restarted, and when.
    pub last_restart: Mutex<Option<(u64, Instant)>>,
    /// The URL of this node's HTTP API, if it advertises one.
    pub url: Mutex<Option<String>>,
    /// How far back the history reaches, if it is retained for a time.
    pub history: Mutex<Option<OldestState>>,
    /// From proposing or forwarding a batch to its commit.
    pub commit_latency: Arc<Histogram>,
    /// The sessions with keys that have expired while this node led.
    pub expired_sessions: AtomicU64,
}

/// The progress of closing the node.
pub struct Shutdown {
    /// The core thread's runtime, on which the handover runs.
    pub runtime: OnceLock<Handle>,
    /// Whether to close without a handover. Locked while one runs, so that a concurrent close waits for it.
    pub handover_waived: Mutex<bool>,
    /// The last term in which a handover tried to transfer leadership.
    pub handover_term: Mutex<Option<u64>>,
    /// Set when the handover begins. The node still serves, but declines to succeed a closing leader.
    pub leaving: AtomicBool,
    /// Set at close.
    pub closing: AtomicBool,
    /// Notified at close.
    pub notifier: Notify,
    /// Set when it has ended, and others may have its data directory.
    pub released: watch::Sender<bool>,
}

impl Default for Shutdown {
    fn default() -> Shutdown {
        Shutdown {
            runtime: OnceLock::new(),
            handover_waived: Mutex::new(false),
            handover_term: Mutex::new(None),
            leaving: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            notifier: Notify::new(),
            released: watch::channel(false).0,
        }
    }
}

/// Shared by all parts of one node; all its locks are held briefly.
pub struct Core {
    /// The node's configuration.
    pub config: NodeConfig,
    /// In simulations, replaces the operating system's threads, network and disk.
    pub surroundings: Option<Surroundings>,
    /// The node whose group this is, if it is one.
    pub parent: Weak<Core>,
    /// The named groups that run beside this node, or of which this is one.
    pub groups: Arc<Groups<Core>>,
    /// Syncs the logs of those groups.
    pub shared_wal: Arc<SharedWal>,
    /// How much more data this server can take, for all of those groups.
    pub space: Arc<Space>,
    /// How much more this group's leader may write.
    pub write_budget: Arc<WriteBudget>,
    /// What runs; none before the start and after the end.
    pub workers: Mutex<Option<Workers>>,
    /// The locked data directory.
    pub data: Mutex<DataDir>,
    /// This node's identity.
    pub identity: RwLock<Identity>,
    /// What it remembers about other members.
    pub memory: Memory,
    /// Submitted commands.
    pub pending: Arc<Pending>,
    /// Chooses the windows for the key-value store's commands.
    pub router: Router,
    /// Other requests.
    pub requests: Requests,
    /// Shared with the applying thread.
    pub applier: Arc<Shared>,
    /// Gets the node's events.
    pub observer: Arc<dyn Observer>,
    /// The current leader and role.
    pub leadership: watch::Sender<View>,
    /// Commands forwarded to this node.
    pub forwarded: ForwardQueue,
    /// Pauses proposals for a backup.
    pub gate: Gate,
    /// The client port.
    pub clients: ClientPortState,
    /// Reads that wait for their barrier.
    pub reads: ReadQueue,
    /// Takes snapshots.
    pub snapshots: Snapshots,
    /// Giving disk space back.
    pub reclaiming: Reclaiming,
    /// What it knows about the members' state machines.
    pub upgrade: Upgrade,
    /// When the cluster was last backed up.
    pub last_backup: LastBackup,
    /// The configured servers that belong to other clusters.
    pub foreign: ForeignPeers,
    /// Questions between hosts.
    pub asks: Asks,
    /// The consensus core, once it runs.
    pub running: RwLock<Option<Running>>,
    /// Locked during a membership change, so that there is only one at a time.
    pub changing: Arc<tokio::sync::Mutex<()>>,
    /// Set when a leader has added this node without a vote. It asks to join like all newcomers, but must not get a vote for it,
    /// whoever leads by then. Not needed after the next start: by then the node knows that it is a member.
    pub added_as_learner: AtomicBool,
    /// What is wrong.
    pub problems: Arc<Problems>,
    /// Whether it is fit to lead.
    pub health: Health,
    /// Whether it stands back as the leader.
    pub silence: Silence,
    /// The key-value store's reading side, when that is the machine.
    pub reader: Option<KvReader>,
    /// This node's session in that store.
    pub own_session: OwnSession,
    /// Since when it has had no leader.
    pub leaderless: Leaderless,
    /// The host's side, when the machine is hosted.
    pub host: Option<Arc<Host>>,
    /// Index up to which a hosted machine has applied.
    pub host_applied: watch::Sender<u64>,
    /// The connection pools and the transport below them.
    pub network: Network,
    /// What the node records for its status, metrics and error messages.
    pub diagnostics: Diagnostics,
    /// The progress of closing the node.
    pub shutdown: Shutdown,
}

impl Core {
    /// The consensus core; `Unavailable` before the node has found its cluster.
    pub fn raft(&self) -> Result<RaftNode, Failure> {
        match &*self.running.read() {
            Some(running) => Ok(running.raft.clone()),
            None => Err(self.not_ready()),
        }
    }

    /// The cluster that this node's data belongs to, even before the node may act as its member.
    pub fn cluster(&self) -> Option<ClusterId> {
        let identity = self.identity.read();
        identity.cluster.or_else(|| self.memory.cluster())
    }

    /// Whether this node's directory is an original, or a copy that was found to be up to date.
    pub fn kept_its_identity(&self) -> bool {
        let data = self.data.lock();
        !data.is_copy() && !data.has_rejoined()
    }

    /// The error for requests that come before the node is ready.
    pub fn not_ready(&self) -> Failure {
        let waiting = self.diagnostics.waiting_for.lock().clone().unwrap_or_else(|| "The node is starting.".into());
        Failure::new(quorate_base::error::Code::Unavailable, waiting)
    }

    /// Sets what the node waits for. Logs each change, but repeats no line within a minute.
    pub fn wait_for(&self, sentence: impl Into<String>) {
        let sentence = sentence.into();
        let mut waiting = self.diagnostics.waiting_for.lock();
        if waiting.as_ref() != Some(&sentence) {
            if let Some(line) = self.problems.said.line("waiting", sentence.clone()) {
                tracing::info!("{}{line}", self.config.of_group());
            }
            *waiting = Some(sentence);
        }
    }

    /// Answers a request, unless it was answered before.
    pub fn answer(&self, ticket: u64, outcome: Outcome) {
        if let Some(due) = self.requests.finish(ticket, outcome) {
            delivery::deliver(vec![due], self.observer.as_ref());
        }
    }

    /// Refuses every command that was not sent yet.
    pub fn refuse_unsent(&self, failure: &Failure) {
        let due = self.pending.refuse_unsent(failure);
        delivery::deliver(due, self.observer.as_ref());
    }

    /// Opens the log. Fails as [`LogStore::open`].
    pub async fn open_log(&self) -> Result<LogStore, Failure> {
        let (directory, pace) = (self.data.lock().log_dir(0), self.applier.pace.clone());
        let options = LogOptions::sized(&self.config.name, 0, self.config.log_bytes);
        let volume = self.config.data_dir.clone();
        // Spare files would take the room that a last resort has just made.
        let is_short = self.reclaiming.busy.load(Ordering::Acquire);
        let options = LogOptions { prefill_bytes: if is_short { 0 } else { options.prefill_bytes }, ..options };
        // So they would after a crash, when the store or the snapshot has yet to be written again.
        let progress = *self.applier.progress.borrow();
        let unwritten = progress.data_bytes.map_or(0, |bytes| bytes.abs_diff(progress.snapshot_bytes));
        let left = move |room: VolumeSpace| VolumeSpace { free: room.free.saturating_sub(unwritten), ..room };
        let fit = move |options: LogOptions| options.fitted(VolumeSpace::at(&volume).map(left));
        if self.config.group.is_some() {
            let shares = self.reader.as_ref().map_or(1, KvReader::shares);
            // Its files are seldom synced, so it does not matter that they grow.
            let options =
                LogOptions { prefill_bytes: 0, cache_bytes: options.cache_bytes / shares as usize, ..options };
            let shared_wal = self.shared_wal.clone();
            return blocking(move || LogStore::open_on(&directory, fit(options), shared_wal.for_log()?, pace)).await;
        }
        match &self.surroundings {
            None => blocking(move || LogStore::open(&directory, fit(options))).await,
            Some(around) => LogStore::open_on(&directory, options, around.disk.clone(), pace),
        }
    }

    /// The member `id` as the receiver of a call.
    pub fn target<'a>(&self, id: u64, member: &'a Member) -> Target<'a> {
        Target::member(id, self.config.reach(&member.name, &member.address))
    }

    /// See [`Progress::has_baseline`](crate::node::apply::shared::Progress::has_baseline).
    pub fn has_baseline(&self) -> bool {
        self.applier.progress.borrow().has_baseline()
    }

    /// Whether its state machine is the key-value store.
    pub fn is_store(&self) -> bool {
        self.reader.is_some()
    }

    /// The named groups that run beside this node; none if it is a group itself.
    pub fn named_groups(&self) -> Vec<Arc<Core>> {
        let mut groups = self.groups.all();
        groups.retain(|group| self.config.group.is_none() && !group.config.is_partition());
        groups
    }

    /// Whether this node leads, and a majority follows it.
    pub fn leads(&self) -> bool {
        self.leadership.borrow().leader == Some(Leader::Me)
    }

    /// How long a server has to answer a call about partitions.
    pub fn call_timeout(&self) -> Duration {
        Duration::from_millis(self.config.election_timeout_ms) * 4
    }

    /// How often partitions are looked after.
    pub fn partition_poll_interval(&self) -> Duration {
        Duration::from_millis(self.config.election_timeout_ms) / 2
    }

    /// The links to the partitions, once the store is or is becoming partitioned.
    pub fn links(&self) -> Option<&Links> {
        Some(&self.applier.links).filter(|links| !links.created().is_empty())
    }

    /// The current routes.
    pub fn routes(&self) -> Arc<Routes> {
        self.applier.links.routes()
    }

    /// Whether any keys belong to a partition.
    pub fn is_partitioned(&self) -> bool {
        self.links().is_some_and(|links| !links.all().is_empty())
    }

    /// The link to partition `number`; `None` for the node's own group.
    pub fn link(&self, number: u16) -> Option<&Link> {
        self.applier.links.to(number)
    }

    /// The links to all partitions.
    pub fn all_links(&self) -> impl Iterator<Item = &Link> {
        self.applier.links.created().iter()
    }

    /// Each replica gets one in so many parts of a store's memory. A power of two, so that splits seldom change it.
    pub fn memory_shares(&self) -> u64 {
        // Dividing a store makes two partitions.
        let least = if self.config.partitions.is_some() { 1 } else { 2 };
        (self.all_links().count() as u64).next_power_of_two().clamp(least, SHARES_MAX)
    }

    /// The submission windows of the root group and of all partitions.
    pub fn windows(&self) -> impl Iterator<Item = &Pending> {
        std::iter::once(&*self.pending).chain(self.all_links().map(|link| &link.pending))
    }

    /// The answers that `take` removes from the commands for each partition.
    pub fn due_in_partitions(&self, take: impl Fn(&Pending) -> Vec<Due>) -> Vec<Due> {
        self.all_links().flat_map(|link| take(&link.pending)).collect()
    }

    /// The map of partitions, once there is one and if this node's configuration agrees with it.
    pub fn map(&self) -> Option<Arc<Map>> {
        self.applier.placed.borrow().map.clone().filter(|map| self.config.partitions.as_ref() == map.configured())
    }

    /// Fails with `Invalid` when this node would look for keys where they are not.
    pub fn check_layout(&self) -> Result<(), Failure> {
        // In this order: a map is published before the progress that has it.
        let written = self.config.partitions.is_some() && self.applier.progress.borrow().index > 0;
        match &self.applier.placed.borrow().map {
            Some(map) if self.config.partitions.as_ref() != map.configured() => Err(other_layout()),
            None if written => Err(Failure::invalid(
                "This store was created without partitions: leave out :replicas and \
                 :split-at, and use kv/split! or `quorate split` instead.",
            )),
            _ => Ok(()),
        }
    }

    /// The prefixes that this node and its clients watch with progress events. A split must not cut them.
    pub fn progress_prefixes(&self) -> BTreeSet<Vec<u8>> {
        let mut prefixes = self.reader.as_ref().map(KvReader::progress_prefixes).unwrap_or_default();
        self.all_links().for_each(|link| prefixes.extend(link.watches.borrow().progress_prefixes()));
        prefixes
    }

    /// True once the node is closing.
    pub fn is_closing(&self) -> bool {
        self.shutdown.closing.load(Ordering::Acquire)
    }
}
