//! Runs in a node's process: splits the store under load and records what the requests notice.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_engine::Failure;
use quorate_engine::kv::op::{GetAnswer, Read};
use quorate_engine::node::Node;
use quorate_engine::partitions::SplitOptions;
use quorate_engine::session::Consistency;
use quorate_linear::rng::Rng;
use serde::{Deserialize, Serialize};

use super::keys;
use crate::node::runtime;

/// The number of key ranges that are loaded.
pub const RANGES: u16 = 3;
/// Each client alternates between a put and a linearizable get of random keys, and never retries.
pub const CLIENTS: u64 = 16;
/// The default timeout of a program's requests.
const TIMEOUT: Duration = Duration::from_secs(4);
const SPLIT_TIMEOUT: Duration = Duration::from_secs(3_600);

/// What the clients saw.
#[derive(Default, Serialize, Deserialize)]
pub struct Observed {
    pub seconds: f64,
    pub requests: u64,
    pub failed: u64,
    pub first_failure: Option<String>,
    pub longest: Duration,
}

/// Splits before `range`, while the clients use the first `keys` keys of all ranges. Fails like [`Node::split`].
pub fn split(node: &Node, range: u16, keys: u64) -> Result<Observed, Failure> {
    let options = SplitOptions { force: true, ..SplitOptions::default() };
    observe(node, keys, || runtime()?.block_on(node.split(keys::start(range.into()), options, SPLIT_TIMEOUT)).map(drop))
}

/// The same load without a split.
pub fn baseline(node: &Node, seconds: u64, keys: u64) -> Result<Observed, Failure> {
    observe(node, keys, || {
        std::thread::sleep(Duration::from_secs(seconds));
        Ok(())
    })
}

fn observe(node: &Node, keys: u64, work: impl FnOnce() -> Result<(), Failure>) -> Result<Observed, Failure> {
    let stop = &AtomicBool::new(false);
    let began = Instant::now();
    std::thread::scope(|scope| {
        let clients = Vec::from_iter((0..CLIENTS).map(|seed| scope.spawn(move || client(node, keys, seed, stop))));
        let outcome = work();
        stop.store(true, Ordering::Relaxed);
        let mut all = Observed { seconds: began.elapsed().as_secs_f64(), ..Observed::default() };
        for client in clients {
            let one = client.join().map_err(|_| Failure::internal("A client panicked."))??;
            all.requests += one.requests;
            all.failed += one.failed;
            all.first_failure = all.first_failure.or(one.first_failure);
            all.longest = all.longest.max(one.longest);
        }
        outcome.map(|()| all)
    })
}

fn client(node: &Node, keys: u64, seed: u64, stop: &AtomicBool) -> Result<Observed, Failure> {
    let runtime = runtime()?;
    let mut rng = Rng::new(seed);
    let mut seen = Observed::default();
    while !stop.load(Ordering::Relaxed) {
        let key = keys::key(1 + rng.below(RANGES.into()) as u16, rng.below(keys));
        let began = Instant::now();
        let outcome = runtime.block_on(async {
            if seen.requests.is_multiple_of(2) {
                return node.write(keys::put(key).encode()?.into(), TIMEOUT).await.map(drop);
            }
            let answer = node.read(Consistency::Linearizable, Read::Get { key }.encode().into(), TIMEOUT).await?;
            GetAnswer::decode(answer)?.found.map(drop).ok_or_else(|| Failure::internal("A key is missing."))
        });
        seen.requests += 1;
        seen.longest = seen.longest.max(began.elapsed());
        if let Err(failure) = outcome {
            seen.failed += 1;
            seen.first_failure.get_or_insert(failure.to_string());
        }
    }
    Ok(seen)
}
