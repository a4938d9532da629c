//! A process's pipelined writes to one log apply in submission order, even if they share no key.

use std::cell::Cell;

use futures_util::future::join_all;
use quorate_engine::kv::op::Txn;
use tokio::time::Instant;

use super::rerouting::split;
use super::routing::Sender;
use super::support::{LAYOUTS, run};
use super::transactions::{Manual, prepare};
use crate::support::fleet::{Fleet, pause};
use crate::support::store::outcome;

/// Each prefix stays within one log, and a child's revisions continue above its parent's.
async fn assert_ordered_during(fleet: &Fleet, work: impl Future<Output = ()>) {
    let client = fleet.connect(&["b"]).await;
    let done = Cell::new(false);
    let pipeline = async |sender: Sender, prefix: &str| {
        let mut pending = Vec::new();
        while !done.get() {
            for _ in 0..2 {
                pending.push(sender.write(&Txn::put(format!("{prefix}{}", pending.len()), "")));
            }
            pause(3).await;
        }
        let revisions: Vec<u64> = join_all(pending).await.into_iter().map(|answer| outcome(answer).revision).collect();
        assert!(revisions.is_sorted(), "{prefix}: {revisions:?}");
    };
    let senders = [Sender::Client(&client), Sender::Member(&fleet.nodes["c"])];
    let pipelines = senders.into_iter().flat_map(|sender| ["a", "lock", "x"].map(|prefix| pipeline(sender, prefix)));
    tokio::join!(biased; join_all(pipelines), async {
        work.await;
        done.set(true);
    });
}

#[test]
fn writes_to_one_log_keep_their_order() {
    for layout in LAYOUTS {
        run(layout, async |fleet| assert_ordered_during(fleet, pause(200)).await);
    }
}

#[test]
fn writes_keep_their_order_while_splits_move_their_keys_together() {
    run(LAYOUTS[0], async |fleet| assert_ordered_during(fleet, split(fleet, "m")).await);
}

#[test]
fn retries_for_a_locked_key_hardly_delay_other_keys() {
    run(LAYOUTS[1], async |fleet| {
        let slowest = async || {
            let mut times = Vec::new();
            for _ in 0..100 {
                let began = Instant::now();
                fleet.put_at("b", "y").await;
                times.push(began.elapsed());
            }
            times.into_iter().max().unwrap()
        };
        let usual = slowest().await;
        let mut manual = Manual::connect(fleet).await;
        manual.send(2, prepare(manual.id, 1)).await.unwrap();
        let blocked = Sender::Member(&fleet.nodes["b"]).write(&Txn::put("x", ""));
        let beside = slowest().await;
        assert!(beside <= 3 * usual, "{beside:?} of simulated time instead of {usual:?}");
        blocked.await.unwrap();
    });
}
