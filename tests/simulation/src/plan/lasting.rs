//! Draws the plans of the liveness mode.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{HostShape, Plan, draw};
use crate::chance::Slow;
use crate::liveness::{Filling, Flood, LastingFault, Liveness};
use crate::partitioned::Partitioning;
use crate::process::Hosting;
use crate::remote::Fleet;
use crate::store;

/// The seeds with permanent faults.
pub const LIVENESS: Range<u64> = 400_000_001..500_000_000;

/// The ordinary faults that come first: all but those that change the members, and shutdowns, which cannot be called
/// off.
const KINDS: [u64; 19] = [0, 1, 2, 3, 4, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19];
/// The cluster has usually formed by this time, in ms.
const FORMED_MS: u64 = 2_000;
/// Partitions take this much longer, in ms.
const BOOTSTRAP_MS: u64 = 1_500;
const PARTITIONS: u16 = 3;

impl Plan {
    /// A calm plan of `servers` with the store and the default timeouts, which ends with the faults of `liveness`.
    pub fn lasting(seed: u64, servers: usize, liveness: Liveness) -> Plan {
        Plan {
            founders: servers,
            hosts: vec![HostShape { start_ms: 0, drift: 1_000, slow: Slow::default() }; servers],
            store: Some(store::Shape { session_ms: 10_000, owners: 0, think_ms: 500, lost: 0 }),
            liveness: Some(liveness),
            heartbeat_ms: 100,
            election_ms: 500,
            tick_ms: 20,
            snapshot_commands: 300,
            keep_entries: 100,
            duration_ms: FORMED_MS,
            clients: 2,
            think_ms: 500,
            ..Plan::calm(seed)
        }
    }

    /// When the cluster of a liveness plan has usually formed, in ms. No fault comes earlier.
    pub fn formed_ms(&self) -> u64 {
        FORMED_MS + self.partitioning.map_or(0, |_| BOOTSTRAP_MS)
    }

    /// How the cluster runs out of space, if it does.
    pub fn filling(&self) -> Option<Filling> {
        self.liveness.as_ref()?.filling
    }

    /// Adds remote clients to a liveness plan: one that uses every service, one that only reads, and one for a flood.
    pub fn with_clients(self) -> Plan {
        let floods = self.liveness.as_ref().is_some_and(|liveness| liveness.flood.is_some());
        Plan { fleet: Some(Fleet { applications: 2 + usize::from(floods), think_ms: 500, ttl_ms: 40_000 }), ..self }
    }

    /// Divides the store of a liveness plan. No replica is replaced during the run.
    pub fn with_partitions(self) -> Plan {
        let partitioning =
            Partitioning { partitions: PARTITIONS, replicas: 3, replace_after_ms: 1_800_000, think_ms: 1_000 };
        Plan { partitioning: Some(partitioning), duration_ms: self.duration_ms + BOOTSTRAP_MS, ..self }
    }

    /// Replaces the store of a liveness plan with a state machine in a host that keeps up.
    pub fn with_host(self) -> Plan {
        let window = 16;
        let most = 100;
        let snapshot_ms = 200;
        let timeout_ms = 5_000;
        let hosting =
            Hosting { window, most, pauses: 2, pause_ms: 50, snapshot_ms, refused: 0, forgotten: 0, timeout_ms };
        Plan { hosting: Some(hosting), store: None, ..self }
    }
}

/// The seeds take turns with the 15 first permanent faults, and with 16 settings, so any 240 have all pairs. Half of
/// them have ordinary faults before.
pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(50);
    let setting = seed % 16;
    let fault = |number: u64| LastingFault::ALL[number as usize % LastingFault::ALL.len()].0;
    let partition = matches!(setting, 12 | 13).then(|| 1 + rng.below(PARTITIONS.into()) as u16);
    let flood = match setting {
        4 => Some(Flood::Backlog),
        8 => Some(Flood::Upload),
        9 => Some(Flood::Download),
        10 => Some(Flood::Greedy),
        _ => None,
    };
    // Only five servers or more can lose a partition and keep the root group. Floods cost more with every replica.
    let servers = match (partition, flood) {
        (Some(_), _) => rng.range(5, 7),
        (_, Some(_)) => rng.range(3, 6),
        _ => *rng.pick(&[3, 3, 3, 4, 4, 5, 5, 5, 6, 7]).unwrap_or(&3),
    };
    let most = (servers - 1) / 2;
    let faulty = if rng.chance(70) || partition.is_some() { most } else { rng.range(1, most + 1) };
    let faults = (0..faulty).map(|place| fault(if place == 0 { seed } else { rng.below(1 << 16) })).collect();
    // It takes five times as long. 7 has no factor in common with the numbers of faults and settings.
    let stability = flood.is_none() && (matches!(setting, 11..=13) || seed.is_multiple_of(7));
    let liveness = Liveness { faults, hits_leader: rng.chance(80), partition, flood, filling: None, stability };
    let mut plan = Plan::lasting(seed, servers as usize, liveness);
    for host in &mut plan.hosts {
        *host = HostShape { start_ms: rng.below(300), drift: rng.range(900, 1_101), slow: draw::slow(rng) };
    }
    if rng.chance(25) {
        (plan.heartbeat_ms, plan.election_ms, plan.tick_ms) = (200, 1_000, 40);
    }
    if let Some(store) = &mut plan.store {
        (store.owners, store.lost) = (rng.below(3) as usize, 50 * rng.below(3));
    }
    (plan.datagrams, plan.weather) = (rng.chance(50), draw::weather(rng));
    plan = match setting {
        3 => Plan { groups: 1, ..plan },
        5..=10 => plan.with_clients(),
        11 | 12 => plan.with_partitions(),
        13 => plan.with_partitions().with_clients(),
        14 => plan.with_host(),
        15 => plan.with_host().with_clients(),
        _ => plan,
    };
    if let (Some(store), Some(_)) = (&mut plan.store, plan.partitioning) {
        // Their keys would be in different partitions.
        store.owners = 0;
    }
    let formed_ms = plan.formed_ms();
    plan.duration_ms = rng.range(1_500, 4_000);
    if rng.chance(50) {
        plan.faults = draw::faults(&plan, &KINDS, rng);
        plan.faults.iter_mut().for_each(|fault| fault.at += formed_ms);
    }
    plan.duration_ms += formed_ms;
    plan
}
