//! Draws the plans with rolling upgrades of a reducer.

use std::iter;
use std::ops::Range;

use quorate_linear::rng::Rng;

use super::{Fault, Kind, Plan, Procedure, Who, draw, operated};
use crate::process::Hosting;
use crate::upgrades::{Build, Flaw, Upgrades};

/// The seeds with upgrades. The even ones have host processes.
pub const UPGRADED: Range<u64> = 200_000_001..300_000_000;

/// A number of commands or entries that no run reaches.
const NEVER: u64 = 1_000_000;
/// About how long a healthy cluster needs to raise its version after the last restart, in ms.
const RAISE_MS: u64 = 2_000;
/// How long the clients rest when a raise is to happen between two commands, in ms.
const IDLE_MS: u64 = 6_000;

/// A lightly loaded cluster that is upgraded up to three times, under ordinary faults.
pub(super) fn plan(seed: u64) -> Plan {
    let rng = &mut Rng::new(seed).split(40);
    let mut plan = cluster(seed, rng);
    let first = first_versions(&plan, rng);
    let mut version = first.iter().copied().max().unwrap_or(0);
    if version > 0 && !first.contains(&0) && rng.chance(15) {
        let build = Build { version, flaw: Some(Flaw::OtherInitialState) };
        plan.faults.push(Fault { at: 0, kind: Kind::Deploy { host: 0, build, kill: true, down_ms: 1 } });
    }
    plan.duration_ms = rng.range(500, 3_000);
    for _ in 0..rng.range(1, 4) {
        let next = version + if rng.chance(25) { 2 } else { 1 };
        upgrade(&mut plan, version, next, rng);
        version = next;
    }
    plan.upgrades = Some(Upgrades { first, newest: version, notice_ms: rng.range(300, 4_000) });
    let procedures = procedures(rng);
    add_faults(&mut plan, &procedures, rng);
    let mut times: Vec<u64> = procedures.iter().map(|_| rng.range(1_000, plan.duration_ms)).collect();
    times.sort_unstable();
    plan.faults
        .extend(iter::zip(times, procedures).map(|(at, procedure)| Fault { at, kind: Kind::Operate(procedure) }));
    plan.faults.sort_by_key(|fault| fault.at);
    plan
}

fn cluster(seed: u64, rng: &mut Rng) -> Plan {
    let base = Plan::build(seed, None, rng);
    let hosting = iter::repeat_with(|| draw::hosting(rng)).flatten().next();
    // A raise needs a snapshot on every server, so a host that never finishes one in time would rightly block it.
    let hosting = hosting.map(|host| Hosting { timeout_ms: host.timeout_ms.max(2 * host.snapshot_ms), ..host });
    Plan {
        hosting: hosting.filter(|_| seed.is_multiple_of(2)),
        store: None,
        groups: 0,
        clients: 4,
        think_ms: 200,
        padding: base.padding.min(1_000),
        heartbeat_ms: 100,
        election_ms: rng.range(300, 450),
        tick_ms: rng.range(8, 21),
        // The initial state matters only while there is no ordinary snapshot, or while the log is complete.
        snapshot_commands: if rng.chance(35) { NEVER } else { base.snapshot_commands },
        keep_entries: if rng.chance(40) { NEVER } else { base.keep_entries },
        faults: Vec::new(),
        ..base
    }
}

/// No version or the first one, and sometimes the next one on some hosts.
fn first_versions(plan: &Plan, rng: &mut Rng) -> Vec<u32> {
    let lowest = u32::from(rng.chance(55));
    let ahead = if rng.chance(20) { 40 } else { 0 };
    plan.hosts.iter().map(|_| lowest + u32::from(rng.chance(ahead))).collect()
}

/// Appends a rolling upgrade to the plan, with a mishap in most cases.
fn upgrade(plan: &mut Plan, from: u32, to: u32, rng: &mut Rng) {
    let mut hosts: Vec<usize> = (0..plan.hosts.len()).collect();
    hosts.sort_by_cached_key(|_| rng.next_u64());
    let flaws = [Flaw::Migration, Flaw::MigrationAtEntry, Flaw::MissingClass];
    let flaws = if plan.hosting.is_some() { &flaws[..] } else { &flaws[..2] };
    let flaw = rng.pick(flaws).copied().filter(|_| rng.chance(40));
    let flawed = if rng.chance(30) { hosts.len() } else { 1 };
    if rng.chance(30) {
        deploy(plan, hosts[0], Build::sound(to), rng);
        deploy(plan, hosts[0], Build::sound(from), rng);
    }
    let is_idle = rng.chance(25);
    if is_idle {
        let ms = IDLE_MS + 500 * hosts.len() as u64;
        plan.faults.push(Fault { at: plan.duration_ms, kind: Kind::Idle { ms } });
    }
    for (place, host) in hosts.iter().enumerate() {
        deploy(plan, *host, Build { version: to, flaw: flaw.filter(|_| place < flawed) }, rng);
    }
    // So early that it sometimes races with the raise.
    plan.duration_ms += rng.below(RAISE_MS * 3 / 2);
    let host = rng.below(plan.founders as u64) as usize;
    let wipe = Kind::Wipe { who: Who::Exactly(host), down_ms: rng.range(1, 300) };
    let mishap = rng.below(5);
    if mishap < 2 {
        plan.faults.push(Fault { at: plan.duration_ms, kind: wipe });
    }
    if (1..3).contains(&mishap) {
        deploy(plan, host, Build::sound(from), rng);
        plan.duration_ms += rng.below(RAISE_MS);
    }
    if mishap == 4 {
        deploy(plan, host, Build { version: to, flaw: Some(Flaw::NoMigration) }, rng);
    }
    if mishap < 3 || is_idle {
        deploy(plan, host, Build::sound(to), rng);
    }
    plan.duration_ms += RAISE_MS;
}

fn deploy(plan: &mut Plan, host: usize, build: Build, rng: &mut Rng) {
    let kind = Kind::Deploy { host, build, kill: rng.chance(40), down_ms: rng.range(1, 400) };
    plan.faults.push(Fault { at: plan.duration_ms, kind });
    plan.duration_ms += rng.range(100, 900);
}

fn procedures(rng: &mut Rng) -> Vec<Procedure> {
    let who = draw::who(rng);
    match rng.below(8) {
        0 => vec![Procedure::Backup, Procedure::Restore { extra: 0, starts: operated::starts(rng) }],
        1 => vec![Procedure::Recover { who, starts: operated::starts(rng) }],
        2 => vec![Procedure::RollBack { who, kill: rng.chance(50) }],
        3 => vec![Procedure::Diverge { who, ms: rng.below(3_000) }],
        _ => Vec::new(),
    }
}

fn add_faults(plan: &mut Plan, procedures: &[Procedure], rng: &mut Rng) {
    let mix = draw::mix(rng);
    let mut faults = draw::faults(plan, &mix, rng);
    // As in the plans with an operator, who needs all members and a correct wall clock.
    faults.retain(|fault| procedures.is_empty() || !matches!(fault.kind, Kind::Remove { .. } | Kind::Jump { .. }));
    plan.faults.extend(faults);
}
