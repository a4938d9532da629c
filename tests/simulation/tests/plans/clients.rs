//! A few seeds with remote clients. `make sim CLIENTS=1` runs more.

use std::collections::BTreeSet;

use quorate_simulation::driver::Report;
use quorate_simulation::partitioned::Partitioning;
use quorate_simulation::plan::{CONNECTED, Fault, Kind, Plan};
use quorate_simulation::remote::{ClientFault, Fleet};
use quorate_simulation::{runner, store};

const CASES: &str = "write, write to a partition, reducer result, write without effect, write with unknown outcome, \
    linearizable read, local read, watched transaction, lock acquired, lease checked";

fn hold(name: &str, plan: &Plan) -> Report {
    let report = runner::run_one(plan, &runner::base(), name).unwrap();
    assert_eq!(report.violation, None, "{plan}");
    report
}

#[test]
fn seeds_with_clients_hold_and_reach_every_case() {
    let mut missing: BTreeSet<&str> = CASES.split(", ").collect();
    for plan in CONNECTED.take(20).map(Plan::new) {
        let report = hold("clients", &plan);
        missing.retain(|case| !report.client_cases.contains_key(case));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed reached {missing:?}");
}

/// The invariants accept "unknown" and "compacted" at any time, so they would pass a client that gives up too easily.
#[test]
fn a_failover_costs_no_result_and_no_watch_event() {
    let partitioning = Partitioning { partitions: 2, replicas: 3, replace_after_ms: 600_000, think_ms: 400 };
    for partitioning in [None, Some(partitioning)] {
        let faults = [ClientFault::Flap, ClientFault::GatewayIsolated, ClientFault::Deaf].into_iter().zip(1..);
        let fault = |(fault, turn): (_, u64)| Fault {
            at: turn * 4_000,
            kind: Kind::Client { application: 0, fault, ms: 3_000 },
        };
        let plan = Plan {
            fleet: Some(Fleet { applications: 2, think_ms: 50, ttl_ms: 15_000 }),
            store: Some(store::Shape { session_ms: 2_000, owners: 0, think_ms: 0, lost: 0 }),
            partitioning,
            faults: faults.map(fault).collect(),
            duration_ms: 16_000,
            patience_ms: 20_000,
            // A snapshot carries neither results nor events.
            snapshot_commands: 100_000,
            log_bytes: 16 << 20,
            clients: 0,
            heartbeat_ms: 100,
            tick_ms: 15,
            ..Plan::calm(1)
        };
        let Report { faults, client_cases: cases, .. } = hold("failover", &plan);
        assert!(faults.len() == 3 && cases["watched transaction"] > 50, "{faults:?} {cases:?}");
        assert!(
            !cases.contains_key("write with unknown outcome") && !cases.contains_key("watch compacted"),
            "{cases:?}"
        );
    }
}
