//! Writes and sessions follow their keys through splits.

use std::cell::Cell;
use std::time::Duration;

use quorate_engine::kv::op::{Lifetime, Txn, Write, Written};
use quorate_engine::node::{Fate, Reply};
use quorate_engine::partitions::SplitOptions;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::routing::{Sender, assert_like_one_log, writes};
use super::support::{LAYOUTS, LONG, increment, run};
use crate::support::fleet::{Fleet, pause};
use crate::support::network::APP;
use crate::support::store::{command, number, outcome};

pub async fn split(fleet: &Fleet, key: &str) {
    let options = SplitOptions { force: true, everywhere: vec![b"lock".into()], ..SplitOptions::default() };
    fleet.nodes["a"].split(key.into(), options, LONG).await.unwrap();
}

#[test]
fn results_are_those_of_one_log_while_the_store_is_divided_and_split() {
    assert_like_one_log(LAYOUTS[0], 16, async |fleet| {
        split(fleet, "m").await;
        split(fleet, "t").await;
        pause(100).await;
    });
}

#[test]
fn a_client_that_missed_splits_keeps_its_order_tickets_and_exactly_once_delivery() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&["b"]).await;
        assert_eq!(number(increment(&client).await), 1);
        let submit = || {
            let (reply, answer) = oneshot::channel();
            let reply = Reply::Call(Box::new(move |outcome| reply.send(outcome).unwrap()));
            (client.submit(command(&Txn::add("n", 1)), LONG, reply).unwrap(), answer)
        };
        fleet.network.hold("b", crate::support::network::APP);
        // The first takes effect before the splits, but its answer is lost.
        let mut pending = vec![submit()];
        split(fleet, "m").await;
        pending.push(submit());
        fleet.network.cut(APP);
        fleet.network.heal();
        for _ in 0..1_000 {
            pending.push(submit());
            pause(1).await;
        }
        for (expected, (ticket, answer)) in (2..).zip(pending) {
            let answer = outcome(answer.await.unwrap());
            assert_eq!(answer.results, [Written::Number(expected)]);
            assert_eq!(client.outcome(ticket), Fate::Applied(answer.revision));
        }
    });
}

#[test]
fn sessions_are_renewed_and_ended_where_their_keys_have_moved() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&["b"]).await;
        let member = &fleet.nodes["c"];
        for (sender, key) in [(Sender::Client(&client), "x/client"), (Sender::Member(member), "x/member")] {
            sender.write(&Txn::put_for(key, "", Lifetime::Session)).await.unwrap();
        }
        split(fleet, "m").await;
        pause(25_000).await;
        assert_eq!(fleet.count_at("a", "x/").await, 2);
        client.close_inline().await;
        assert_eq!(fleet.count_at("a", "x/").await, 1);
        member.end_session().await.unwrap();
        assert_eq!(fleet.count_at("a", "x/").await, 0);
    });
}

#[test]
fn a_transaction_refused_after_its_deadline_does_not_wait_for_the_split() {
    run(LAYOUTS[1], async |fleet| {
        let client = fleet.connect(&["b"]).await;
        let done = Cell::new(false);
        let txn = command(&writes(["a", "x"].map(|key| Write::Add { key: key.into(), number: 1 })));
        client.write(txn.clone(), LONG).await.unwrap();
        let submitting = async {
            while !done.get() {
                let began = Instant::now();
                client.write(txn.clone(), Duration::from_millis(1)).await.unwrap_err();
                assert!(began.elapsed() < Duration::from_millis(20), "took {:?} of simulated time", began.elapsed());
                pause(7).await;
            }
        };
        tokio::join!(submitting, async {
            split(fleet, "t").await;
            done.set(true);
        });
    });
}
