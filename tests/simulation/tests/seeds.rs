//! Runs seeds that are known to hold, for a limited time. Use `make sim` for new ones.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use quorate_simulation::runner::{self, Order};

/// How long new seeds are started, in s, unless QUORATE_SIMULATION_SECONDS is set.
const SECONDS: u64 = 15;
/// The last seed, so that fast machines run no unknown seeds.
const LAST: u64 = 400;
/// With fewer seeds than this, the machine was too busy for a meaningful test. This is no failure.
const FEW: u64 = 20;

#[test]
fn seeds_hold() {
    let seconds = std::env::var("QUORATE_SIMULATION_SECONDS").ok().and_then(|seconds| seconds.parse().ok());
    let limit = Duration::from_secs(seconds.unwrap_or(SECONDS));
    let order = Order { from: 1, seeds: LAST, threads: 2, limit: Some(limit), go_on: false, print: false, mixed: true };
    let sum = runner::run(order).unwrap();
    sum.print(sum.took);
    sum.print_faults();
    assert!(sum.failed.is_empty(), "{:?}; `simulation seed N --shrink` shows how", sum.failed);
    assert!(sum.seeds > 0 && sum.counts.acknowledged > 0 && sum.faults() > 0);
    if sum.seeds < FEW {
        println!("only {} seeds", sum.seeds);
    }
}
