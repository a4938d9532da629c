//! Runs every crash test for a few seconds with a new seed. Earlier findings have their own tests in the engine.
#![allow(clippy::unwrap_used, clippy::explicit_write)]

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_crash::cluster::{Cluster, Tuning, wait_for_writes};
use quorate_crash::rng::Rng;
use quorate_crash::torture::Lasting::{Crash, FullDisk, Halves, Isolation, OnePeer, OneWayNode, Pause};
use quorate_crash::{damage, disk, eio, full, powercut, soak, torture};
use quorate_engine::Storage;
use quorate_engine::kv::{KvMachine, storage_of};

fn program() -> PathBuf {
    env!("CARGO_BIN_EXE_crash-node").into()
}

/// Removed at the end, unless a run has kept a directory there.
fn base(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("crash").join(name)
}

fn seed() -> u64 {
    let seed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    println!("seed {seed}");
    seed
}

fn powercuts(level: u32, cycles: u64, partitions: u64) {
    let base = base(&format!("level-{level}-{partitions}"));
    if let Some(why) = disk::missing(level).or_else(|| disk::refused(&base, level)) {
        // Not println!, whose output cargo hides when a test passes.
        writeln!(std::io::stderr(), "skipped: {why}").unwrap();
        return;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let tally = base.join("tally.jsonl");
    let plan =
        powercut::Plan { program: program(), base: base.clone(), tally, cycles, level, partitions, seed: seed(), stop };
    let totals = powercut::run(&plan, &|line| println!("{line}")).unwrap();
    assert_eq!(totals.wrong, Vec::<String>::new());
    assert_eq!(totals.cycles, cycles);
    assert!(totals.acknowledged > 0 && totals.checked > 0, "{totals}");
    let lines = std::fs::read_to_string(base.join("tally.jsonl")).unwrap();
    assert!(lines.lines().count() >= cycles as usize, "{lines}");
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(
        !mounts.contains(&format!("level-{level}-{partitions}/run-{}", std::process::id())),
        "left mounted:\n{mounts}"
    );
}

#[test]
fn what_was_acknowledged_survives_a_power_cut() {
    powercuts(1, 6, 0);
}

#[test]
fn what_partitions_acknowledged_survives_a_power_cut() {
    powercuts(1, 2, 3);
}

#[test]
fn what_was_acknowledged_survives_a_power_cut_of_a_disk_with_a_volatile_cache() {
    powercuts(2, 6, 0);
}

#[test]
fn a_node_whose_disk_was_full_comes_back_by_itself() {
    let base = base("full");
    if let Some(why) = disk::missing(1).or_else(|| disk::refused(&base, 1)) {
        writeln!(std::io::stderr(), "skipped: {why}").unwrap();
        return;
    }
    let (tally, stop) = (base.join("tally.jsonl"), Arc::new(AtomicBool::new(false)));
    let plan = full::Plan { program: program(), base, tally, cycles: 2, seed: seed(), stop };
    let report = full::run(&plan, &|line| println!("{line}")).unwrap();
    assert_eq!(report.wrong, Vec::<String>::new());
    assert!(report.cycles == 2 && !report.said.is_empty() && report.acknowledged > 0, "{report:?}");
}

#[test]
fn a_node_whose_disk_reports_errors_comes_back_by_itself() {
    if let Some(why) = eio::missing() {
        writeln!(std::io::stderr(), "skipped: {why}").unwrap();
        return;
    }
    let (base, stop) = (base("eio"), Arc::new(AtomicBool::new(false)));
    let tally = base.join("tally.jsonl");
    let plan = eio::Plan { program: program(), base, tally, cycles: 4, seed: seed(), stop };
    let report = eio::run(&plan, &|line| println!("{line}")).unwrap();
    assert_eq!(report.wrong, Vec::<String>::new());
    let places: Vec<_> = report.said.iter().map(|(place, _)| *place).collect();
    assert!(eio::PLACES.iter().all(|place| places.contains(place)) && report.acknowledged > 0, "{report:?}");
}

#[test]
fn memory_and_disk_stay_bounded_under_load() {
    let (base, stop) = (base("soak"), Arc::new(AtomicBool::new(false)));
    let tally = base.join("soak.jsonl");
    let (time, every) = (Duration::from_secs(20), Duration::from_secs(1));
    let plan = soak::Plan { program: program(), base, tally, time, every, stop };
    let report = soak::run(&plan, &|line| println!("{line}")).unwrap();
    assert_eq!(report.wrong, Vec::<String>::new());
    assert!(report.samples.len() >= 10 && report.samples.last().unwrap().acknowledged > 1_000, "{report}");
}

#[test]
fn damaged_nodes_heal_or_refuse() {
    let (base, stop) = (base("damage"), Arc::new(AtomicBool::new(false)));
    let plan = damage::Plan { program: program(), base, alone: 20, among_three: 5, seed: seed(), stop };
    let report = damage::run(&plan, &|line| println!("{line}")).unwrap();
    assert_eq!(report.wrong, Vec::<String>::new());
    assert_eq!(report.trials(), 25);
}

#[test]
fn what_clients_see_among_kills_pauses_and_partitions_is_linearizable() {
    tortured("torture", torture::CLIENTS, 0);
}

#[test]
fn transactions_stay_serializable_while_the_store_splits_under_faults() {
    let report = tortured("torture-splits", 2, 100);
    assert!(report.splits > 0, "{report}");
}

fn tortured(name: &str, clients: u64, splits_percent: u64) -> torture::Report {
    let (base, stop) = (base(name), Arc::new(AtomicBool::new(false)));
    let tally = base.join("tally.jsonl");
    let (time, round) = (Duration::from_secs(1), Duration::from_secs(8));
    let (keys, kills_percent) = (torture::KEYS, 0);
    let (program, seed) = (program(), seed());
    let plan = torture::Plan {
        program,
        base,
        tally,
        time,
        round,
        three_nodes_percent: if splits_percent > 0 { 100 } else { 50 },
        clients,
        keys,
        kills_percent,
        splits_percent,
        // Without those that need a relay: on a busy machine, the proxies connect too slowly for its probes.
        lasting: vec![Crash, Pause, FullDisk, Isolation, OneWayNode, OnePeer, Halves],
        lasting_per_round: 1,
        // Other tests run at the same time, so this detects only outages that last as long as their fault.
        slack: torture::faults::PROGRESS,
        seed,
        stop,
    };
    let report = torture::run(&plan, &|line| println!("{line}")).unwrap();
    assert_eq!(report.wrong, Vec::<String>::new());
    assert!(report.operations > report.unknown + report.failed, "{report}");
    assert!(report.connections > 0 && !report.faults.is_empty() && report.under_lock > 0, "{report}");
    assert!(report.client_writes > 0 && report.transactions > 0 && report.lasting_faults > 0, "{report}");
    if !report.skipped.is_empty() {
        writeln!(std::io::stderr(), "skipped: {:?}", report.skipped).unwrap();
    }
    report
}

fn is_converting(state: &Path) -> bool {
    std::fs::read_dir(state).unwrap().any(|entry| entry.unwrap().path().extension() == Some("incomplete".as_ref()))
}

#[test]
fn a_node_that_is_killed_while_it_switches_engines_keeps_its_store() {
    const LONG: Duration = Duration::from_secs(60);
    let (root, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(seed()));
    let (data, state) = (root.path().join("data"), root.path().join("data/group-0/state"));
    let mut cluster = Cluster::new(&program(), &["a"], &[data], root.path(), Tuning::default()).unwrap();
    let process = cluster.spawn(0).unwrap();
    wait_for_writes(&process, LONG).unwrap();
    let entries = Vec::from_iter((100..300).map(|number| (format!("k{number}"), number.to_string().repeat(5_000))));
    for (key, value) in &entries {
        process.call(&format!("put {key} {value}"), LONG).result().unwrap();
    }
    assert_eq!(process.end(), Some(0));

    let mut interrupted = Vec::new();
    for round in 0.. {
        assert!(round < 100, "only these conversions were interrupted: {interrupted:?}");
        let target = Storage::ALL.into_iter().find(|other| Some(*other) != storage_of(&state).unwrap()).unwrap();
        cluster.members[0].storage = target;
        let (process, deadline) = (cluster.spawn(0).unwrap(), Instant::now() + LONG);
        while !is_converting(&state) && process.said().started.is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_micros(200));
        }
        std::thread::sleep(Duration::from_micros(1 << rng.below(18)));
        cluster.kill(0);
        interrupted.extend(is_converting(&state).then_some(target));
        // Without its node, which would hide a loss by replaying the log.
        assert_eq!(KvMachine::open_verified(&state).unwrap().1.usage().keys, entries.len() as u64 + 1);
        cluster.start(&[0]).unwrap();
        assert!(cluster.entries(0, "k", LONG).unwrap() == entries);
        cluster.kill(0);
        if round >= 5 && Storage::ALL.iter().all(|storage| interrupted.contains(storage)) {
            break;
        }
    }
}
