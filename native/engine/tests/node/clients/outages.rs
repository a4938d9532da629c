//! A partition that is down, or that one server cannot reach. Partition 1 is on c alone, and partition 2 on a.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_engine::Code;
use quorate_engine::client::Client;
use quorate_engine::kv::op::{Read, Txn};
use quorate_engine::limits::CLIENT_READS_MAX;
use quorate_engine::machine::Outcome;
use quorate_engine::session::Consistency;

use super::support::{LAYOUTS, LONG, lock, run};
use super::transactions::transfer;
use super::watches::Seen;
use crate::support::fleet::{Fleet, pass};
use crate::support::inline::NAMES;
use crate::support::store::command;

const SOON: Duration = Duration::from_millis(500);

fn run_apart(test: impl AsyncFnOnce(&mut Fleet)) {
    run(
        |config| {
            LAYOUTS[1](config);
            config.partitions.as_mut().unwrap().replicas = 1;
            config.relay = false;
        },
        async |fleet| {
            fleet.lead("a").await;
            for (partition, server) in [(1, "c"), (2, "a")] {
                fleet.a().move_partition(partition, vec![server.into()], LONG).await.unwrap();
            }
            pass(2).await;
            test(fleet).await;
        },
    );
}

fn read(client: &Client, read: Read, timeout: Duration) -> impl Future<Output = Outcome> + use<> {
    client.read(Consistency::Linearizable, read.encode().into(), timeout)
}

fn get(key: &'static str) -> Read {
    Read::Get { key: key.into() }
}

fn scan(prefix: &'static str) -> Read {
    Read::Scan { prefix: prefix.into(), after: None, limit: 0, keys_only: false }
}

#[test]
fn reads_that_wait_for_a_dead_partition_do_not_hold_up_others() {
    run_apart(async |fleet| {
        let client = fleet.connect(&["a"]).await;
        fleet.kill("c").await;
        let scans = (0..40).map(|_| scan("b")).chain((0..40).map(|_| Read::Count { prefix: "".into() }));
        let all = scans.chain((0..CLIENT_READS_MAX).map(|_| get("b")));
        let mut waiting = join_all(all.map(|one| read(&client, one, LONG)));
        pass(1).await;
        for other in [get("x"), scan("x"), get("lock")] {
            let answers = join_all((0..20).map(|_| read(&client, other.clone(), SOON))).await;
            assert!(answers.iter().all(Result::is_ok), "{other:?}: {answers:?}");
        }
        assert!((&mut waiting).now_or_never().is_none());
        fleet.start_each("c").await;
        assert!(waiting.await.iter().all(Result::is_ok));
        assert_eq!(client.report().reconnects, 0);
    });
}

#[test]
fn a_client_that_only_reads_or_watches_leaves_a_gateway_that_cannot_reach_the_partition() {
    run_apart(async |fleet| {
        let connect = || fleet.connect_at("b", &NAMES);
        let patient = connect().await;
        let hasty = connect().await;
        let watcher = connect().await;
        let other = connect().await;
        let seen = [Seen::watching(&watcher, &["b"]), Seen::watching(&other, &["x"])];
        pass(1).await;
        fleet.network.separate("b", &["c"]);
        let promised = tokio::time::sleep(Duration::from_secs(9));
        let revision = fleet.put_at("a", "b").await;
        read(&hasty, get("b"), SOON).await.unwrap_err();
        read(&patient, get("b"), Duration::from_secs(10)).await.unwrap();
        promised.await;
        assert_eq!(seen[0].changes(), [revision]);
        read(&hasty, get("b"), SOON).await.unwrap();
        assert_eq!([patient, hasty, watcher, other].map(|client| client.report().reconnects), [1, 1, 1, 0]);
    });
}

#[test]
fn a_dead_partition_costs_a_reader_neither_its_connection_nor_its_session() {
    run_apart(async |fleet| {
        let client = fleet.connect_at("b", &NAMES).await;
        let began = lock(&client).await;
        let seen = Seen::watching(&client, &["b"]);
        fleet.kill("c").await;
        for _ in 0..4 {
            read(&client, get("b"), Duration::from_secs(10)).await.unwrap_err();
        }
        let status = client.report();
        assert!(status.problem.unwrap().contains("cannot reach partition 1"));
        assert_eq!((status.reconnects, client.session_left().1), (0, began));
        // It keeps looking: the partition returns, but not for this gateway.
        fleet.network.separate("b", &["c"]);
        fleet.start_each("c").await;
        let revision = fleet.put_at("a", "b").await;
        pass(40).await;
        assert_eq!((seen.changes(), client.report().problem), (vec![revision], None));
        assert_eq!((client.report().reconnects, client.session_left().1), (1, began));
    });
}

#[test]
fn a_client_does_not_trade_one_partition_for_another() {
    run_apart(async |fleet| {
        fleet.a().move_partition(2, vec!["b".into()], LONG).await.unwrap();
        let client = fleet.connect(&["b", "c"]).await;
        let _seen = Seen::watching(&client, &["b", "x"]);
        fleet.network.separate("b", &["c"]);
        pass(30).await;
        assert!(client.report().problem.is_some() && client.report().reconnects == 0, "{}", client.status());
    });
}

#[test]
fn a_transaction_locks_nothing_while_its_decider_is_down() {
    run_apart(async |fleet| {
        let client = fleet.connect(&["a"]).await;
        let txn = command(&transfer());
        client.write(txn.clone(), LONG).await.unwrap();
        fleet.write(transfer()).await;
        pass(1).await;
        fleet.kill("c").await;
        pass(5).await;
        let both = |timeout| join_all([client.write(txn.clone(), timeout), fleet.a().write(txn.clone(), timeout)]);
        let hasty = both(Duration::from_secs(4));
        let patient = both(LONG);
        for _ in 0..5 {
            pass(1).await;
            assert!(fleet.a().inspect_store(2).unwrap().intents().is_empty());
            read(&client, get("x"), SOON).await.unwrap();
        }
        for failure in hasty.await.into_iter().map(Result::unwrap_err) {
            assert!(failure.code == Code::Unavailable && failure.message.contains("Partition 1 has no"), "{failure}");
        }
        fleet.start_each("c").await;
        assert!(patient.await.iter().all(Result::is_ok));
        assert_eq!(fleet.balance("x").await, 4);
    });
}

#[test]
fn a_client_leaves_a_gateway_that_cannot_reach_its_decider() {
    run_apart(async |fleet| {
        let client = fleet.connect_at("b", &NAMES).await;
        fleet.network.separate("b", &["c"]);
        client.write(command(&transfer()), Duration::from_secs(10)).await.unwrap();
    });
}

#[test]
fn a_client_leaves_a_gateway_through_which_its_writes_to_a_partition_time_out() {
    run_apart(async |fleet| {
        let client = fleet.connect_at("b", &NAMES).await;
        client.write(command(&Txn::put("b", "small")), LONG).await.unwrap();
        fleet.network.throttle_between("b", "c", 50_000);
        client.write(command(&Txn::put("b", "x".repeat(1_000_000))), Duration::from_secs(15)).await.unwrap();
        assert_eq!(client.report().reconnects, 1);
    });
}
