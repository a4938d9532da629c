//! The measurements of `partition-costs` for a growing store: splits, transactions across partitions, more servers.

use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::figures::{figure, in_turns, ratio};
use super::orders::Order;
use super::splitting::{CLIENTS, Observed, RANGES};
use super::store::{Store, UNPARTITIONED};
use crate::ask::Question;
use crate::cluster::{ALL, NAMES};
use crate::latency::Latency;
use crate::load::WARM_UP;
use crate::options::CostOptions;

/// Spreads evenly over 3, 6 and 9 servers.
const PARTITIONS: u16 = 18;

/// Fails if a request fails or a key is lost.
pub fn split(options: &CostOptions) -> Result<(), Failure> {
    let (keys, seconds) = (options.keys.div_ceil(RANGES.into()), options.seconds);
    println!("split: {} keys, {CLIENTS} clients put and get through a follower", keys * u64::from(RANGES));
    for _ in 0..options.rounds {
        let mut store = Store::for_costs(options, None, &NAMES, UNPARTITIONED)?;
        store.patience += Duration::from_millis(options.keys);
        store.ask::<()>(NAMES[0], Order::Fill { partitions: (1..=RANGES).collect(), from: 0, to: keys })?;
        for (label, order) in [
            ("no split", Order::NoSplit { seconds, keys }),
            ("first split", Order::Split { range: 2, keys }),
            ("second split", Order::Split { range: 3, keys }),
        ] {
            let Observed { seconds, requests, failed, first_failure, longest } = store.ask(NAMES[1], order)?;
            println!("  {label}: {seconds:.1} s, {failed} of {requests} requests failed, longest {longest:.0?}");
            first_failure.map_or(Ok(()), |message| Err(Failure::internal(message)))?;
        }
        for range in 1..=RANGES {
            let (intact, _): (u64, Vec<u64>) = store.ask(NAMES[2], Order::ReadBack(range))?;
            if intact != keys {
                return Err(Failure::internal(format!("Partition {range} has {intact} of its {keys} keys.")));
            }
        }
    }
    Ok(())
}

pub fn transactions(options: &CostOptions) -> Result<(), Failure> {
    println!("transactions: two puts each, without conflicts, in one partition and across two");
    let mut store = Store::for_costs(options, None, &NAMES, 2)?;
    for writers in [1, options.writers] {
        let mut medians = [Vec::new(), Vec::new()];
        let rates = in_turns(options, 2, |at| {
            let order = Order::Pairs { across: at == 1, writers, seconds: options.seconds };
            let answer = store.answer(NAMES[0], order)?;
            medians[at].push(Latency::read(&answer)?.p50_us);
            answer.rate()
        })?;
        for ((label, own), medians) in ["one partition", "two partitions"].iter().zip(&rates).zip(medians) {
            let (rate, ratio, median) = (figure(own.clone(), 0), ratio(own, &rates[0]), figure(medians, 0));
            println!("  {writers} in flight, {label}: {rate}/s, ratio {ratio}, median {median} µs");
        }
    }
    Ok(())
}

pub fn servers(options: &CostOptions) -> Result<(), Failure> {
    let (partitions, writers) = (PARTITIONS.min(options.partitions), options.writers);
    println!("servers: {partitions} partitions, {writers} puts in flight through each server; the busiest, per put");
    for count in [3, 6, 9] {
        let mut store = Store::for_costs(options, None, &ALL[..count], partitions)?;
        let rounds = (0..options.rounds).map(|_| busiest(options, &mut store)).collect::<Result<Vec<_>, _>>()?;
        let [cpu, bytes, rate] =
            [(0, 1), (1, 0), (2, 0)].map(|(at, digits)| figure(rounds.iter().map(|round| round[at]), digits));
        println!("  {count} servers: {cpu} µs of CPU, {bytes} bytes to sockets and files, at {rate} puts/s in all");
    }
    Ok(())
}

/// The most microseconds of CPU time and the most bytes that any server spends per put of the cluster, and the rate.
fn busiest(options: &CostOptions, store: &mut Store) -> Result<[f64; 3], Failure> {
    let (names, &CostOptions { writers, bytes, seconds, .. }) = (store.cluster.names(), options);
    let order = Order::Puts { partitions: store.partitions, writers, bytes, seconds };
    names.iter().try_for_each(|name| store.cluster.begin(name, Question::Partitions(order.clone())))?;
    std::thread::sleep(WARM_UP);
    let (before, began) = (store.cluster.usage()?, Instant::now());
    std::thread::sleep(Duration::from_secs(seconds));
    let (after, elapsed) = (store.cluster.usage()?, began.elapsed());
    let rates = names.iter().map(|name| store.cluster.finish(name, store.patience)?.rate());
    let rate = rates.sum::<Result<f64, Failure>>()?;
    let per_put = |most: Option<u64>| most.unwrap_or(0) as f64 / (rate * elapsed.as_secs_f64());
    let cpu = before.iter().zip(&after).map(|(before, after)| after.cpu_us - before.cpu_us).max();
    let written = before.iter().zip(&after).map(|(before, after)| after.written - before.written).max();
    Ok([per_put(cpu), per_put(written), rate])
}
