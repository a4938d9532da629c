//! The plan of a run, drawn from a seed: the cluster, its clients, and the faults with their times. A plan is data, so a
//! failing one can be shortened.

mod connected;
mod draw;
mod elastic;
mod focus;
mod grace;
mod kinds;
mod lasting;
mod operated;
mod partitioned;
mod procedures;
mod queued;
mod scarce;
mod stale;
mod succession;
mod upgraded;

use std::fmt;

use quorate_linear::rng::Rng;

use crate::bank::Bank;
use crate::chance::Slow;
use crate::liveness::Liveness;
use crate::network::{Bandwidth, Weather};
use crate::partitioned::Partitioning;
use crate::process::Hosting;
use crate::queues::Workload;
use crate::remote::Fleet;
use crate::store;
use crate::upgrades::Upgrades;

pub use connected::CONNECTED;
pub use elastic::ELASTIC;
pub use focus::Focus;
pub use kinds::{Fault, Kind, Shape, Who};
pub use lasting::LIVENESS;
pub use operated::OPERATED;
pub use partitioned::PARTITIONED;
pub use procedures::{Data, Outage, Procedure, Servers, Starts};
pub use queued::QUEUED;
pub use scarce::SPACE;
pub use upgraded::UPGRADED;

/// One machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostShape {
    /// When its node first starts, in ms.
    pub start_ms: u64,
    /// How far its clock advances in one ms, in thousandths of a ms.
    pub drift: u64,
    /// How slow it usually is.
    pub slow: Slow,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed of all random numbers.
    pub seed: u64,
    /// How many hosts create the cluster. The others join later.
    pub founders: usize,
    /// The hosts.
    pub hosts: Vec<HostShape>,
    /// Whether nodes communicate by datagrams.
    pub datagrams: bool,
    /// The behaviour of host processes, if these have the state machines.
    pub hosting: Option<Hosting>,
    /// The settings of the key-value store, if the nodes have it.
    pub store: Option<store::Shape>,
    /// The partitions of the store, if it has any.
    pub partitioning: Option<Partitioning>,
    /// The use of the engine's queues and logs, if any.
    pub queues: Option<Workload>,
    /// The remote clients, if any.
    pub fleet: Option<Fleet>,
    /// The bank, if it replaces all other workloads.
    pub bank: Option<Bank>,
    /// The permanent faults that follow the others, if any.
    pub liveness: Option<Liveness>,
    /// The upgrades, if the state machine is a reducer.
    pub upgrades: Option<Upgrades>,
    /// Named groups beside the nodes.
    pub groups: usize,
    /// Interval of heartbeats, in ms.
    pub heartbeat_ms: u64,
    /// Election timeout, in ms.
    pub election_ms: u64,
    /// Commands between snapshots.
    pub snapshot_commands: u64,
    /// Entries kept before a snapshot.
    pub keep_entries: u64,
    /// Size of the log from which it reuses its files, in bytes.
    pub log_bytes: u64,
    /// The longest step, in ms.
    pub tick_ms: u64,
    /// When the faults end, in ms.
    pub duration_ms: u64,
    /// Clients.
    pub clients: usize,
    /// Percentage of operations that are lease reads.
    pub leased: u64,
    /// Registers.
    pub registers: u32,
    /// Longest pause between two operations of a client, in ms.
    pub think_ms: u64,
    /// Largest padding of a command, in bytes.
    pub padding: u64,
    /// Timeout of a client, in ms.
    pub patience_ms: u64,
    /// Percentage of unsynced data that certainly survives a power cut.
    pub survive: u64,
    /// The network without faults.
    pub weather: Weather,
    /// The bandwidth from each host to each other one; `None` is unlimited.
    pub bandwidth: Option<Bandwidth>,
    /// The faults, by time.
    pub faults: Vec<Fault>,
}

impl Plan {
    /// Name of host `index`.
    pub fn name(&self, index: usize) -> String {
        format!("s{index}")
    }

    /// Address of host `index`.
    pub fn address(&self, index: usize) -> String {
        match self.datagrams {
            true => self.name(index),
            false => format!("127.0.0.1:{}", 7_000 + index),
        }
    }

    /// The numbers of the partitions.
    pub fn partitions(&self) -> std::ops::RangeInclusive<u16> {
        1..=self.partitioning.map_or(0, |partitioning| partitioning.partitions)
    }

    /// The replication factor of the partitions.
    pub fn replicas(&self) -> Option<usize> {
        self.partitioning.map(|partitioning| partitioning.replicas).or(self.bank.map(|bank| bank.replicas))
    }

    /// The plan of a seed.
    pub fn new(seed: u64) -> Plan {
        if UPGRADED.contains(&seed) {
            return upgraded::plan(seed);
        }
        if SPACE.contains(&seed) {
            return scarce::plan(seed);
        }
        if LIVENESS.contains(&seed) {
            return lasting::plan(seed);
        }
        if ELASTIC.contains(&seed) {
            return elastic::plan(seed);
        }
        if CONNECTED.contains(&seed) {
            return connected::plan(seed);
        }
        if QUEUED.contains(&seed) {
            return queued::plan(seed);
        }
        if OPERATED.contains(&seed) {
            return operated::plan(seed);
        }
        if PARTITIONED.contains(&seed) {
            return partitioned::plan(seed);
        }
        let rng = &mut Rng::new(seed).split(7);
        let focus = if rng.chance(60) { None } else { rng.pick(&Focus::FAULTS).copied() };
        // Drawn separately, too.
        let lives = Rng::new(seed).split(12).chance(12);
        Plan::build(seed, if lives { Some(Focus::Expiry) } else { focus }, rng)
    }

    /// The plan of a seed with a focus.
    pub fn focused(seed: u64, focus: Focus) -> Plan {
        if focus == Focus::Upgrades {
            return upgraded::plan(seed);
        }
        if focus == Focus::Space {
            return scarce::plan(seed);
        }
        if focus == Focus::Liveness {
            return lasting::plan(seed);
        }
        if focus == Focus::Splits {
            return elastic::plan(seed);
        }
        if focus == Focus::Clients {
            return connected::plan(seed);
        }
        if focus == Focus::Queues {
            return queued::plan(seed);
        }
        if focus == Focus::Operator {
            return operated::plan(seed);
        }
        if focus == Focus::Partitions {
            return partitioned::plan(seed);
        }
        Plan::build(seed, Some(focus), &mut Rng::new(seed).split(8))
    }

    /// A plan with three hosts, some clients, fast disks, a good network and no faults, as a base for tests.
    pub fn calm(seed: u64) -> Plan {
        Plan {
            seed,
            founders: 3,
            hosts: (0..3).map(|host| HostShape { start_ms: 50 * host, drift: 1_000, slow: Slow::default() }).collect(),
            datagrams: false,
            hosting: None,
            store: None,
            partitioning: None,
            queues: None,
            fleet: None,
            bank: None,
            liveness: None,
            upgrades: None,
            groups: 0,
            heartbeat_ms: 50,
            election_ms: 300,
            snapshot_commands: 20,
            keep_entries: 0,
            log_bytes: 64 << 10,
            tick_ms: 5,
            duration_ms: 6_000,
            clients: 6,
            leased: 10,
            registers: 3,
            think_ms: 5,
            padding: 500,
            patience_ms: 2_000,
            survive: 0,
            weather: Weather { delay_ms: 1, jitter_ms: 3, lost: 0, doubled: 0 },
            bandwidth: None,
            faults: Vec::new(),
        }
    }

    fn build(seed: u64, focus: Option<Focus>, rng: &mut Rng) -> Plan {
        let founders = *rng.pick(&[3, 3, 3, 3, 4, 5, 5]).unwrap_or(&3);
        let spares = if rng.chance(25) { rng.range(1, 3) as usize } else { 0 };
        let heartbeat_ms = *rng.pick(&[20, 30, 50, 80]).unwrap_or(&50);
        let duration_ms = rng.range(4_000, 10_000);
        let drifting = rng.chance(50);
        let slow = draw::slow(rng);
        let hosts = (0..founders + spares).map(|host| HostShape {
            start_ms: if host < founders { rng.below(300) } else { 0 },
            drift: if drifting { rng.range(900, 1_101) } else { 1_000 },
            slow: if rng.chance(70) { slow } else { Slow::default() },
        });
        let hosts: Vec<HostShape> = hosts.collect();
        // Drawn separately, so that the rest of a seed's plan does not depend on them.
        let hosting = draw::hosting(&mut Rng::new(seed).split(9)).filter(|_| focus != Some(Focus::Expiry));
        let store = draw::store(&mut Rng::new(seed).split(10), focus == Some(Focus::Expiry));
        let mut plan = Plan {
            seed,
            founders,
            hosts,
            datagrams: rng.chance(25),
            hosting,
            store: store.filter(|_| hosting.is_none()),
            partitioning: None,
            queues: None,
            fleet: None,
            bank: None,
            liveness: None,
            upgrades: None,
            groups: draw::groups(&mut Rng::new(seed).split(14)),
            heartbeat_ms,
            election_ms: heartbeat_ms * rng.range(3, 8),
            snapshot_commands: *rng.pick(&[10, 20, 50, 100, 300]).unwrap_or(&50),
            keep_entries: *rng.pick(&[0, 1, 4, 20, 100]).unwrap_or(&4),
            log_bytes: *rng.pick(&[64 << 10, 64 << 10, 128 << 10, 512 << 10]).unwrap_or(&(64 << 10)),
            tick_ms: rng.range(2, 11),
            duration_ms,
            clients: rng.range(2, 9) as usize,
            leased: 10,
            registers: rng.range(2, 6) as u32,
            think_ms: *rng.pick(&[0, 10, 50, 200]).unwrap_or(&10),
            padding: *rng.pick(&[0, 100, 1_000, 4_000]).unwrap_or(&0),
            patience_ms: rng.range(500, 4_000),
            survive: *rng.pick(&[0, 0, 0, 30, 80]).unwrap_or(&0),
            weather: draw::weather(rng),
            bandwidth: None,
            faults: Vec::new(),
        };
        if let Some(focus) = focus {
            focus.shape(&mut plan, rng);
        }
        let mix = focus.map_or_else(|| draw::mix(rng), |focus| focus.kinds().to_vec());
        plan.faults = draw::faults(&plan, &mix, rng);
        if focus == Some(Focus::Leases) && rng.chance(50) {
            stale::stage(&mut plan, rng);
        }
        if focus == Some(Focus::Expiry) && rng.chance(12) {
            grace::stage(&mut plan);
        }
        if plan.groups > 0 {
            plan.faults.retain(|fault| !fault.kind.is_of_members());
        }
        plan
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { seed, founders, datagrams, heartbeat_ms, election_ms, snapshot_commands, keep_entries, .. } = self;
        writeln!(
            f,
            "seed {seed}: {founders} founders of {} hosts, {} clients, faults until {} ms",
            self.hosts.len(),
            self.clients,
            self.duration_ms
        )?;
        writeln!(
            f,
            "  heartbeat {heartbeat_ms} ms, election {election_ms} ms, snapshot after {snapshot_commands}, keep {keep_entries}, datagrams {datagrams}, steps up to {} ms, padding {}, survive {} %, {:?}",
            self.tick_ms, self.padding, self.survive, self.weather
        )?;
        if let Some(bandwidth) = &self.bandwidth {
            writeln!(f, "  {bandwidth:?}")?;
        }
        if let Some(hosting) = &self.hosting {
            writeln!(f, "  {hosting:?}")?;
        }
        if let Some(store) = &self.store {
            writeln!(f, "  key-value store: {store:?}")?;
        }
        if let Some(partitioning) = &self.partitioning {
            writeln!(f, "  {partitioning:?}")?;
        }
        if let Some(queues) = &self.queues {
            writeln!(f, "  queues and logs: {queues:?}")?;
        }
        if let Some(fleet) = &self.fleet {
            writeln!(f, "  remote clients: {fleet:?}")?;
        }
        if let Some(bank) = &self.bank {
            writeln!(f, "  {bank:?}, timeout {} ms", self.patience_ms)?;
        }
        if let Some(liveness) = &self.liveness {
            writeln!(f, "  {liveness:?}")?;
        }
        if let Some(upgrades) = &self.upgrades {
            writeln!(f, "  {upgrades:?}")?;
        }
        if self.groups > 0 {
            writeln!(f, "  {} groups beside the nodes", self.groups)?;
        }
        for (index, host) in self.hosts.iter().enumerate() {
            writeln!(f, "  host {index}: {host:?}")?;
        }
        self.faults.iter().try_for_each(|fault| writeln!(f, "  {:>6} {:?}", fault.at, fault.kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_seed_has_one_plan_and_all_kinds_come() {
        assert_eq!(Plan::new(5), Plan::new(5));
        assert_ne!(Plan::new(5), Plan::new(6));
        let names: BTreeSet<&str> =
            (0..2_000).flat_map(|seed| Plan::new(seed).faults).map(|fault| fault.kind.name()).collect();
        assert!(names.len() >= 32, "{names:?}");
        let hosted = (0..2_000).filter(|seed| Plan::new(*seed).hosting.is_some()).count();
        assert!((350..550).contains(&hosted), "almost one of four: {hosted}");
        let stored = (0..2_000).filter(|seed| Plan::new(*seed).store.is_some()).count();
        assert!((400..600).contains(&stored), "one of four: {stored}");
        let beside: BTreeSet<usize> = (0..2_000).map(|seed| Plan::new(seed).groups).collect();
        assert_eq!(beside, (0..=3).collect());
        for seed in 0..200 {
            let plan = Plan::new(seed);
            assert!(plan.store.is_none() || plan.hosting.is_none());
            assert!(Plan::focused(seed, Focus::Expiry).store.is_some());
            assert!(plan.hosts.len() >= 3 && plan.hosts.len() <= 7);
            assert!(plan.faults.is_sorted_by_key(|fault| fault.at));
            assert!(plan.faults.iter().all(|fault| fault.at < plan.duration_ms));
        }
    }
}
