//! Draws the plans in which a bank runs while its store is split.

use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{Fault, HostShape, Kind, Plan, Who, draw};
use crate::bank::keys::ACCOUNTS;
use crate::bank::{Bank, CommitRace, Disruption, Incident, Split, SplitRace, Target};
use crate::chance::Slow;
use crate::network::Weather;
use crate::remote::{ClientFault, Fleet};
use crate::store;

/// The seeds with splits. One in four stages races, one in eight has no faults, and one in sixteen has a recovery.
pub const ELASTIC: Range<u64> = 500_000_001..600_000_000;

/// The bank has some data by this time, in ms.
const WARM_MS: u64 = 1_500;
/// The numbers in [`draw::kind`] of the faults that hit at random times.
const KINDS: [u64; 14] = [0, 1, 2, 4, 5, 6, 7, 9, 11, 13, 15, 15, 18, 23];

fn one_of<T: Copy, const N: usize>(rng: &mut Rng, all: [T; N]) -> T {
    all[rng.below(N as u64) as usize]
}

pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(50);
    let calm = seed % 8 == 1;
    let disaster = seed % 16 == 2;
    // In a disaster, the root group must keep its quorum.
    let (hosts, replicas) = match disaster {
        true => one_of(rng, [(3, 2), (5, 3)]),
        false => (if calm { 3 } else { one_of(rng, [3, 3, 3, 3, 3, 3, 4, 5]) }, one_of(rng, [1, 1, 2, 3, 3])),
    };
    let bank = Bank {
        partitions: one_of(rng, [0, 0, 0, 1, 1, 2, 2, 3]),
        replicas,
        split_bytes: (!disaster && rng.chance(20)).then(|| rng.range(2_500, 5_000)),
        think_ms: one_of(rng, [40, 80, 120]) * hosts,
        calm,
        disaster,
    };
    let mut plan = Plan {
        hosts: (0..hosts).map(|_| host(rng)).collect(),
        bank: Some(bank),
        store: Some(store::Shape { session_ms: 1_500, owners: 0, think_ms: 0, lost: 50 * rng.below(3) }),
        fleet: Some(Fleet { applications: rng.range(1, 3) as usize, think_ms: 0, ttl_ms: rng.range(2_000, 6_000) }),
        clients: 0,
        heartbeat_ms: 150,
        election_ms: rng.range(450, 600),
        tick_ms: rng.range(10, 22),
        snapshot_commands: one_of(rng, [30, 100, 1_000]),
        keep_entries: if calm { 1_000 } else { one_of(rng, [0, 4, 100]) },
        // This also sets the size of a split's pages.
        log_bytes: one_of(rng, [64 << 10, 64 << 10, 256 << 10]),
        duration_ms: rng.range(3_500, 4_500),
        patience_ms: if calm { 8_000 } else { one_of(rng, [700, 2_000, 4_000, 6_000]) },
        weather: Weather { delay_ms: 0, jitter_ms: one_of(rng, [0, 2, 10]), lost: 0, doubled: 0 },
        ..Plan::calm(seed)
    };
    if seed.is_multiple_of(4) {
        return stage(plan, bank, rng);
    }
    let mut kinds: Vec<Kind> = (plan.founders..plan.hosts.len()).map(|host| Kind::Grow { host }).collect();
    if !calm {
        kinds.extend((0..rng.range(1, 3)).map(|_| fault(&plan, rng)));
    }
    plan.faults = kinds.into_iter().map(|kind| Fault { at: rng.range(WARM_MS, plan.duration_ms), kind }).collect();
    let mut accounts: Vec<usize> = (2..ACCOUNTS).collect();
    accounts.sort_by_cached_key(|_| rng.next_u64());
    let splits = if seed % 32 == 31 { 5 } else { one_of(rng, [1, 1, 1, 2]) };
    for account in accounts.into_iter().take(splits) {
        plan.faults.push(Fault { at: WARM_MS + rng.below(500), kind: Kind::Split(split(account, calm, rng)) });
    }
    if calm {
        // Few clients would get their former incarnations in a new partition by chance.
        plan.fleet = plan.fleet.map(|fleet| Fleet { applications: 3, ..fleet });
    } else if replicas == 3 && !disaster && rng.chance(40) {
        let kind = Kind::Wipe { who: Who::Any(rng.below(100)), down_ms: rng.range(1, 1_000) };
        plan.faults.push(Fault { at: rng.range(WARM_MS, plan.duration_ms), kind });
    }
    plan.faults.sort_by_key(|fault| fault.at);
    plan
}

/// Any seven such plans in a row have all races, and 42 have all pairs.
fn stage(mut plan: Plan, bank: Bank, rng: &mut Rng) -> Plan {
    use CommitRace::{
        CoordinatorDies, LateDecision, LostDecision, LostFinish, ParticipantRestarts, SlowBackup, StaleReplica,
    };
    use SplitRace::{CancelAfterCopy, CancelAfterSeal, IntentAtSeal, LateCommands, LateRoutes, LateWatch};
    let commits =
        [LostDecision, ParticipantRestarts, LateDecision, LostFinish, SlowBackup, CoordinatorDies, StaleReplica];
    let splits = [LateCommands, LateWatch, LateRoutes, IntentAtSeal, CancelAfterCopy, CancelAfterSeal];
    let number = (plan.seed - ELASTIC.start) as usize / 4;
    let commit = commits[number % commits.len()];
    let kind = Kind::Races(commit, splits[number % splits.len()]);
    plan.faults = vec![Fault { at: WARM_MS, kind }];
    // Elections and further faults vary a race, but can also prevent it.
    let exact = (number / commits.len()) % 5 < 2;
    let replicas = match commit {
        StaleReplica => 3,
        _ if exact => 1,
        _ => bank.replicas,
    };
    plan.hosts.truncate(plan.founders);
    plan.bank = Some(Bank { partitions: 2, replicas, split_bytes: None, ..bank });
    plan.patience_ms = plan.patience_ms.max(4_000);
    if !exact {
        plan.faults.push(Fault { at: rng.range(WARM_MS, 2 * plan.duration_ms), kind: fault(&plan, rng) });
    }
    plan
}

fn host(rng: &mut Rng) -> HostShape {
    let slow = Slow { log_ms: rng.below(3), apply_ms: one_of(rng, [0, 0, 3, 20]), ..Slow::default() };
    HostShape { start_ms: rng.below(50), drift: rng.range(950, 1_051), slow }
}

fn split(account: usize, calm: bool, rng: &mut Rng) -> Split {
    let incident = match rng.below(if calm { 3 } else { 9 }) {
        0 => Incident::Cancel,
        1 | 2 => Incident::Backup,
        _ => {
            let (disruption, ms) = outage(rng);
            let target = one_of(rng, [Target::Root, Target::Parent, Target::Child, Target::Child, Target::Coordinator]);
            Incident::Fault(target, disruption, ms)
        }
    };
    let last = if incident == Incident::Cancel { "copying" } else { "purging" };
    let phase = one_of(rng, ["starting", "copying", "sealing", "sealing", last]);
    Split { account, phase, after_ms: rng.below(4) * rng.below(50), incident }
}

/// The longest outages outlast the time after which a participant aborts a transaction.
fn outage(rng: &mut Rng) -> (Disruption, u64) {
    use Disruption::{Deaf, Kill, Mute, Pause, PowerCut};
    (one_of(rng, [Kill, PowerCut, Pause, Mute, Deaf]), one_of(rng, [1, 700, 1_200, 3_000]) + rng.below(300))
}

fn fault(plan: &Plan, rng: &mut Rng) -> Kind {
    use ClientFault::{Close, Deaf, Flap, GatewayIsolated};
    let (disruption, ms) = outage(rng);
    match rng.below(10) {
        0..3 => Kind::Coordinator { disruption, ms },
        3 => Kind::Client { application: 0, fault: one_of(rng, [Close, Deaf, Flap, GatewayIsolated]), ms },
        4 => Kind::Move { via: Who::Any(rng.below(100)), choice: rng.next_u64() },
        _ => draw::kind(plan, one_of(rng, KINDS), rng),
    }
}
