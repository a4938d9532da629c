//! A node's writes take effect in the order of their submission.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::kv::op::{Lifetime, Txn, TxnOutcome};
use quorate_engine::node::Node;
use tokio::time::sleep;

use crate::support::fleet::{self, Fleet};
use crate::support::inline::{NAMES, TIMEOUT};

/// Submits a write every millisecond without waiting for results, and checks their order.
async fn write_in_order(node: &Node, count: usize, txn: fn(usize) -> Txn) {
    let mut writes = Vec::new();
    for number in 0..count {
        writes.push(node.write(txn(number).encode().unwrap().into(), TIMEOUT));
        sleep(Duration::from_millis(1)).await;
    }
    let outcomes = join_all(writes).await.into_iter();
    let revisions: Vec<u64> = outcomes.map(|outcome| TxnOutcome::decode(outcome.unwrap()).unwrap().revision).collect();
    let overtaken = revisions.windows(2).position(|pair| pair[0] > pair[1]);
    assert_eq!(overtaken, None, "{}", node.status());
}

async fn all_write_in_order(fleet: &Fleet, count: usize, txn: fn(usize) -> Txn) {
    join_all(NAMES.map(|name| write_in_order(fleet.node(name), count, txn))).await;
}

fn plain(_: usize) -> Txn {
    Txn::put("key", "value")
}

fn run(test: impl AsyncFn(&mut Fleet)) {
    let latencies: [fn(&str) -> Duration; 2] =
        [|_| Duration::from_millis(1), |host| Duration::from_millis(if host == "b" { 9 } else { 3 })];
    for latency in latencies {
        fleet::run(async |fleet| {
            fleet.network.set_latency(latency);
            fleet.tune = |config| config.snapshot_commands = u64::MAX;
            test(fleet).await;
        });
    }
}

async fn bootstrap(fleet: &mut Fleet, txn: fn(usize) -> Txn) {
    for name in NAMES {
        fleet.start(fleet.config(name)).await;
    }
    all_write_in_order(fleet, 1_000, txn).await;
}

#[test]
fn writes_keep_their_order_while_the_cluster_is_bootstrapped() {
    run(async |fleet| bootstrap(fleet, plain).await);
}

#[test]
fn a_write_that_waits_for_the_first_cluster_version_is_not_overtaken() {
    let mixed =
        |number| if number % 2 == 0 { Txn::put_for("key", "value", Lifetime::Ttl(60_000)) } else { plain(number) };
    run(async |fleet| bootstrap(fleet, mixed).await);
}

#[test]
fn writes_keep_their_order_through_leadership_transfers() {
    run(async |fleet| {
        fleet.start_voters().await;
        let transfers = async {
            for name in NAMES.iter().cycle().take(6) {
                sleep(Duration::from_millis(100)).await;
                fleet.node(name).transfer_leader(name, TIMEOUT).await.unwrap();
            }
        };
        tokio::join!(transfers, all_write_in_order(fleet, 1_000, plain));
    });
}

#[test]
fn writes_keep_their_order_when_the_leader_closes() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        let handover = async {
            sleep(Duration::from_millis(100)).await;
            fleet.node("a").hand_over().await.unwrap();
        };
        tokio::join!(handover, all_write_in_order(fleet, 400, plain));
        assert_ne!(fleet.node("b").leader().unwrap(), "a");
    });
}

#[test]
fn writes_keep_their_order_when_connections_break() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        let breaks = async {
            for round in 0..8 {
                sleep(Duration::from_millis(60 + round)).await;
                fleet.network.hold("b", "a");
                sleep(Duration::from_millis(round % 8)).await;
                fleet.network.cut("b");
                fleet.network.heal();
            }
        };
        tokio::join!(breaks, write_in_order(fleet.node("b"), 600, plain));
    });
}

/// The leader refused a batch while it had no quorum, and accepted the next one.
#[test]
fn writes_keep_their_order_when_the_leader_briefly_loses_its_quorum() {
    fleet::run(async |fleet| {
        fleet.network.set_latency(|_| Duration::from_millis(5));
        fleet.tune = |config| config.snapshot_commands = u64::MAX;
        fleet.start_voters().await;
        fleet.start_each("d").await;
        fleet.await_members("a b c d").await;
        for round in 0..3 {
            fleet.lead("a").await;
            ["b", "c"].iter().for_each(|voter| fleet.network.hold(voter, "a"));
            fleet::until(|| fleet.a().leader().is_none()).await;
            let returns = async {
                sleep(Duration::from_millis(4 + round)).await;
                fleet.network.heal();
            };
            tokio::join!(returns, write_in_order(fleet.node("d"), 30, plain));
        }
    });
}
