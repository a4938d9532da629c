//! Draws the plans of the liveness mode.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{HostShape, Plan, draw};
use crate::chance::Slow;
use crate::liveness::{LastingFault, Liveness};
use crate::store;

/// The seeds with permanent faults.
pub const LIVENESS: Range<u64> = 400_000_001..500_000_000;

/// The ordinary faults that come first: all but those that change the members, and shutdowns, which cannot be called
/// off.
const KINDS: [u64; 19] = [0, 1, 2, 3, 4, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19];
/// The cluster has formed by this time, in ms.
const FORMED_MS: u64 = 2_000;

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
}

/// The seeds take turns with the first permanent fault. Half of them have ordinary faults before it.
pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(50);
    let fault = |number: u64| LastingFault::ALL[number as usize % LastingFault::ALL.len()].0;
    let servers = rng.range(3, 8);
    let most = (servers - 1) / 2;
    let faulty = if rng.chance(70) { most } else { rng.range(1, most + 1) };
    let faults = (0..faulty).map(|place| fault(if place == 0 { seed } else { rng.below(1 << 16) })).collect();
    let mut plan = Plan::lasting(seed, servers as usize, Liveness { faults, hits_leader: rng.chance(80) });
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
    plan.duration_ms = rng.range(1_500, 4_000);
    if rng.chance(50) {
        plan.faults = draw::faults(&plan, &KINDS, rng);
        plan.faults.iter_mut().for_each(|fault| fault.at += FORMED_MS);
    }
    plan.duration_ms += FORMED_MS;
    plan
}
