//! Draws the plans with partitions.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{Fault, Focus, HostShape, Kind, Plan, Who, draw};
use crate::partitioned::{PARTITIONS_MAX, Partitioning};
use crate::store;

/// The seeds whose store has partitions.
pub const PARTITIONED: Range<u64> = 900_000_001..1_000_000_000;

/// Faults begin so much later in most plans, in ms, when the partitions are bootstrapped.
const BOOTSTRAPPED_MS: u64 = 1_500;

/// An ordinary plan for three to six hosts, with partitions, moves, and servers that stay away.
pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(15);
    let focus = rng.pick(&Focus::FAULTS).copied().filter(|focus| *focus != Focus::Damage && rng.chance(70));
    let mut plan = Plan::build(seed, focus, rng);
    plan.hosts.resize(rng.range(plan.founders as u64, 7) as usize, HostShape { start_ms: 0, ..plan.hosts[0] });
    (plan.hosting, plan.groups, plan.clients, plan.think_ms) = (None, 0, 2, 200);
    // Most of the work is heartbeats.
    (plan.heartbeat_ms, plan.election_ms, plan.tick_ms) = (100, rng.range(300, 450), rng.range(8, 21));
    plan.store = Some(store::Shape { session_ms: 2_000, owners: 0, think_ms: 200, lost: 50 * rng.below(3) });
    plan.partitioning = Some(Partitioning {
        partitions: 1 + rng.below(PARTITIONS_MAX.into()) as u16,
        replicas: *rng.pick(&[1, 2, 3, 3, 3, 3, 3, 3]).unwrap_or(&3),
        replace_after_ms: *rng.pick(&[1_000, 2_500, 1_800_000]).unwrap_or(&1_000),
        think_ms: *rng.pick(&[20, 60, 150]).unwrap_or(&60),
    });
    let mut mix = focus.map_or_else(|| draw::mix(rng), |focus| focus.kinds().to_vec());
    mix.extend(Focus::Partitions.kinds());
    plan.faults = draw::faults(&plan, &mix, rng);
    for _ in 0..rng.below(7) {
        plan.faults.push(Fault { at: rng.range(600, plan.duration_ms), kind: mover(rng) });
    }
    // Time for moves to get somewhere between the faults.
    plan.faults.iter_mut().for_each(|fault| fault.at += fault.at / 2);
    plan.duration_ms += plan.duration_ms / 2;
    plan.faults.sort_by_key(|fault| fault.at);
    if rng.chance(75) {
        plan.faults.iter_mut().for_each(|fault| fault.at += BOOTSTRAPPED_MS);
        plan.duration_ms += BOOTSTRAPPED_MS;
    }
    plan
}

/// Something that makes replicas move.
fn mover(rng: &mut Rng) -> Kind {
    let who = Who::Any(rng.below(100));
    let ms = rng.range(3_000, 7_000);
    match rng.below(8) {
        0 => Kind::Crash { who, power: true, down_ms: ms },
        1 => Kind::Remove { who, ms },
        _ => Kind::Move { via: who, choice: rng.next_u64() },
    }
}
