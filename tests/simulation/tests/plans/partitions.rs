//! A few seeds with partitions, and defects of partitions that were fixed. `make sim PARTITIONS=1` runs more.

use std::fs;

use quorate_engine::datadir;
use quorate_linear::rng::Rng;
use quorate_simulation::disk::{Power, SimDisk};
use quorate_simulation::partitioned::Partitioning;
use quorate_simulation::plan::{Fault, Kind, PARTITIONED, Plan, Who};
use quorate_simulation::{runner, store};

fn hold(name: &str, plan: &Plan) {
    let report = runner::run_one(plan, &runner::base(), name).unwrap();
    assert_eq!(report.violation, None, "{plan}");
}

#[test]
fn seeds_with_partitions_hold() {
    PARTITIONED.take(3).for_each(|seed| hold("seeds", &Plan::new(seed)));
}

/// A replica whose disk failed while it bootstrapped its group waited for a restart of its node, which otherwise
/// worked.
#[test]
fn a_replica_tries_again_after_its_disk_failed_during_the_founding() {
    for at in [1_100, 1_250] {
        let plan = Plan {
            store: Some(store::Shape { session_ms: 1_000, owners: 0, think_ms: 0, lost: 0 }),
            partitioning: Some(Partitioning { partitions: 1, replicas: 3, replace_after_ms: 60_000, think_ms: 500 }),
            faults: vec![Fault { at, kind: Kind::Full { who: Who::Exactly(2), strict: true, ms: 500 } }],
            clients: 0,
            heartbeat_ms: 100,
            tick_ms: 20,
            duration_ms: 2_000,
            ..Plan::calm(1)
        };
        hold("founding", &plan);
    }
}

/// The second attempt emptied the renamed directory although its new name was not durable: a power cut could bring back
/// a part of it.
#[test]
fn a_replica_is_emptied_only_when_it_cannot_come_back() {
    let root = runner::base().join("deleted");
    let replica = root.join("group-partition-1");
    fs::create_dir_all(replica.join("log")).unwrap();
    let disk = SimDisk::new(&root, &root, Rng::new(1), Power::new());
    disk.set_faults(|faults| faults.sync_errors = 2);
    for _ in 0..2 {
        assert!(datadir::delete(&disk, &replica).is_err());
        assert!(root.join("deleted-group-partition-1/log").exists());
    }
    datadir::delete(&disk, &replica).unwrap();
    fs::remove_dir(root).unwrap();
}
