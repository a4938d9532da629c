//! Opening and assembling the parts of a node, and starting its threads.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::{Mutex, RwLock};
use quorate_base::datadir::{DataDir, ownership, unfinished};
use quorate_base::error::Failure;
use quorate_base::limits::PARTITIONS_MAX;
use quorate_base::machine::StateMachine;
use quorate_base::runtime::chance::random_u64;
use quorate_base::runtime::delays::Pace;
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::panics::task_failure;
use quorate_base::runtime::platform;
use quorate_base::runtime::watch;
use quorate_base::runtime::worker::Worker;
use quorate_raft::consensus::log::shared_wal::SharedWal;
use quorate_raft::consensus::network::Silence;
use quorate_raft::snapshot::SnapshotDir;
use quorate_raft::transport::carried::Carried;
use quorate_raft::transport::either::Either;
use quorate_raft::transport::relay::Relayed;
use quorate_raft::transport::tls::Tls;
use quorate_raft::transport::wire::{LoopbackTcp, Tcp, Wire};
use quorate_raft::transport::{Identity, Peers, Transport, TransportOptions};
use quorate_session::config::{NodeConfig, TransportKind};
use quorate_session::coordination::{Leaderless, OwnSession};
use quorate_session::delivery;
use quorate_session::observer::Observer;
use quorate_session::pending::Pending;
use quorate_session::requests::Requests;
use quorate_store::kv::{KvMachine, KvReader, StoreOptions};
use tokio::runtime::Handle;

use crate::hosted::{self, Host};
use crate::node::apply::applier::Applier;
use crate::node::apply::apply_queue::ApplyQueue;
use crate::node::apply::machine_code::MachineCode;
use crate::node::apply::placed::Placed;
use crate::node::apply::shared::{Progress, Shared};
use crate::node::apply::snapshots::Snapshots;
use crate::node::backup::state::last_backup::LastBackup;
use crate::node::bootstrap::{forming, startup};
use crate::node::core::{Core, Diagnostics, Identity as Known, Shutdown, Workers};
use crate::node::gateway::state::client_port::ClientPortState;
use crate::node::leadership::state::health::Health;
use crate::node::leadership::state::view::View;
use crate::node::machine::state::asks::Asks;
use crate::node::machine_kind::{self, Machine};
use crate::node::monitoring::state::problems::{Problem, Problems};
use crate::node::partitions::state::links::Links;
use crate::node::peers::Network;
use crate::node::reads;
use crate::node::reads::state::read_queue::ReadQueue;
use crate::node::repair::digest_exchange;
use crate::node::repair::state::divergence::Divergence;
use crate::node::report::members;
use crate::node::run::{self, Parts};
use crate::node::service::{self, NodeService};
use crate::node::space::reclaiming::leftovers;
use crate::node::topology::peer_validation::IncarnationValidator;
use crate::node::topology::state::foreign::ForeignPeers;
use crate::node::topology::state::memory::Memory;
use crate::node::writes::state::forwarded::ForwardQueue;
use crate::node::writes::state::result_cache::ResultCache;
use crate::surroundings::Surroundings;

/// Threads that a node may use to wait for disks (snapshots, opening files), and one more for each partition.
const DISK_THREADS: usize = 4;
/// How long closing waits for work on disks.
const RUNTIME_PATIENCE: Duration = Duration::from_secs(1);

/// What a node runs in.
pub enum Within {
    /// Threads of its own.
    Process,
    /// The caller's runtime.
    Runtime(Surroundings),
    /// The thread and the network of the node whose group it is.
    Node(Arc<Core>),
}

impl Within {
    fn shares(&self, config: &NodeConfig) -> u64 {
        match self {
            Within::Node(node) if config.is_partition() => node.memory_shares(),
            _ => 1,
        }
    }

    fn shared_wal(&self, config: &NodeConfig) -> Arc<SharedWal> {
        let disk: Arc<dyn Disk> = match self {
            Within::Node(node) => return node.shared_wal.clone(),
            Within::Runtime(around) => around.disk.clone(),
            Within::Process => Arc::new(OsDisk),
        };
        Arc::new(SharedWal::new(disk, &config.data_dir, config.log_bytes))
    }

    fn parent(&self) -> Weak<Core> {
        match self {
            Within::Node(node) => Arc::downgrade(node),
            Within::Process | Within::Runtime(_) => Weak::new(),
        }
    }

    fn surroundings(&self) -> Option<Surroundings> {
        match self {
            Within::Process => None,
            Within::Runtime(around) => Some(around.clone()),
            Within::Node(node) => node.surroundings.clone(),
        }
    }
}

/// Handles to a machine for other threads than the applying one.
#[derive(Default)]
pub struct Sides {
    /// The key-value store's reading side.
    reader: Option<KvReader>,
    /// The host's side.
    host: Option<Arc<Host>>,
}

/// Opens everything that `config` names and puts the parts together; nothing runs yet. Fails with `Invalid`, `Locked`,
/// `Corrupt`, `Io`.
pub fn open(
    config: NodeConfig,
    machine: Machine,
    observer: Arc<dyn Observer>,
    within: Within,
) -> Result<(Arc<Core>, Applier, SnapshotDir), Failure> {
    let dir = config.data_dir.clone();
    open_parts(config, machine, observer, within).map_err(|failure| ownership::explain(&dir, failure))
}

fn open_parts(
    config: NodeConfig,
    machine: Machine,
    observer: Arc<dyn Observer>,
    within: Within,
) -> Result<(Arc<Core>, Applier, SnapshotDir), Failure> {
    if config.group.is_some() && !matches!(within, Within::Node(_)) {
        return Err(Failure::invalid("A group needs a running node. Start the node first."));
    }
    config.validate()?;
    let shares = within.shares(&config);
    let config = config.normalized().shared_among(shares);
    forming::check_hashes(config.servers.keys())?;
    let surroundings = within.surroundings();
    let (disk, pace): (Arc<dyn Disk>, Pace) = match &surroundings {
        Some(around) => (around.disk.clone(), Pace::of(around.delays.clone())),
        None => (Arc::new(OsDisk), Pace::default()),
    };
    if let Within::Node(node) = &within {
        // While the group's directory still says whether it was closed.
        node.shared_wal.ready()?;
    }
    if let Some(caveat) = platform::CAVEAT {
        static SAID: std::sync::Once = std::sync::Once::new();
        SAID.call_once(|| tracing::warn!("{caveat}"));
    }
    let mut data = DataDir::open_on(disk.clone(), &config.data_dir, &config.name)?;
    unfinished::check_recovery(&config.data_dir)?;
    machine_kind::check(&mut data, &machine, &config)?;
    if config.group.is_none() {
        leftovers::remove_before_start(&config.data_dir);
    }
    let identity = identify(&mut data, &config, &within)?;
    let snapshots = SnapshotDir::open_on(disk, &data.snapshots_dir(0))?.keeping(config.keep_history);
    data.make_private();
    // All of it, until `history::retention` has had a look.
    snapshots.retain((config.history_retention_ms > 0).then_some(0));
    // A partition can be recovered as empty.
    if !config.is_partition() {
        unfinished::check_restore(&config.data_dir, || Ok(snapshots.latest()?.is_some()))?;
    }
    let bounds = surroundings.as_ref().map(|around| around.host_bounds).unwrap_or_default();
    let (machine, sides) = open_machine(machine, &data, &config, bounds, shares)?;
    sides.reader.iter().for_each(|store| store.wait_for_space_in(&data.group(0)));
    let (applier, shared) = open_applier(machine, &snapshots, &identity, observer, pace, &config)?;
    if data.recovery().is_some() {
        machine_kind::check_restored(applier.books(), &config)?;
    }
    *shared.lineage.own.lock() = data.identity().map(|stored| stored.cluster);
    let core = assemble(config, data, identity, shared, sides, snapshots.clone(), within)?;
    core.check_layout()?;
    digest_exchange::recall_verdict(&core)?;
    if core.shared_wal.exists()
        && let Err(failure) = core.shared_wal.ready()
    {
        tracing::error!("The groups of this node cannot start: {failure}");
    }
    Ok((core, applier, snapshots))
}

/// The node's identity from its disk, or a new one. A node on a copy of a member's directory must first find out whether it may
/// keep the old identity, see [`crate::node::bootstrap::returning`].
fn identify(data: &mut DataDir, config: &NodeConfig, within: &Within) -> Result<Known, Failure> {
    let run = random_u64()?.max(1);
    let alone = config.servers.len() == 1
        && data.incarnations().iter().next().is_none()
        && within.parent().upgrade().is_none_or(|server| server.kept_its_identity());
    if data.is_copy() && alone {
        tracing::info!("The data directory {} was moved or copied.", data.path().display());
    }
    // A cluster that this node has yet to found knows nobody by its former id.
    let renewed = data.recovery().is_some_and(|cluster| data.identity().is_none_or(|stored| stored.cluster != cluster));
    match data.identity().cloned().filter(|_| !renewed && (alone || !data.is_copy())) {
        Some(stored) => {
            let incarnation = data.next_incarnation()?;
            Ok(Known { cluster: Some(stored.cluster), node: stored.node, incarnation, run })
        }
        None => Ok(Known { cluster: None, node: startup::fresh_id(&config.name)?, incarnation: 0, run }),
    }
}

/// Opens the configured machine. Fails with `Io`, `Corrupt`.
fn open_machine(
    machine: Machine,
    data: &DataDir,
    config: &NodeConfig,
    bounds: hosted::Bounds,
    shares: u64,
) -> Result<(Box<dyn StateMachine>, Sides), Failure> {
    let (directory, options) = (data.state_dir(0), StoreOptions { storage: config.storage, shares });
    match machine {
        Machine::KeyValue => {
            let (machine, reader) = KvMachine::open_with(&directory, options)?;
            Ok((Box::new(machine), Sides { reader: Some(reader), host: None }))
        }
        Machine::KeyValueWithin(around) => {
            let (machine, reader) = KvMachine::open_with(&directory, options)?;
            Ok((around(machine, reader.clone()), Sides { reader: Some(reader), host: None }))
        }
        Machine::Hosted => {
            let timeout = Duration::from_millis(config.snapshot_timeout_ms);
            let (machine, host) = hosted::pair(directory.join("exchange"), timeout, bounds)?;
            Ok((Box::new(machine), Sides { reader: None, host: Some(host) }))
        }
        Machine::Own(machine) => Ok((machine, Sides::default())),
    }
}

/// Opens the applying side of `machine`.
fn open_applier(
    machine: Box<dyn StateMachine>,
    snapshots: &SnapshotDir,
    identity: &Known,
    observer: Arc<dyn Observer>,
    pace: Pace,
    config: &NodeConfig,
) -> Result<(Applier, Arc<Shared>), Failure> {
    let pending = Arc::new(Pending::default());
    if identity.cluster.is_some() {
        pending.identify(identity.node, identity.incarnation);
    }
    let shared = Arc::new(Shared {
        numbered: Default::default(),
        queue: Arc::new(ApplyQueue::default()),
        pending,
        observer,
        progress: watch::channel(Progress::default()).0,
        problems: Arc::new(Problems::default()),
        log: Mutex::new(None),
        pace,
        covering: AtomicBool::new(false),
        queued: Mutex::default(),
        divergence: Divergence::default(),
        placed: watch::channel(Placed::default()).0,
        links: Links::new(config.partitions.clone()),
        clients: Default::default(),
        renewals: Default::default(),
        kept: ResultCache::default(),
        lineage: Default::default(),
        service: Default::default(),
        marks: Default::default(),
        code: MachineCode::of(config),
    });
    let applier = Applier::open(machine, snapshots.latest()?, shared.clone())?.reviving(snapshots.clone());
    let books = applier.books();
    shared.reset_queued(books.applied.log_id, books.membership.clone());
    Ok((applier, shared))
}

/// Puts the parts of a node together. Fails with `Invalid` when its certificates cannot be used.
fn assemble(
    config: NodeConfig,
    data: DataDir,
    identity: Known,
    shared: Arc<Shared>,
    sides: Sides,
    snapshots: SnapshotDir,
    within: Within,
) -> Result<Arc<Core>, Failure> {
    let observer = shared.observer.clone();
    let (wire, carried) = network(&config, &shared, &within)?;
    let (node, possible) = (within.parent().upgrade(), config.snapshots);
    // What others are told, so that none counts this node among the empty ones.
    let former = data.recovery().or_else(|| data.identity().map(|former| former.cluster));
    let memory = Memory::new(data.incarnations(), former.filter(|_| identity.cluster.is_none()));
    Ok(Arc::new_cyclic(|weak| Core {
        foreign: ForeignPeers::load(&config, former),
        last_backup: LastBackup::load(data.path()),
        parent: within.parent(),
        surroundings: within.surroundings(),
        groups: match &within {
            Within::Node(node) => node.groups.clone(),
            Within::Process | Within::Runtime(_) => Arc::default(),
        },
        shared_wal: within.shared_wal(&config),
        space: node.as_ref().map_or_else(Arc::default, |node| node.space.clone()),
        write_budget: Arc::default(),
        workers: Mutex::new(None),
        own_session: OwnSession::new(config.session_ms, config.pause_ms),
        config,
        data: Mutex::new(data),
        identity: RwLock::new(identity),
        memory,
        pending: shared.pending.clone(),
        router: Default::default(),
        requests: Requests::default(),
        problems: shared.problems.clone(),
        snapshots: Snapshots::new(snapshots, shared.clone(), possible),
        reclaiming: Default::default(),
        upgrade: Default::default(),
        applier: shared,
        observer,
        leadership: watch::channel(View::default()).0,
        forwarded: ForwardQueue::default(),
        gate: Default::default(),
        clients: ClientPortState::default(),
        reads: ReadQueue::default(),
        asks: Asks::default(),
        running: RwLock::new(None),
        changing: Arc::default(),
        added_as_learner: AtomicBool::new(false),
        reader: sides.reader,
        leaderless: Leaderless::default(),
        health: Health::default(),
        silence: Silence::default(),
        host: sides.host,
        host_applied: watch::channel(0).0,
        network: pools(wire, carried, node, weak),
        diagnostics: Diagnostics::default(),
        shutdown: Shutdown::default(),
    }))
}

/// How a node reaches others, and the host's transport, if it is that. A group uses its node's.
fn network(config: &NodeConfig, shared: &Shared, within: &Within) -> Result<(Arc<dyn Wire>, Option<Carried>), Failure> {
    let tcp = match within {
        Within::Node(node) => return Ok((Arc::new(node.network.wire.clone()), None)),
        _ if config.transport == TransportKind::Host => {
            let carried = carried(&config.name, shared.observer.clone());
            return Ok((Arc::new(carried.clone()), Some(carried)));
        }
        Within::Runtime(around) => around.wire.clone(),
        Within::Process => wire(config, &shared.problems)?,
    };
    if config.transport != TransportKind::Either {
        return Ok((tcp, None));
    }
    let carried = carried(&config.name, shared.observer.clone());
    Ok((Arc::new(Either { tcp, carried: carried.clone() }), Some(carried)))
}

/// TCP as configured: with TLS, or on loopback only, or without either if `insecure` is set.
fn wire(config: &NodeConfig, problems: &Arc<Problems>) -> Result<Arc<dyn Wire>, Failure> {
    let Some(files) = config.tls.clone() else {
        return Ok(if config.insecure { Arc::new(Tcp) } else { Arc::new(LoopbackTcp) });
    };
    Ok(Arc::new(Tls::new(files, problems.reporter(Problem::Tls))?.advertised_as(config.address())))
}

fn carried(name: &str, observer: Arc<dyn Observer>) -> Carried {
    let carrier = move |to: &str, datagram: &[u8]| {
        let mut taken = false;
        delivery::contain("The observer", || taken = observer.datagram(to, datagram));
        taken
    };
    Carried::new(name, Box::new(carrier))
}

fn pools(wire: Arc<dyn Wire>, carried: Option<Carried>, node: Option<Arc<Core>>, core: &Weak<Core>) -> Network {
    let relayed = node.map_or_else(|| Relayed::new(wire, introduction(core)), |node| node.network.wire.clone());
    let wire: Arc<dyn Wire> = Arc::new(relayed.clone());
    let peers = || Peers::among(wire.clone(), introduction(core), Arc::new(IncarnationValidator(core.clone())));
    Network { peers: peers(), bulk: peers(), forwarding: peers(), probes: probes(&wire, core), wire: relayed, carried }
}

/// How the node introduces itself to those it connects to.
fn introduction(core: &Weak<Core>) -> impl Fn() -> Identity + use<> {
    let core = core.clone();
    move || core.upgrade().map_or_else(service::nobody, |core| service::identity(&core))
}

fn probes(wire: &Arc<dyn Wire>, core: &Weak<Core>) -> Peers {
    let core = core.clone();
    Peers::over(wire.clone(), move || {
        let known = core.upgrade().map_or_else(service::nobody, |core| service::identity(&core));
        // Also a server that is too old must be able to say that it has a cluster, or empty ones would found another.
        Identity { cluster: None, required_version: 0, ..known }
    })
}

/// Binds the node's address and starts its threads. Fails with `AddressInUse`, `Io`.
pub fn launch(core: &Arc<Core>, applier: Applier, snapshots: SnapshotDir) -> Result<Handle, Failure> {
    let threads = DISK_THREADS + if core.is_store() { PARTITIONS_MAX } else { 0 };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(threads).build();
    let runtime = runtime.map_err(|error| Failure::io("Starting the runtime", &error))?;
    let transport = runtime.block_on(listen(core))?;
    let handle = runtime.handle().clone();
    let (applier, reader) = start_workers(core, applier)?;
    let parts = Parts { transport, snapshots };
    let owner = core.clone();
    let main = std::thread::Builder::new().name(format!("quorate-core-{}", core.config.name));
    let main = main.spawn(move || {
        // Runs as a task, because wake-ups from within the runtime then only add an entry to its run queue. A future passed to
        // `block_on` is polled only after a check of the sockets.
        let live = async move { tokio::spawn(live(owner, parts)).await };
        if let Err(error) = runtime.block_on(live) {
            tracing::error!("The node's main task failed: {}.", task_failure(error));
        }
        runtime.shutdown_timeout(RUNTIME_PATIENCE);
    });
    let main = main.map_err(|error| Failure::io("Starting the node's thread", &error))?;
    *core.workers.lock() = Some(Workers { main: Worker::Thread(main), applier, reader });
    Ok(handle)
}

/// [`launch`] in the present runtime, without threads.
pub async fn launch_inline(core: &Arc<Core>, applier: Applier, snapshots: SnapshotDir) -> Result<Handle, Failure> {
    let transport = listen(core).await?;
    launch_tasks(core, applier, Parts { transport, snapshots }, &Handle::current())?;
    Ok(Handle::current())
}

/// [`launch`] for a group, on the thread of its node, whose runtime is `handle`: the node listens for it.
pub fn launch_group(
    core: &Arc<Core>,
    applier: Applier,
    snapshots: SnapshotDir,
    handle: &Handle,
) -> Result<(), Failure> {
    launch_tasks(core, applier, Parts { transport: None, snapshots }, handle)
}

fn launch_tasks(core: &Arc<Core>, applier: Applier, parts: Parts, handle: &Handle) -> Result<(), Failure> {
    let (applier, reader) = start_workers(core, applier)?;
    let main = Worker::Task(handle.spawn(live(core.clone(), parts)));
    *core.workers.lock() = Some(Workers { main, applier, reader });
    Ok(())
}

fn start_workers(core: &Arc<Core>, applier: Applier) -> Result<(Worker, Option<Worker>), Failure> {
    let reader = core.reader.clone().map(|reader| reads::spawn_reader(core, reader)).transpose()?;
    Ok((applier.spawn(&core.config.name)?, reader))
}

async fn live(core: Arc<Core>, parts: Parts) {
    if AssertUnwindSafe(run::run(core.clone(), parts)).catch_unwind().await.is_err() {
        fail_all(&core);
    }
}

async fn listen(core: &Arc<Core>) -> Result<Option<Transport>, Failure> {
    let Some(address) = core.config.listen_address() else { return Ok(None) };
    let service = Arc::new(NodeService::new(Arc::downgrade(core), members::local));
    Transport::listen_on(&core.network.wire, address, service, TransportOptions::default()).await.map(Some)
}

/// After a panic of the node's main thread nothing would ever be answered. So this fails everything pending and refuses new
/// requests.
fn fail_all(core: &Core) {
    let failure = Failure::internal("The node's main thread panicked; restart the node.");
    tracing::error!("{failure}");
    core.problems.set(Problem::Consensus, failure);
    let mut due = core.router.close();
    due.extend(core.pending.close());
    due.extend(core.requests.close());
    due.extend(core.due_in_partitions(Pending::close));
    delivery::deliver(due, core.observer.as_ref());
}
