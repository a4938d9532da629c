//! The overhead of partitions on a fixed set of nodes. See `docs/benchmarks.md`.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::orders::Order;
use super::scaling;
use super::store::{Store, UNPARTITIONED};
use crate::cluster::{ALL, NAMES};
use crate::disk;
use crate::latency::Latency;
use crate::options::CostOptions;
use crate::parts::{ENGINE, OTHER_BUILD, rotated};
use crate::report::stats::Spread;
use crate::row::{Row, Sink, rounded};

type Measure = fn(&CostOptions, &mut Sink) -> Result<(), Failure>;

/// The measurements by name.
const MEASUREMENTS: [(&str, Measure); 8] = [
    ("idle", idle),
    ("puts", puts),
    ("quiet", quiet),
    ("latency", latency),
    ("failover", failover),
    ("split", scaling::split),
    ("transactions", scaling::transactions),
    ("servers", scaling::servers),
];
/// How long a new cluster rests before it counts as idle.
const REST: Duration = Duration::from_secs(3);

/// A partition count, and the build that runs it unless this one does.
type Case<'a> = (u16, Option<&'a Path>);

/// Runs the chosen measurements. Fails at the end if one of them did.
pub fn run(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    let names = MEASUREMENTS.map(|(name, _)| name);
    let chosen = options.part.only.as_ref().map_or(names.to_vec(), |only| only.split(',').collect());
    if let Some(unknown) = chosen.iter().find(|name| !names.contains(name)) {
        return Err(Failure::invalid(format!("Unknown measurement {unknown:?}. Choose from: {}.", names.join(", "))));
    }
    let mut outcome = Ok(());
    for (name, measure) in MEASUREMENTS.iter().filter(|(name, _)| chosen.contains(name)) {
        outcome = outcome.and(measure(options, sink).inspect_err(|failure| eprintln!("{name} failed: {failure}")));
    }
    outcome
}

/// Each round with each of `cases`, in rotating order.
pub fn turns<T: Clone>(options: &CostOptions, cases: &[T]) -> Vec<(usize, T)> {
    let turns = |round| rotated(cases, round).into_iter().map(move |case| (round, case));
    options.part.rounds(3).flat_map(turns).collect()
}

fn cases(options: &CostOptions) -> Vec<(usize, Case<'_>)> {
    let counts = options.counts.iter().filter(|count| **count <= options.partitions);
    let builds = || [None].into_iter().chain(options.against.as_deref().map(Some));
    turns(options, &Vec::from_iter(counts.flat_map(|count| builds().map(|program| (*count, program)))))
}

fn variant(name: &str, partitions: u16) -> String {
    match partitions {
        UNPARTITIONED => format!("{name}, unpartitioned"),
        1 => format!("{name}, 1 partition"),
        _ => format!("{name}, {partitions} partitions"),
    }
}

fn row(name: &str, (partitions, program): Case) -> Row {
    Row::new(program.map_or(ENGINE, |_| OTHER_BUILD), &variant(name, partitions)).versus_system(OTHER_BUILD)
}

fn mib(bytes: u64) -> f64 {
    rounded(bytes as f64 / f64::from(1 << 20), 100.0)
}

fn idle(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    let mean = |all: Vec<u64>| mib(all.iter().sum::<u64>() / all.len() as u64);
    for (round, case @ (partitions, program)) in cases(options) {
        let mut store = Store::start(options, program, &NAMES, partitions)?;
        std::thread::sleep(REST);
        let row = row("idle", case).round(round).value(cpu_percent(&store, options.seconds), "% of a core");
        let row = row.more("memory_mib", mean(store.cluster.memory())).more("disk_mib", mean(store.cluster.disk()));
        store.cluster.close(NAMES[2])?;
        store.write_to_all(NAMES[0])?;
        sink.write(row.more("restart_s", rounded(store.reopen(NAMES[2], partitions.into())?.as_secs_f64(), 1e3)))?;
    }
    Ok(())
}

/// The median of several samples ignores those skewed by file preallocation or by a thread that exited.
fn cpu_percent(store: &Store, seconds: u64) -> f64 {
    let ran = || store.cluster.threads().iter().flat_map(|(_, all)| all.values()).map(|one| one.ran_ns).sum::<u64>();
    let sample = |_| {
        let before = ran();
        let began = Instant::now();
        // A whole period of the slowest timers, which fire together.
        std::thread::sleep(Duration::from_secs(1));
        ran().saturating_sub(before) as f64 * 100.0 / began.elapsed().as_nanos() as f64 / NAMES.len() as f64
    };
    Spread::of((0..=seconds).map(sample)).map_or(f64::NAN, |spread| spread.median)
}

fn puts(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    for (round, case @ (partitions, program)) in cases(options) {
        let mut store = Store::start(options, program, &NAMES, partitions)?;
        let before = syncs(&mut store)?;
        let row = loaded(options, &mut store, partitions.max(1), row("puts", case))?;
        let after = syncs(&mut store)?;
        let shared = (after.1 > before.1).then(|| rounded((after.0 - before.0) / (after.1 - before.1), 100.0));
        let row = row.more("log_batches_per_sync", shared).versus_variant(&variant("puts", UNPARTITIONED));
        sink.write(row.round(round))?;
    }
    Ok(())
}

/// The batches that the logs of all replicas made durable, and the syncs for them.
fn syncs(store: &mut Store) -> Result<(f64, f64), Failure> {
    let mut sum = |start| NAMES.iter().map(|name| store.metric(name, start)).sum::<Result<f64, Failure>>();
    Ok((sum("quorate_log_syncs_total{group=")?, sum("quorate_groups_syncs_total")?))
}

/// `row` with the rate of puts to the first `partitions`, through the leader of the first.
fn loaded(options: &CostOptions, store: &mut Store, partitions: u16, row: Row) -> Result<Row, Failure> {
    let &CostOptions { writers, bytes, seconds, .. } = options;
    let leader = store.rest()?.first().map_or(NAMES[0].into(), |place| place.servers[0].clone());
    let answer = store.answer(&leader, Order::Puts { partitions, writers, bytes, seconds })?;
    Ok(row.n(writers).bytes(bytes).rate(answer.number("ops")?, answer.number("seconds")?))
}

fn quiet(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    const NAME: &str = "puts to one partition";
    for (round, partitions) in turns(options, &[1, options.partitions]) {
        let mut store = Store::start(options, None, &NAMES, partitions)?;
        let row = loaded(options, &mut store, 1, Row::new(ENGINE, &variant(NAME, partitions)))?;
        let busy = store.metric(NAMES[0], "quorate_log_bytes_total{group=\"partition-1\"")?;
        let others = store.metric(NAMES[0], "quorate_log_bytes_total{group=")? - busy;
        let log = |partition| disk::taken(&store.replica(NAMES[0], partition).join("group-0/log"));
        let wal = std::fs::metadata(store.dir.path().join(NAMES[0]).join("groups-journal"));
        let wal = wal.map_err(|error| Failure::io("Measuring the shared WAL", &error))?.len();
        let row = row
            .more("busy_log_written_mib", mib(busy as u64))
            .more("busy_log_mib", mib(log(1)))
            .more("quiet_logs_written_mib", mib(others as u64))
            .more("quiet_logs_mib", mib((2..=partitions).map(log).sum()))
            .more("wal_mib", mib(wal));
        sink.write(row.round(round).versus_variant(&variant(NAME, 1)))?;
    }
    Ok(())
}

fn latency(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    let mut stores = [Store::start(options, None, &ALL[..4], 1)?, Store::start(options, None, &NAMES, UNPARTITIONED)?];
    stores[0].ask::<()>(NAMES[0], Order::Move(vec![(1, NAMES.map(String::from).into())]))?;
    stores[0].rest()?;
    let ways = [
        (0, ALL[3], "latency without a replica"),
        (0, NAMES[1], "latency on a follower"),
        (1, NAMES[1], "latency on a follower, unpartitioned"),
    ];
    for (round, (store, name, way)) in turns(options, &ways) {
        let order = Order::Puts { partitions: 1, writers: 1, bytes: options.bytes, seconds: options.seconds };
        let row = Row::new(ENGINE, way).n(1).bytes(options.bytes).round(round).versus_variant(ways[2].2);
        sink.write(row.latency(&Latency::read(&stores[store].answer(name, order)?)?))?;
    }
    Ok(())
}

/// Kills a node that leads the cluster and half of the partitions.
fn failover(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    let mut store = Store::start(options, None, &NAMES, options.partitions)?;
    let [victim, survivor, _] = NAMES;
    let moves = (1..=options.partitions).zip([0, 1, 0, 2].into_iter().cycle()).map(|(partition, leader)| {
        let mut servers = NAMES.map(String::from);
        servers.rotate_left(leader);
        (partition, servers.into())
    });
    store.ask::<()>(victim, Order::Move(moves.collect()))?;
    for round in options.part.rounds(3) {
        store.rest()?;
        store.cluster.lead()?;
        store.write_to_all(survivor)?;
        let began = Instant::now();
        store.cluster.kill(victim)?;
        store.write_to_all(survivor)?;
        let row = Row::new(ENGINE, &variant("failover", options.partitions)).round(round);
        sink.write(row.seconds(began.elapsed().as_secs_f64()))?;
        store.reopen(victim, options.partitions.into())?;
    }
    Ok(())
}
