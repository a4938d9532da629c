//! Draws the plans with an operator.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{Data, Fault, Kind, Outage, Plan, Procedure, Servers, Starts, draw};
use crate::partitioned::Partitioning;
use crate::store;

/// The seeds with an operator. Every fourth has partitions, and every fifth ends with read replicas.
pub const OPERATED: Range<u64> = 800_000_001..900_000_000;

/// The time after the start of a procedure in which faults hit it, in ms.
const ROUND_MS: u64 = 2_000;

/// A lightly loaded cluster with a few procedures, most of them under faults.
pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(17);
    let partitioned = seed.is_multiple_of(4);
    let disasters = rng.chance(35);
    let mut plan = Plan::build(seed, None, rng);
    plan.hosts.resize(plan.founders + 1, plan.hosts[0]);
    (plan.groups, plan.clients, plan.think_ms, plan.padding) = (0, 3, 200, plan.padding.min(1_000));
    (plan.heartbeat_ms, plan.election_ms, plan.tick_ms) = (100, rng.range(300, 450), rng.range(8, 21));
    if partitioned || disasters {
        plan.hosting = None;
        plan.store = Some(store::Shape { session_ms: 2_000, owners: 0, think_ms: 200, lost: 50 * rng.below(3) });
    }
    plan.partitioning = partitioned.then(|| Partitioning {
        partitions: rng.range(1, 3) as u16,
        replicas: *rng.pick(&[1, 2, 3, 3, 3]).unwrap_or(&3),
        replace_after_ms: *rng.pick(&[2_500, 1_800_000]).unwrap_or(&2_500),
        think_ms: 200,
    });
    let mut procedures = if disasters { disaster(partitioned, rng) } else { vec![relocation(&plan, rng)] };
    for _ in 0..rng.below(3) {
        procedures.insert(rng.below(procedures.len() as u64 + 1) as usize, routine(&plan, rng));
    }
    if seed.is_multiple_of(5) {
        plan.hosts.push(plan.hosts[0]);
        let outage = *rng.pick(&Outage::ALL).unwrap_or(&Outage::Killed);
        procedures.push(Procedure::ReadReplicas { outage, ms: rng.below(6_000) });
    }
    let mix = draw::mix(rng);
    (plan.faults, plan.duration_ms) = (Vec::new(), 0);
    // The first round has no procedure: its faults hit the bootstrap.
    for procedure in [None].into_iter().chain(procedures.into_iter().map(Some)) {
        let at = plan.duration_ms;
        plan.faults.extend(procedure.map(|procedure| Fault { at, kind: Kind::Operate(procedure) }));
        for _ in 0..rng.below(4) {
            let kind = draw::kind(&plan, *rng.pick(&mix).unwrap_or(&0), rng);
            plan.faults.push(Fault { at: at + rng.below(ROUND_MS), kind });
        }
        if partitioned && rng.chance(50) {
            let kind = Kind::Move { via: draw::who(rng), choice: rng.next_u64() };
            plan.faults.push(Fault { at: at + ROUND_MS - 1, kind });
        }
        plan.duration_ms += ROUND_MS;
    }
    plan.faults.retain(|fault| match fault.kind {
        // The operator removes members, and waits for the result.
        Kind::Remove { .. } => false,
        // A restore takes its revisions from the wall clock, which must be right.
        Kind::Jump { .. } => !disasters,
        _ => true,
    });
    plan.faults.sort_by_key(|fault| fault.at);
    plan
}

pub(super) fn starts(rng: &mut Rng) -> Starts {
    Starts {
        order: rng.below(120),
        apart_ms: *rng.pick(&[0, 100, 600, 600, 2_000]).unwrap_or(&0),
        pause_ms: if rng.chance(50) { rng.range(500, 3_000) } else { 0 },
    }
}

fn relocation(plan: &Plan, rng: &mut Rng) -> Procedure {
    let servers = match rng.below(4) {
        0 => Servers::One(draw::who(rng)),
        1 => Servers::Several,
        _ => Servers::All,
    };
    let data = match rng.below(8) {
        0 => Data::Original,
        1..4 => Data::Clean,
        4..6 => Data::Killed,
        _ => Data::Stale,
    };
    // Datagrams are addressed by name.
    let readdress = !plan.datagrams && servers != Servers::Several && (data == Data::Original || rng.chance(35));
    Procedure::Relocate { servers, data, readdress, starts: starts(rng) }
}

fn routine(plan: &Plan, rng: &mut Rng) -> Procedure {
    let who = draw::who(rng);
    match rng.below(6) {
        0 if plan.founders > 3 => Procedure::Retire { who },
        0 | 1 => Procedure::Replace { who, dead: rng.chance(50) },
        2 | 3 if plan.store.is_some() => Procedure::Stray { who },
        _ => relocation(plan, rng),
    }
}

/// A backup, then one or two losses of the cluster. `recover` refuses partitions.
fn disaster(partitioned: bool, rng: &mut Rng) -> Vec<Procedure> {
    let losses = (0..rng.range(1, 3)).map(|_| match !partitioned && rng.chance(40) {
        true => Procedure::Recover { who: draw::who(rng), starts: starts(rng) },
        false => Procedure::Restore { extra: *rng.pick(&[0, 0, 0, 1, 2]).unwrap_or(&0), starts: starts(rng) },
    });
    [Procedure::Backup].into_iter().chain(losses).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_procedure_is_drawn_with_and_without_partitions() {
        let count = |partitioned: bool| {
            let plans = OPERATED.take(1_000).map(Plan::new).filter(|plan| plan.partitioning.is_some() == partitioned);
            let names = plans.flat_map(|plan| plan.faults).map(|fault| fault.kind.name());
            names.filter(|name| name.starts_with("operator")).collect::<BTreeSet<_>>().len()
        };
        assert_eq!((count(false), count(true)), (14, 13), "all but recover work with partitions");
    }
}
