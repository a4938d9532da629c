//! The short form of `make partitions`.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::time::Duration;

use quorate_crash::partitions::{Plan, run};

#[test]
fn a_partitioned_store_loses_nothing_while_nodes_are_killed_added_and_drained() {
    let plan = Plan {
        program: env!("CARGO_BIN_EXE_crash-node").into(),
        base: Path::new(env!("CARGO_TARGET_TMPDIR")).join("crash/partitions"),
        keys: 3_000,
        partitions: 5,
        between: Duration::ZERO,
        seed: 1,
        stop: Default::default(),
    };
    assert_eq!(run(&plan, &|line| println!("{line}")).unwrap(), Vec::<String>::new());
}
