//! The measurements of `partitions` for a growing store: splits, transactions across partitions, more servers.

use std::time::{Duration, Instant};

use quorate_engine::Failure;

use super::costs::turns;
use super::orders::Order;
use super::splitting::{CLIENTS, Observed, RANGES};
use super::store::{Store, UNPARTITIONED};
use crate::ask::Question;
use crate::cluster::{ALL, NAMES};
use crate::latency::Latency;
use crate::load::WARM_UP;
use crate::options::CostOptions;
use crate::parts::ENGINE;
use crate::row::{Row, Sink, rounded};

/// Spreads evenly over 3, 6 and 9 servers.
const PARTITIONS: u16 = 18;

/// Fails if a request fails or a key is lost.
pub fn split(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    let keys = options.keys.div_ceil(RANGES.into());
    let seconds = options.seconds;
    for round in options.part.rounds(3) {
        let mut store = Store::start(options, None, &NAMES, UNPARTITIONED)?;
        store.patience += Duration::from_millis(options.keys);
        store.ask::<()>(NAMES[0], Order::Fill { partitions: (1..=RANGES).collect(), from: 0, to: keys })?;
        for (label, order) in [
            ("no split", Order::NoSplit { seconds, keys }),
            ("first split", Order::Split { range: 2, keys }),
            ("second split", Order::Split { range: 3, keys }),
        ] {
            let Observed { seconds, requests, failed, first_failure, longest } = store.ask(NAMES[1], order)?;
            let row = Row::new(ENGINE, label).n(CLIENTS as usize).round(round).seconds(seconds);
            let row = row.more("keys", keys * u64::from(RANGES)).more("requests", requests).more("failed", failed);
            sink.write(row.more("slowest_ms", rounded(longest.as_secs_f64() * 1e3, 10.0)))?;
            first_failure.map_or(Ok(()), |message| Err(Failure::internal(message)))?;
        }
        for range in 1..=RANGES {
            let intact: u64 = store.ask(NAMES[2], Order::ReadBack(range))?;
            if intact != keys {
                return Err(Failure::internal(format!("Partition {range} has {intact} of its {keys} keys.")));
            }
        }
    }
    Ok(())
}

/// Two puts each, without conflicts.
pub fn transactions(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    let ways = [(false, "transaction in one partition"), (true, "transaction across two partitions")];
    let mut store = Store::start(options, None, &NAMES, 2)?;
    for writers in [1, options.writers] {
        for (round, (across, way)) in turns(options, &ways) {
            let answer = store.answer(NAMES[0], Order::Pairs { across, writers, seconds: options.seconds })?;
            let row = Row::new(ENGINE, way).n(writers).round(round).versus_variant(ways[0].1);
            sink.write(row.rate(answer.number("ops")?, answer.number("seconds")?).latency(&Latency::read(&answer)?))?;
        }
    }
    Ok(())
}

/// Puts through every server at once.
pub fn servers(options: &CostOptions, sink: &mut Sink) -> Result<(), Failure> {
    for count in [3, 6, 9] {
        let mut store = Store::start(options, None, &ALL[..count], PARTITIONS.min(options.partitions))?;
        options.part.rounds(3).try_for_each(|round| sink.write(busiest(options, &mut store)?.round(round)))?;
    }
    Ok(())
}

/// The rate, with the most CPU time and the most bytes that any server spends per put of the cluster.
fn busiest(options: &CostOptions, store: &mut Store) -> Result<Row, Failure> {
    let names = store.cluster.names();
    let &CostOptions { writers, bytes, seconds, .. } = options;
    let order = Order::Puts { partitions: store.partitions, writers, bytes, seconds };
    names.iter().try_for_each(|name| store.cluster.begin(name, Question::Partitions(order.clone())))?;
    std::thread::sleep(WARM_UP);
    let before = store.cluster.usage()?;
    let began = Instant::now();
    std::thread::sleep(Duration::from_secs(seconds));
    let after = store.cluster.usage()?;
    let elapsed = began.elapsed();
    let rates = names.iter().map(|name| store.cluster.finish(name, store.patience)?.rate());
    let rate = rates.sum::<Result<f64, Failure>>()?;
    let per_put = |most: Option<u64>| most.unwrap_or(0) as f64 / (rate * elapsed.as_secs_f64());
    let cpu = before.iter().zip(&after).map(|(before, after)| after.cpu_us - before.cpu_us).max();
    let written = before.iter().zip(&after).map(|(before, after)| after.written - before.written).max();
    let row = Row::new(ENGINE, &format!("{} servers, {} partitions", names.len(), store.partitions));
    let row = Row { ops_per_s: Some(rate.round()), ..row.n(writers).bytes(bytes) };
    Ok(row.more("cpu_us_per_put", rounded(per_put(cpu), 10.0)).more("bytes_per_put", per_put(written).round()))
}
