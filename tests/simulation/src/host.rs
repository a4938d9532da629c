//! A machine of the cluster: a disk that outlives its node, its own clock, and, while it is up, a node on its own runtime.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::Storage;
use quorate_engine::config::{REDUCER, TransportKind};
use quorate_engine::node::{Machine, Node, Reply};
use quorate_engine::surroundings::{Surroundings, enter};
use quorate_engine::{Failure, NodeConfig};
use quorate_linear::rng::Rng;
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::chance::{NodeChance, NodeDelays, Slow};
use crate::disk::{Power, SimDisk};
use crate::machine::RegisterMachine;
use crate::named_groups;
use crate::network::{Network, SimWire};
use crate::plan::Plan;
use crate::process::{Hosting, Place, Process};
use crate::state::State;
use crate::store::locks::Locks;
use crate::store::observed;
use crate::upgrades::{Build, Reducer};
use crate::world::{Shared, SimObserver};

/// The wall clock at the beginning, in ms since 1970.
const WALL_MS: u64 = 1_700_000_000_000;
/// Time limit for a shutdown, in ms.
const CLOSE_MS: u64 = 20_000;

/// A running node with its runtime.
pub struct RunningNode {
    /// The number of this start of the host, called its life.
    pub number: u64,
    /// The node.
    pub node: Arc<Node>,
    /// The claims of its locks.
    pub locks: Locks,
    /// How slow it is.
    pub delays: Arc<NodeDelays>,
    /// The state of its machine.
    pub state: State,
    /// The names and addresses that it was started with.
    pub servers: BTreeMap<String, String>,
    /// The groups beside the node, each with its state.
    pub(crate) groups: Vec<(Arc<Node>, State)>,
    /// The host process with the state machine, if there is one.
    process: Option<Process>,
    runtime: Runtime,
    chance: Arc<NodeChance>,
    begun: Instant,
    /// Its own time since the start, in ms.
    local_ms: u64,
}

impl RunningNode {
    /// The node, or a group beside it, and its state.
    pub fn member(&self, group: Option<usize>) -> (&Node, &State) {
        match group {
            None => (&self.node, &self.state),
            Some(group) => (&self.groups[group].0, &self.groups[group].1),
        }
    }

    /// Submits a command to the node, or to a group beside it. It or its host process reports the outcome. Returns the sequence
    /// number. Fails as [`Node::submit`].
    pub fn submit(&self, group: Option<usize>, body: Bytes, patience: Duration) -> Result<u64, Failure> {
        let Some(process) = self.process.as_ref().filter(|_| group.is_none()) else {
            return self.member(group).0.submit(body, patience, Reply::Observer);
        };
        // A host has two ways, and takes each in every other life.
        let sequence = match self.number % 2 {
            0 => self.node.submit(body, patience, Reply::Observer)?,
            _ => self.node.submit_all(vec![(body, patience)])?,
        };
        process.waiters().lock().expect(sequence);
        Ok(sequence)
    }

    fn turn(&mut self, now: u64) {
        if let Some(process) = &mut self.process {
            let _runtime = self.runtime.enter();
            process.turn(now, &self.node);
        }
    }
}

/// See the module.
pub struct Host {
    /// Its place in the plan.
    pub index: usize,
    /// The server's name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// Its disk.
    pub disk: SimDisk,
    /// Its power.
    pub power: Arc<Power>,
    /// The node, while it is up.
    pub life: Option<RunningNode>,
    /// The time until which the process is paused, in ms.
    pub paused_until: u64,
    /// The time until which the machine is suspended and its clock stops, in ms.
    pub suspended_until: u64,
    /// Whether its state machine fails.
    pub broken: Arc<AtomicBool>,
    /// How slow it normally is.
    pub usual: Slow,
    /// How far its clock advances in one ms, in thousandths of a ms.
    pub drift: u64,
    /// The error of its wall clock, in ms.
    pub jumped_ms: i64,
    /// Why its last start failed, if it did.
    pub refused: Option<Failure>,
    /// The code of its reducer, if it runs one.
    pub(crate) build: Option<Build>,
    /// The version whose initial state that code has.
    pub(crate) initial: u32,
    directory: PathBuf,
    graves: PathBuf,
    /// The configuration of its next start.
    pub(crate) config: NodeConfig,
    hosting: Option<Hosting>,
    /// Whether it has the key-value store.
    store: bool,
    /// Whether host processes answer without delays and failures.
    calm: bool,
    rng: Rng,
    lives: u64,
    /// Time by which the clock still has to advance, in thousandths of a ms.
    owed: u64,
    stood_still_ms: u64,
}

/// How a shutdown ended.
pub struct Closed {
    /// The number of the node's start.
    pub life: u64,
    /// Whether it finished within its limit.
    pub in_time: bool,
    /// False if the power was cut meanwhile. The node's last answers then reached nobody.
    pub powered: bool,
}

impl Host {
    /// The host `index` of `plan`, its files below `root`. Fails as the file system does.
    pub fn new(plan: &Plan, index: usize, root: &Path) -> std::io::Result<Host> {
        let name = plan.name(index);
        let (directory, graves) = (root.join(&name), root.join(format!("{name}.graves")));
        fs::create_dir_all(&directory)?;
        fs::create_dir_all(&graves)?;
        let rng = Rng::new(plan.seed).split(1_000 + index as u64);
        let power = Power::new();
        let disk = SimDisk::new(&directory, &graves, rng.split(1), power.clone());
        if let Some(filling) = plan.filling() {
            disk.set_capacity(filling.capacity(index));
        }
        let shape = &plan.hosts[index];
        Ok(Host {
            index,
            name,
            address: plan.address(index),
            disk,
            power,
            life: None,
            paused_until: 0,
            suspended_until: 0,
            broken: Arc::default(),
            usual: shape.slow,
            drift: shape.drift,
            jumped_ms: 0,
            refused: None,
            build: plan.upgrades.as_ref().map(|upgrades| Build::sound(upgrades.first[index])),
            initial: 0,
            config: config(plan, index, &directory),
            hosting: plan.hosting,
            store: plan.store.is_some(),
            calm: false,
            directory,
            graves,
            rng: rng.split(2),
            lives: 0,
            owed: 0,
            stood_still_ms: 0,
        })
    }

    /// Starts the node at `now` (ms), and the groups beside it with the events of `groups`. Fails as [`Node::start_inline`] does.
    pub fn start(&mut self, now: u64, network: &Network, shared: &Shared, groups: &[Shared]) -> Result<(), Failure> {
        self.lives += 1;
        let rng = Rng::new(self.rng.next_u64());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.map_err(|error| Failure::io("Starting a runtime", &error))?;
        let chance = NodeChance::new(rng.split(1), self.wall_ms(now));
        let delays = NodeDelays::new(self.usual, rng.split(2));
        let (machine, state, process) = self.machine(&rng, shared, &delays);
        let (node, power) = (self.index, self.power.clone());
        let wire = Arc::new(SimWire { network: network.clone(), node, power: power.clone() });
        let waiters = process.as_ref().map(|process| process.waiters().clone());
        let (shared, network_of) = (shared.clone(), network.clone());
        let observer = SimObserver { node, life: self.lives, power, shared, waiters, network: network_of };
        let surroundings = Surroundings {
            wire,
            disk: Arc::new(self.disk.clone()),
            delays: delays.clone(),
            host_bounds: self.hosting.map(|hosting| hosting.bounds()).unwrap_or_default(),
        };
        let _entered = enter(chance.clone());
        if self.lives.is_multiple_of(4) {
            self.config.storage = Storage::ALL.into_iter().find(|other| Some(*other) != self.config.storage);
        }
        self.config.machine_version = self.build.map_or(0, |build| build.version);
        self.config.machine_traits = self.build.map(Build::traits).unwrap_or_default();
        let config = self.config.clone();
        let (begun, started) = runtime.block_on(async {
            let begun = Instant::now();
            (begun, Node::start_inline(config, machine, Arc::new(observer), surroundings).await)
        });
        let (node, groups) = match started.map(|node| (self.start_groups(&node, network, groups), node)) {
            Ok((Ok(groups), node)) => (node, groups),
            Ok((Err(failure), node)) => return self.give_up(failure, Some(node), runtime, network),
            Err(failure) => return self.give_up(failure, None, runtime, network),
        };
        self.refused = None;
        self.owed = 0;
        self.paused_until = 0;
        self.suspended_until = 0;
        self.life = Some(RunningNode {
            number: self.lives,
            servers: self.config.servers.clone(),
            locks: Locks::new(|notices| node.coordinator(notices)),
            node: Arc::new(node),
            groups: groups.into_iter().map(|(group, state)| (Arc::new(group), state)).collect(),
            delays,
            state,
            process,
            runtime,
            chance,
            begun,
            local_ms: 0,
        });
        Ok(())
    }

    /// Ends what has begun of a start that fails.
    fn give_up(
        &mut self,
        failure: Failure,
        node: Option<Node>,
        runtime: Runtime,
        network: &Network,
    ) -> Result<(), Failure> {
        let powered = self.power.is_on();
        network.kill(self.index, false);
        self.power.set(false);
        drop((node, runtime));
        self.power.set(powered);
        self.refused = Some(failure.clone());
        Err(failure)
    }

    fn start_groups(&self, node: &Node, network: &Network, groups: &[Shared]) -> Result<Vec<(Node, State)>, Failure> {
        let one = |(group, shared): (usize, &Shared)| -> Result<(Node, State), Failure> {
            let (machine, registers) = RegisterMachine::new(self.index, shared.clone(), self.broken.clone(), None);
            let (power, shared, network) = (self.power.clone(), shared.clone(), network.clone());
            let observer = SimObserver { node: self.index, life: self.lives, power, shared, waiters: None, network };
            let config = NodeConfig { group: Some(named_groups::name(group)), ..self.config.clone() };
            let group = node.start_group_with(config, Machine::Own(Box::new(machine)), Arc::new(observer))?;
            Ok((group, State::Registers(registers)))
        };
        groups.iter().enumerate().map(one).collect()
    }

    /// A new state machine, its state, and its host process, if it has one.
    fn machine(&self, rng: &Rng, shared: &Shared, delays: &Arc<NodeDelays>) -> (Machine, State, Option<Process>) {
        let (shared, broken) = (shared.clone(), self.broken.clone());
        if self.store {
            let position = Arc::default();
            let place = observed::Place { node: self.index, shared, broken, position: Arc::clone(&position) };
            return (Machine::KeyValueWithin(observed::observe(place)), State::Store(position), None);
        }
        let reducer = self.build.map(|build| Reducer::new(self.index, build, self.initial, shared.clone()));
        let Some(hosting) = self.hosting else {
            let (machine, registers) = RegisterMachine::new(self.index, shared, broken, reducer);
            return (Machine::Own(Box::new(machine)), State::Registers(registers), None);
        };
        let place = Place { node: self.index, life: self.lives, shared, delays: delays.clone(), broken };
        let mut process = Process::new(place, hosting, rng.split(3), reducer);
        if self.calm {
            process.calm();
        }
        (Machine::Hosted, State::Registers(process.registers().clone()), Some(process))
    }

    /// Makes host processes answer without delays and failures from now on.
    pub fn calm(&mut self) {
        self.calm = true;
        if let Some(process) = self.life.as_mut().and_then(|life| life.process.as_mut()) {
            process.calm();
        }
    }

    /// Whether the node runs. It may be paused.
    pub fn is_up(&self) -> bool {
        self.life.is_some()
    }

    /// Pauses the process for `ms` from `now` on.
    pub fn pause(&mut self, now: u64, ms: u64) {
        self.paused_until = self.paused_until.max(now + ms);
    }

    /// Suspends the machine for `ms` from `now` on. Only its wall clock and the clock that counts suspensions continue.
    pub fn suspend(&mut self, now: u64, ms: u64) {
        self.suspended_until = self.suspended_until.max(now + ms);
    }

    /// Advances the time by `ms` to `now` and runs the node's due tasks.
    pub fn step(&mut self, now: u64, ms: u64) {
        let wall_ms = self.wall_ms(now);
        self.owed += ms * self.drift;
        if now < self.suspended_until {
            if let Some(life) = &self.life {
                life.chance.sleep_ms(self.owed / 1_000);
            }
            self.owed %= 1_000;
            return;
        }
        if now < self.paused_until {
            self.stood_still_ms += self.owed / 1_000;
            self.owed %= 1_000;
            return;
        }
        let Some(life) = &mut self.life else { return };
        crate::engine_log::enter(now, self.index);
        life.chance.set_wall_ms(wall_ms);
        let _entered = enter(life.chance.clone());
        let still = std::mem::take(&mut self.stood_still_ms);
        life.local_ms += still + self.owed / 1_000;
        self.owed %= 1_000;
        let until = life.begun + Duration::from_millis(life.local_ms);
        life.runtime.block_on(async {
            if still > 0 {
                tokio::time::advance(Duration::from_millis(still)).await;
            }
            tokio::time::sleep_until(until).await;
        });
        if self.power.is_on() {
            life.turn(now);
        }
    }

    /// Runs `work` with the node, on its thread and clock.
    pub fn with<T>(&self, work: impl FnOnce(&RunningNode) -> T) -> Option<T> {
        let life = self.life.as_ref()?;
        let _entered = enter(life.chance.clone());
        let _runtime = life.runtime.enter();
        Some(work(life))
    }

    /// Starts `work` as a task of the node's runtime.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(life) = &self.life {
            life.runtime.spawn(work);
        }
    }

    /// Kills the node. Returns the number of the life that ended.
    pub fn kill(&mut self, network: &Network, power_cut: bool) -> Option<u64> {
        let life = self.life.take()?;
        network.kill(self.index, power_cut);
        self.paused_until = 0;
        self.suspended_until = 0;
        self.stood_still_ms = 0;
        let number = life.number;
        let _entered = enter(life.chance.clone());
        // A killed process runs no destructors, so those here must not write.
        self.power.set(false);
        drop(life.locks);
        drop(life.groups);
        drop(life.node);
        drop(life.runtime);
        self.power.set(true);
        Some(number)
    }

    /// Shuts the node down, if it runs.
    pub fn close(&mut self, network: &Network) -> Option<Closed> {
        let life = self.life.as_ref()?;
        let entered = enter(life.chance.clone());
        let limit = Duration::from_millis(CLOSE_MS);
        let ended = life.runtime.block_on(async { tokio::time::timeout(limit, life.node.close_inline()).await });
        drop(entered);
        let powered = self.power.is_on();
        self.kill(network, false).map(|life| Closed { life, in_time: ended.is_ok(), powered })
    }

    /// Empties the data directory of a node that is down. Fails as the file system does.
    pub fn wipe(&mut self) -> std::io::Result<()> {
        fs::remove_dir_all(&self.directory)?;
        fs::create_dir_all(&self.directory)?;
        self.disk.forget()
    }

    /// Runs a command on the directory of a stopped node, with this host's clock, after a `sync`. Fails as it does.
    pub fn offline<T>(&mut self, now: u64, command: impl FnOnce(&Path) -> Result<T, Failure>) -> Result<T, Failure> {
        self.disk.forget().map_err(|error| Failure::io("Syncing the disk", &error))?;
        let _entered = enter(NodeChance::new(Rng::new(self.rng.next_u64()), self.wall_ms(now)));
        command(&self.directory)
    }

    /// The node's status; an empty one while it is down.
    pub fn report(&self) -> quorate_engine::node::Status {
        self.with(|life| life.node.report()).unwrap_or_default()
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        &self.directory
    }

    /// The directory for removed files that a power cut may restore.
    pub fn graves(&self) -> &Path {
        &self.graves
    }

    /// Whether its state machine fails on purpose.
    pub fn break_machine(&self, broken: bool) {
        self.broken.store(broken, Ordering::Relaxed);
    }

    pub(crate) fn wall_ms(&self, now: u64) -> u64 {
        (WALL_MS + now).saturating_add_signed(self.jumped_ms)
    }
}

fn config(plan: &Plan, index: usize, directory: &Path) -> NodeConfig {
    let mut servers: BTreeMap<String, String> =
        (0..plan.founders).map(|index| (plan.name(index), plan.address(index))).collect();
    servers.insert(plan.name(index), plan.address(index));
    let mut config = NodeConfig::new(plan.name(index), servers, directory);
    config.transport = if plan.datagrams { TransportKind::Host } else { TransportKind::Tcp };
    config.storage = Some(Storage::ALL[(plan.seed as usize ^ index) % Storage::ALL.len()]);
    config.heartbeat_ms = plan.heartbeat_ms;
    config.election_timeout_ms = plan.election_ms;
    config.snapshot_commands = plan.snapshot_commands;
    config.log_keep_entries = plan.keep_entries;
    config.log_bytes = plan.log_bytes;
    if let Some(store) = &plan.store {
        config.session_ms = store.session_ms;
    }
    if let Some(hosting) = &plan.hosting {
        config.snapshot_timeout_ms = hosting.timeout_ms;
    }
    if let Some(partitioning) = &plan.partitioning {
        let mut layout = partitioning.layout();
        // The probes use queues, which are in the root group by default.
        layout.everywhere.extend(plan.liveness.as_ref().map(|_| vec![crate::queues::PREFIX]));
        config.partitions = Some(layout);
        config.replace_after_ms = partitioning.replace_after_ms;
    }
    if let Some(bank) = plan.bank {
        (config.partitions, config.split_bytes) = (crate::bank::keys::layout(bank), bank.split_bytes);
    }
    if let Some(fleet) = &plan.fleet {
        (config.clients, config.client_ttl_ms) = (Some(crate::remote::port(index)), fleet.ttl_ms);
    }
    if let Some(filling) = plan.filling() {
        filling.configure(&mut config);
    }
    config.machine_name = plan.upgrades.as_ref().map(|_| REDUCER.into());
    config.read_replica_ttl_ms = crate::operator::read_replicas::TTL_MS;
    config.join_only = index >= plan.founders;
    config.insecure = true;
    // A staged race needs a single link to stay broken.
    config.relay = !plan.faults.iter().any(|fault| matches!(fault.kind, crate::plan::Kind::Races(..)));
    config
}
