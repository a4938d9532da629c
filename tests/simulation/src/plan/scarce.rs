//! Draws the plans in which the cluster runs out of space.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{HostShape, Plan, draw};
use crate::liveness::{Filling, Liveness, Scarce};

/// The seeds with runaway writers.
pub const SPACE: Range<u64> = 300_000_001..400_000_000;

/// Crashes, pauses, broken links, slow disks, transfers of leadership and snapshots.
const KINDS: [u64; 14] = [0, 1, 2, 3, 4, 6, 7, 9, 10, 15, 18, 18, 19, 23];
/// A small disk has this much for the root group, and half of it for each partition.
const DISK_BYTES: u64 = 512 << 10;

/// The seeds take turns with what runs out and with partitions, so any 12 have all pairs. Most have ordinary faults.
pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(60);
    let partitioned = seed.is_multiple_of(3);
    // With more servers than replicas, equal disks would not fill at once.
    let servers = if partitioned { 3 } else { *rng.pick(&[3, 3, 4, 5]).unwrap_or(&3) };
    let scarce = match seed % 4 {
        0 => Scarce::OneDisk(rng.below(servers) as usize),
        2 => Scarce::OtherDisks(rng.below(servers) as usize),
        3 => Scarce::Quota,
        _ => Scarce::Disks,
    };
    // The more there is to fill, the longer small values would take.
    let sizes: &[usize] = match scarce {
        Scarce::OneDisk(_) => &[4_000],
        _ if partitioned => &[500, 4_000],
        _ => &[50, 500, 4_000],
    };
    let value_bytes = *rng.pick(sizes).unwrap_or(&500);
    let pipelined = if value_bytes < 100 { 8 } else { rng.range(1, 9) as usize };
    let mut plan = Plan::lasting(seed, servers as usize, Liveness::default());
    if partitioned {
        plan = plan.with_partitions();
    }
    if rng.chance(50) {
        plan = plan.with_clients();
    }
    let disk_bytes = DISK_BYTES + DISK_BYTES / 2 * plan.partitions().count() as u64;
    let filling = Some(Filling { scarce, disk_bytes, value_bytes, pipelined, filled_late: None });
    plan.liveness = Some(Liveness { filling, ..Liveness::default() });
    for host in &mut plan.hosts {
        *host = HostShape { start_ms: rng.below(300), drift: rng.range(900, 1_101), slow: draw::slow(rng) };
    }
    (plan.datagrams, plan.weather) = (rng.chance(30), draw::weather(rng));
    let formed_ms = plan.formed_ms();
    plan.duration_ms = rng.range(2_500, 6_000);
    if rng.chance(75) {
        plan.faults = draw::faults(&plan, &KINDS, rng);
        plan.faults.iter_mut().for_each(|fault| fault.at += formed_ms);
    }
    plan.duration_ms += formed_ms;
    plan
}
