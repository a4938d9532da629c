//! Several batches of one client in flight. Time is simulated, so latencies are exact.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_engine::client::Client;
use quorate_engine::kv::op::{Txn, Write as KeyWrite, Written as KeyWritten};
use quorate_engine::limits::CLIENT_BATCHES_IN_FLIGHT_MAX;
use quorate_engine::protocol::{Commands, Pipelined, Request, Write, Written};
use quorate_engine::{Code, NodeConfig};
use tokio::time::Instant;

use super::raw::Raw;
use super::support::{LAYOUTS, LONG, RECORD, increment, run};
use crate::support::fleet::pause;
use crate::support::network::APP;
use crate::support::store::{command, number, outcome};

pub const ROUND_TRIP: Duration = Duration::from_millis(100);

pub fn far_client(host: &str) -> Duration {
    if host == APP { ROUND_TRIP / 2 } else { Duration::ZERO }
}

/// Increments `key` every 5 ms without waiting, and checks the order.
pub async fn slowest_of_staggered_writes(client: &Client, key: &'static str) -> Duration {
    let add = || client.write(command(&Txn::add(key, 1)), LONG);
    let before = number(add().await);
    let writes = (1..=60).map(async |turn| {
        pause(5 * turn as u64).await;
        let began = Instant::now();
        assert_eq!(number(add().await), before + turn);
        began.elapsed()
    });
    join_all(writes).await.into_iter().max().unwrap()
}

#[test]
fn a_write_does_not_wait_for_the_batch_before_it() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            fleet.network.set_latency(far_client);
            for gateway in fleet.roles() {
                let slowest = slowest_of_staggered_writes(&fleet.connect(&[gateway]).await, "n").await;
                assert!(slowest < ROUND_TRIP * 5 / 4, "{gateway}: {slowest:?}");
            }
        });
    }
}

fn pipelined(incarnation: u64, after: u64) -> Request {
    let commands = Commands { incarnation, bodies: vec![(after + 1, command(&Txn::add("n", 1)))] };
    Request::Write(0, Write::Pipelined(Pipelined { after, low_water: 1 }, commands))
}

#[test]
fn a_batch_without_its_predecessor_has_no_effect_and_is_answered_at_once() {
    run(LAYOUTS[0], async |fleet| {
        let mut raw = Raw::connect(fleet, 1).await;
        let incarnation = raw.register().await;
        let add = command(&Txn::add("n", 1));
        let began = Instant::now();
        raw.send(pipelined(incarnation, 1)).await.unwrap();
        assert_eq!(raw.pipelined().await, Ok((1, Ok(Written::Executed(Vec::new())))));
        assert!(began.elapsed() < Duration::from_millis(100));

        let first = raw.execute(incarnation, 1, add.clone()).await.unwrap();
        raw.execute(incarnation, 2, add.clone()).await.unwrap();
        let Written::Executed(executed) = first else { panic!("{first:?}") };
        assert_eq!(number(executed[0].2.clone()), 1);
        assert_eq!(number(increment(&fleet.connect(&["a"]).await).await), 3);
    });
}

#[test]
fn a_pipelined_batch_leaves_the_results_of_its_predecessors_for_a_resend() {
    run(LAYOUTS[0], async |fleet| {
        let mut raw = Raw::connect(fleet, 1).await;
        let incarnation = raw.register().await;
        let add = command(&Txn::add("n", 1));
        let first = raw.execute(incarnation, 1, add.clone()).await.unwrap();
        raw.send(pipelined(incarnation, 1)).await.unwrap();
        assert!(matches!(raw.pipelined().await, Ok((1, Ok(Written::Executed(all)))) if all.len() == 1));
        assert_eq!(Raw::connect_at(fleet, "b", 1).await.execute(incarnation, 1, add).await, Ok(first));
    });
}

#[test]
fn a_gateway_refuses_impossible_places_and_too_many_batches() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, gateway, _] = fleet.roles();
        let mut raw = Raw::connect_at(fleet, gateway, 1).await;
        let incarnation = raw.register().await;
        raw.send(pipelined(incarnation, 1 << 40)).await.unwrap();
        assert_eq!(raw.pipelined().await.unwrap().1.unwrap_err().code, Code::Invalid);
        fleet.network.hold(gateway, leader);
        for after in 0..=CLIENT_BATCHES_IN_FLIGHT_MAX as u64 {
            raw.send(pipelined(incarnation, after + 1)).await.unwrap();
        }
        assert_eq!(raw.pipelined().await.unwrap_err().code, Code::Invalid);
    });
}

#[test]
fn denied_commands_leave_gaps_that_cost_no_write_and_no_denial() {
    let restricted = |config: &mut NodeConfig| {
        let record = RECORD.replace(":admin? true", r#":read [""], :write ["allowed"]"#);
        config.clients.iter_mut().for_each(|port| port.tokens = vec![record.clone()]);
    };
    run(restricted, async |fleet| {
        fleet.network.set_latency(far_client);
        let client = fleet.connect(&["b"]).await;
        let increment = |client: &Client| client.write(command(&Txn::add(b"\x02allowed".to_vec(), 1)), LONG);
        increment(&client).await.unwrap();
        let denied = || client.write(command(&Txn::put(b"\x02denied".to_vec(), "")), LONG);
        let rounds = (1..=40).map(async |turn| {
            pause(7 * turn as u64).await;
            let allowed = increment(&client);
            let denied = denied();
            assert_eq!(number(allowed.await), 1 + turn);
            assert_eq!(denied.await.unwrap_err().code, Code::Denied);
        });
        join_all(rounds).await;
    });
}

#[test]
fn writes_keep_their_order_and_results_while_leaders_change_and_connections_break() {
    for layout in LAYOUTS {
        run(layout, async |fleet| {
            fleet.network.set_latency(far_client);
            let client = fleet.connect(&["a", "b", "c"]).await;
            for round in 0..6 {
                tokio::join!(biased; slowest_of_staggered_writes(&client, "n"), async {
                    pause(250 + 13 * round).await;
                    match round % 2 {
                        0 => fleet.network.cut(APP),
                        _ => fleet.lead(fleet.roles()[1]).await,
                    }
                });
            }
        });
    }
}

#[test]
fn in_an_outage_only_the_first_writes_have_an_unknown_outcome() {
    run(LAYOUTS[0], async |fleet| {
        let [leader, gateway, _] = fleet.roles();
        let client = fleet.connect(&[gateway]).await;
        increment(&client).await.unwrap();
        fleet.network.hold(gateway, leader);
        let write = async |after_ms| {
            pause(after_ms).await;
            let timeout = Duration::from_millis(800 - after_ms);
            client.write(command(&Txn::add("n", 1)), timeout).await.unwrap_err().code
        };
        assert_eq!(join_all([0, 100, 600].map(write)).await, [Code::Timeout, Code::Timeout, Code::Unavailable]);
    });
}

#[test]
fn the_results_in_flight_may_exceed_one_response() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&["a"]).await;
        client.write(command(&Txn::put("large", vec![7; 6 << 20])), LONG).await.unwrap();
        let get = command(&Txn { writes: vec![KeyWrite::Get { key: "large".into() }], ..Txn::default() });
        for answer in join_all([(); 8].map(|()| client.write(get.clone(), LONG))).await {
            assert!(matches!(&outcome(answer).results[..], [KeyWritten::Found(Some(it))] if it.value.len() == 6 << 20));
        }
    });
}
