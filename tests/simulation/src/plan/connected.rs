//! Draws the plans with remote clients.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{Fault, Focus, Kind, Plan, Who, draw, partitioned};
use crate::chance::Slow;
use crate::remote::{ClientFault, Fleet};
use crate::store;

/// The seeds with remote clients. Every fourth has partitions, and every eighth a hosted state machine.
pub const CONNECTED: Range<u64> = 600_000_001..700_000_000;

/// Most clients have connected by this time, in ms.
const CONNECTED_MS: u64 = 1_500;

/// No run applies so many commands, so it takes no snapshot.
const KEEPING_COMMANDS: u64 = 1_000_000;

impl Plan {
    /// Whether all servers keep their caches of results throughout.
    pub(crate) fn keeps_results(&self) -> bool {
        let is_flap = |fault: &Fault| matches!(fault.kind, Kind::Client { fault: ClientFault::Flap, .. });
        self.snapshot_commands >= KEEPING_COMMANDS && self.faults.iter().all(is_flap)
    }
}

pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(40);
    let mut plan = if seed.is_multiple_of(4) { partitioned::plan(seed) } else { undivided(seed, rng) };
    if let Some(partitioning) = &mut plan.partitioning {
        partitioning.think_ms = 400;
    }
    let fleet =
        Fleet { applications: rng.range(2, 5) as usize, think_ms: rng.range(25, 100), ttl_ms: rng.range(2_000, 4_000) };
    plan.fleet = Some(fleet);
    for _ in 0..rng.range(3, 10) {
        let at = rng.range(CONNECTED_MS, plan.duration_ms);
        plan.faults.extend(episode(fleet, rng).into_iter().map(|(after, kind)| Fault { at: at + after, kind }));
    }
    // Other faults nearly always disrupt this scenario, so some seeds have nothing else.
    if seed % 16 == 6 {
        let back = fleet.ttl_ms + 4_000;
        let staged = |application: usize| {
            let at = 2_500 + application as u64 * (back + 1_500);
            straggler(application, back).into_iter().map(move |(after, kind)| Fault { at: at + after, kind })
        };
        plan.faults = (0..fleet.applications).flat_map(staged).collect();
    }
    // Responses are lost while several batches are in flight, but the servers keep all results.
    if seed % 16 == 10 {
        (plan.snapshot_commands, plan.log_bytes) = (KEEPING_COMMANDS, 64 << 20);
        plan.fleet = Some(Fleet { think_ms: 15, ..fleet });
        let flap = |application| Kind::Client { application, fault: ClientFault::Flap, ms: 3_000 };
        plan.faults = (0..fleet.applications).map(|number| Fault { at: 3_000, kind: flap(number) }).collect();
    }
    plan.faults.sort_by_key(|fault| fault.at);
    plan.duration_ms = plan.faults.iter().map(|fault| fault.at + 1_000).fold(plan.duration_ms, u64::max);
    plan
}

fn undivided(seed: u64, rng: &mut Rng) -> Plan {
    let focus = rng.pick(&Focus::FAULTS).copied().filter(|_| rng.chance(50));
    let mut plan = Plan::build(seed, focus, rng);
    (plan.hosting, plan.store, plan.groups, plan.clients, plan.think_ms) = (None, None, 0, 1, 300);
    (plan.heartbeat_ms, plan.election_ms, plan.tick_ms) = (100, rng.range(300, 450), rng.range(8, 21));
    plan.snapshot_commands *= 4;
    plan.duration_ms += 8_000;
    if seed % 8 == 3 {
        plan.hosting = std::iter::repeat_with(|| draw::hosting(rng)).flatten().next();
    } else {
        plan.store = Some(store::Shape { session_ms: 2_000, owners: 0, think_ms: 200, lost: 50 * rng.below(3) });
    }
    let mix = focus.map_or_else(|| draw::mix(rng), |focus| focus.kinds().to_vec());
    plan.faults = draw::faults(&plan, &mix, rng);
    plan
}

/// One fault of an application, or a few that belong together, each with its delay in ms.
fn episode(fleet: Fleet, rng: &mut Rng) -> Vec<(u64, Kind)> {
    let application = rng.below(fleet.applications as u64) as usize;
    let client = |fault, ms| Kind::Client { application, fault, ms };
    let short = rng.range(100, 2_000);
    let expired = fleet.ttl_ms + rng.range(500, 2_000);
    let any = if rng.chance(50) { short } else { expired };
    let single = match rng.below(16) {
        0 => client(ClientFault::Kill, short),
        1 => client(ClientFault::PowerCut, short),
        2 => client(ClientFault::Close, short),
        3 | 4 => client(ClientFault::Pause, any),
        5 => client(ClientFault::Idle, expired),
        6 | 7 => client(ClientFault::Flap, short),
        8 | 9 => client(ClientFault::Deaf, any),
        10 => client(ClientFault::Mute, any),
        11 => client(ClientFault::GatewayKilled, short),
        12 => client(ClientFault::GatewayIsolated, any),
        // The client keeps failing over while a server lags.
        13 | 14 => {
            let slow = Slow { apply_ms: 600, ..Slow::default() };
            let lag = Kind::SlowDisk { who: Who::Follower(rng.below(100)), slow, ms: 3_000 };
            return vec![(0, lag), (0, client(ClientFault::Flap, 3_000))];
        }
        _ => return straggler(application, expired + 2_500),
    };
    vec![(0, single)]
}

/// A gateway forwards a command after `back` ms, when its registration has been replaced by one that is still unused.
fn straggler(application: usize, back: u64) -> Vec<(u64, Kind)> {
    let client = |fault, ms| Kind::Client { application, fault, ms };
    vec![
        (0, client(ClientFault::GatewayIsolated, back)),
        (200, client(ClientFault::GatewaySuspended, back - 200)),
        (200, client(ClientFault::Flap, 400)),
        (200, client(ClientFault::Idle, back + 500)),
        (back - 500, client(ClientFault::Impatient, 1)),
    ]
}
