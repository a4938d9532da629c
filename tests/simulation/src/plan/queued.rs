//! Draws the plans with queues and logs.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{Fault, Focus, Kind, Plan, Who, draw};
use crate::queues::Workload;
use crate::store;

/// The seeds whose clients use the engine's queues and logs.
pub const QUEUED: Range<u64> = 700_000_001..800_000_000;

/// An ordinary plan that lasts long enough for delays and retention, with more crashes and clock jumps.
pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(30);
    let focus = rng.pick(&Focus::FAULTS).copied().filter(|_| rng.chance(50));
    let mut plan = Plan::build(seed, focus, rng);
    (plan.hosting, plan.groups, plan.clients, plan.think_ms) = (None, 0, 1, 200);
    (plan.heartbeat_ms, plan.election_ms, plan.tick_ms) = (100, rng.range(300, 450), rng.range(8, 21));
    plan.snapshot_commands *= 4;
    plan.duration_ms += 8_000;
    let session_ms = 500 * rng.range(2, 5);
    let owners = rng.below(2) as usize;
    plan.store = Some(store::Shape { session_ms, owners, think_ms: 200, lost: 50 * rng.below(3) });
    // With only logs and no owners, nothing but retention keeps the clock ticking.
    plan.queues = Some(Workload { think_ms: rng.range(15, 80), logs: *rng.pick(&[0, 40, 40, 100]).unwrap_or(&40) });
    let mut mix = focus.map_or_else(|| draw::mix(rng), |focus| focus.kinds().to_vec());
    mix.extend(Focus::Queues.kinds());
    plan.faults = draw::faults(&plan, &mix, rng);
    // Ordinary jumps are so large that the clock never passes a tick twice.
    for _ in 0..rng.below(5) {
        let kind = Kind::Jump { who: draw::who(rng), by_ms: rng.below(8_000) as i64 - 4_000 };
        plan.faults.push(Fault { at: rng.range(600, plan.duration_ms), kind });
    }
    if rng.chance(25) {
        let kind = Kind::Jump { who: Who::Leader, by_ms: -24 * 3_600_000 };
        plan.faults.push(Fault { at: rng.range(4_000, plan.duration_ms), kind });
    }
    plan.faults.sort_by_key(|fault| fault.at);
    plan
}
