//! The `partition-costs` command: prints the overhead relative to an unpartitioned store. See `docs/benchmarks.md`.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::figures::{figure, in_turns, ratio};
use super::orders::Order;
use super::store::{Store, UNPARTITIONED};
use super::{mib, scaling};
use crate::cluster::{ALL, NAMES};
use crate::disk;
use crate::latency::Latency;
use crate::options::CostOptions;
use crate::report::stats::Spread;

type Measure = fn(&CostOptions) -> Result<(), Failure>;

/// The measurements by name.
pub const PARTS: [(&str, Measure); 8] = [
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
pub fn run(options: &CostOptions) -> Result<(), Failure> {
    disk::warn_of_memory(&options.dir);
    let mut outcome = Ok(());
    for (name, measure) in PARTS.iter().filter(|(name, _)| options.only.iter().any(|one| one == name)) {
        outcome = outcome.and(measure(options).inspect_err(|failure| eprintln!("{name} failed: {failure}")));
    }
    outcome
}

fn start(options: &CostOptions, names: &[&'static str], partitions: u16) -> Result<Store, Failure> {
    Store::for_costs(options, None, names, partitions)
}

fn cases(options: &CostOptions) -> Vec<Case<'_>> {
    let counts = options.counts.iter().filter(|count| **count <= options.partitions);
    let builds = || [None].into_iter().chain(options.against.as_deref().map(Some));
    counts.flat_map(|count| builds().map(|program| (*count, program))).collect()
}

/// Prints a line for each case, with its `text`. The other build's line compares the `figures` of both.
fn print(cases: &[Case], figures: &[Vec<f64>], text: impl Fn(usize) -> String) {
    for (at, case) in cases.iter().enumerate() {
        match case {
            (UNPARTITIONED, None) => println!("  unpartitioned: {}", text(at)),
            (count, None) => println!("  {count:13}: {}", text(at)),
            _ => println!("    other build: {}; this ÷ other {}", text(at), ratio(&figures[at - 1], &figures[at])),
        }
    }
}

fn idle(options: &CostOptions) -> Result<(), Failure> {
    println!("idle: one of three nodes, each with all partitions");
    let cases = cases(options);
    let mut sizes = vec![String::new(); cases.len()];
    let busy = in_turns(options, cases.len(), |at| {
        let (partitions, program) = cases[at];
        let mut store = Store::for_costs(options, program, &NAMES, partitions)?;
        std::thread::sleep(REST);
        let busy = cpu_percent(&store, options.seconds);
        if sizes[at].is_empty() {
            sizes[at] = footprint(&mut store)?;
        }
        Ok(busy)
    })?;
    print(&cases, &busy, |at| format!("{} % CPU, {}", figure(busy[at].clone(), 1), sizes[at]));
    Ok(())
}

/// The median of several samples ignores those skewed by file preallocation or by a thread that exited.
fn cpu_percent(store: &Store, seconds: u64) -> f64 {
    let ran = || store.cluster.threads().iter().flat_map(|(_, all)| all.values()).map(|one| one.ran_ns).sum::<u64>();
    let sample = |_| {
        let (before, began) = (ran(), Instant::now());
        // A whole period of the slowest timers, which fire together.
        std::thread::sleep(Duration::from_secs(1));
        ran().saturating_sub(before) as f64 * 100.0 / began.elapsed().as_nanos() as f64 / NAMES.len() as f64
    };
    Spread::of((0..=seconds).map(sample)).map_or(f64::NAN, |spread| spread.median)
}

fn footprint(store: &mut Store) -> Result<String, Failure> {
    let mean = |all: Vec<u64>| mib(all.iter().sum()) / all.len() as f64;
    let (memory, disk) = (mean(store.cluster.memory()), mean(store.cluster.disk()));
    store.cluster.close(NAMES[2])?;
    store.write_to_all(NAMES[0])?;
    let open = store.reopen(NAMES[2], store.partitions.into())?;
    Ok(format!("{memory:.1} MiB of memory, {disk:.1} of disk, open after {open:.0?}"))
}

fn puts(options: &CostOptions) -> Result<(), Failure> {
    println!("puts: {} in flight through one of three nodes, to all partitions in turn", options.writers);
    let cases = cases(options);
    let mut shared = vec![Vec::new(); cases.len()];
    let rates = in_turns(options, cases.len(), |at| {
        let (partitions, program) = cases[at];
        let mut store = Store::for_costs(options, program, &NAMES, partitions)?;
        let before = syncs(&mut store)?;
        let rate = rate(options, &mut store, partitions.max(1))?;
        let after = syncs(&mut store)?;
        shared[at].extend((after.1 > before.1).then(|| (after.0 - before.0) / (after.1 - before.1)));
        Ok(rate)
    })?;
    print(&cases, &rates, |at| {
        let whole = cases.iter().position(|case| *case == (UNPARTITIONED, cases[at].1));
        let ratio = whole.map_or("-".into(), |whole| ratio(&rates[at], &rates[whole]));
        let (rate, shared) = (figure(rates[at].clone(), 0), figure(shared[at].clone(), 2));
        format!("{rate}/s, {ratio} of unpartitioned, log batches per sync {shared}")
    });
    Ok(())
}

/// The batches that the logs of all replicas made durable, and the syncs for them.
fn syncs(store: &mut Store) -> Result<(f64, f64), Failure> {
    let mut sum = |start| NAMES.iter().map(|name| store.metric(name, start)).sum::<Result<f64, Failure>>();
    Ok((sum("quorate_log_syncs_total{group=")?, sum("quorate_groups_syncs_total")?))
}

fn load(options: &CostOptions, partitions: u16, writers: usize) -> Order {
    Order::Puts { partitions, writers, bytes: options.bytes, seconds: options.seconds }
}

/// Puts per second to the first `loaded` partitions, through the leader of the first.
fn rate(options: &CostOptions, store: &mut Store, loaded: u16) -> Result<f64, Failure> {
    let leader = store.rest()?.first().map_or(NAMES[0].into(), |place| place.servers[0].clone());
    store.answer(&leader, load(options, loaded, options.writers))?.rate()
}

fn quiet(options: &CostOptions) -> Result<(), Failure> {
    println!("quiet: {} puts in flight to one partition, alone and among {}", options.writers, options.partitions);
    let rates = in_turns(options, 2, |at| {
        let mut store = start(options, &NAMES, [1, options.partitions][at])?;
        let rate = rate(options, &mut store, 1)?;
        if at == 1 {
            tell_logs(&mut store, NAMES[0])?;
        }
        Ok(rate)
    })?;
    let (alone, among) = (figure(rates[0].clone(), 0), figure(rates[1].clone(), 0));
    println!("  alone {alone}/s, among the others {among}/s, ratio {}", ratio(&rates[1], &rates[0]));
    Ok(())
}

fn tell_logs(store: &mut Store, name: &str) -> Result<(), Failure> {
    let loaded = store.metric(name, "quorate_log_bytes_total{group=\"partition-1\"")?;
    let others = store.metric(name, "quorate_log_bytes_total{group=")? - loaded;
    let log = |partition| disk::taken(&store.replica(name, partition).join("group-0/log"));
    let wal = std::fs::metadata(store.dir.path().join(name).join("groups-journal"));
    let wal = wal.map_err(|error| Failure::io("Measuring the shared WAL", &error))?.len();
    println!(
        "  MiB per node: busy log {:.1} written, {:.1} on disk; quiet logs {:.2} written, {:.1} on disk; WAL {:.1}",
        mib(loaded as u64),
        mib(log(1)),
        mib(others as u64),
        mib((2..=store.partitions).map(log).sum()),
        mib(wal)
    );
    Ok(())
}

fn latency(options: &CostOptions) -> Result<(), Failure> {
    println!("latency: the median of one put at a time");
    let mut stores = [start(options, &ALL[..4], 1)?, start(options, &NAMES, UNPARTITIONED)?];
    stores[0].ask::<()>(NAMES[0], Order::Move(vec![(1, NAMES.map(String::from).into())]))?;
    stores[0].rest()?;
    let ways =
        [(0, ALL[3], "no replica"), (0, NAMES[1], "a follower"), (1, NAMES[1], "an unpartitioned store's follower")];
    let medians = in_turns(options, ways.len(), |at| {
        let (store, name, _) = ways[at];
        let answer = stores[store].answer(name, load(options, 1, 1))?;
        Ok(Latency::read(&answer)?.p50_us)
    })?;
    for ((_, _, way), own) in ways.iter().zip(&medians) {
        println!("  {way}: {} µs; no replica takes {} of that", figure(own.clone(), 0), ratio(&medians[0], own));
    }
    Ok(())
}

fn failover(options: &CostOptions) -> Result<(), Failure> {
    println!("failover: one of three nodes leads half of {} partitions and is killed", options.partitions);
    let (mut store, [victim, survivor, _]) = (start(options, &NAMES, options.partitions)?, NAMES);
    let moves = (1..=options.partitions).zip([0, 1, 0, 2].into_iter().cycle()).map(|(partition, leader)| {
        let mut servers = NAMES.map(String::from);
        servers.rotate_left(leader);
        (partition, servers.into())
    });
    store.ask::<()>(victim, Order::Move(moves.collect()))?;
    let times = in_turns(options, 1, |_| {
        store.rest()?;
        store.cluster.lead()?;
        store.write_to_all(survivor)?;
        let began = Instant::now();
        store.cluster.kill(victim)?;
        store.write_to_all(survivor)?;
        let took = began.elapsed().as_secs_f64();
        store.reopen(victim, options.partitions.into()).map(|_| took)
    })?;
    println!("  all partitions accepted writes again after {} s", figure(times.concat(), 2));
    Ok(())
}
