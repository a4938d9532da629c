//! Plans in which a former leader could answer reads from its old state. Faults drawn at random hardly ever get there:
//! the others must have acknowledged a write before the leader notices anything, and it must have clients that are not
//! stuck in earlier operations.

use quorate_linear::rng::Rng;

use super::{Fault, Kind, Plan};
use crate::chance::Slow;
use crate::network::Weather;

const ELECTION_MS: u64 = 400;
/// From one loss of a leader to the next, in which the cluster recovers.
const APART_MS: u64 = 6 * ELECTION_MS;

/// Turns `plan` into one with many clients, mostly idle, on a fast cluster that loses its leader repeatedly.
pub(super) fn stage(plan: &mut Plan, rng: &mut Rng) {
    plan.hosts.truncate(plan.founders);
    plan.hosts.iter_mut().for_each(|host| host.slow = Slow::default());
    (plan.heartbeat_ms, plan.election_ms, plan.patience_ms) = (80, ELECTION_MS, 2 * ELECTION_MS);
    (plan.clients, plan.think_ms, plan.leased, plan.registers) = (30, ELECTION_MS, 30, 2);
    (plan.tick_ms, plan.padding, plan.datagrams) = (2, 0, false);
    plan.weather = Weather { jitter_ms: 1, ..Weather::CALM };
    let times = (3 * ELECTION_MS..plan.duration_ms - 5 * ELECTION_MS).step_by(APART_MS as usize);
    plan.faults = times.map(|at| Fault { at, kind: loss(rng) }).collect();
}

fn loss(rng: &mut Rng) -> Kind {
    if rng.chance(50) { Kind::Outdated { ms: 3 * ELECTION_MS } } else { Kind::Heirs { ms: 2 * ELECTION_MS } }
}
