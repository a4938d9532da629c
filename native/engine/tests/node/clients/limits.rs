//! Many clients at once, and many in succession.

use futures_util::future::join_all;
use quorate_engine::kv::op::Txn;
use quorate_engine::limits::{CLIENT_HANDSHAKES_MAX, ENTRY_BYTES_MAX};
use quorate_engine::session::Consistency;

use super::support::{LAYOUTS, LONG, get_locally, increment, lock, run};
use crate::support::fleet::{client_address, pause, until};
use crate::support::inline::NAMES;
use crate::support::network::APP;
use crate::support::store::{command, number};

#[test]
fn a_thousand_lock_holders_reconnect_together() {
    run(LAYOUTS[0], async |fleet| {
        let clients = join_all((0..1_000).map(|_| fleet.connect(&NAMES))).await;
        join_all(clients.iter().map(lock)).await;
        let before = fleet.nodes["a"].inspect().term;
        fleet.network.cut(APP);
        pause(13_000).await;
        assert!(clients.iter().all(|client| client.report().reconnects == 1));
        assert_eq!((fleet.count_at("a", "lock").await, fleet.nodes["a"].inspect().term), (1_000, before));
    });
}

#[test]
fn client_4097_is_refused_until_another_leaves() {
    run(LAYOUTS[0], async |fleet| {
        let mut clients = Vec::new();
        for _ in 0..8 {
            clients.extend(join_all((0..512).map(|_| fleet.connect(&["a"]))).await);
        }
        let late = fleet.client(&["a"]);
        let failure = late.barrier(Consistency::Linearizable, LONG / 200).await.unwrap_err();
        assert!(failure.message.contains("limit of 4096 clients"), "{failure}");
        assert_eq!(number(increment(&clients[0]).await), 1);
        clients[0].close_inline().await;
        late.barrier(Consistency::Linearizable, LONG).await.unwrap();
    });
}

/// `make churn` sets `QUORATE_CLIENT_CHURN` to 100,000.
#[test]
fn short_lived_clients_leave_no_registrations() {
    let total: i64 = std::env::var("QUORATE_CLIENT_CHURN").map_or(2_000, |count| count.parse().unwrap());
    run(LAYOUTS[0], async |fleet| {
        let visit = async || {
            let client = fleet.connect(&NAMES).await;
            let visits = number(increment(&client).await);
            client.close_inline().await;
            visits
        };
        for done in (0..total).step_by(500) {
            assert_eq!(join_all((0..500).map(|_| visit())).await.into_iter().max(), Some(done + 500));
        }
        fleet.await_registrations(0).await;
        until(|| fleet.nodes.values().all(|node| node.report().clients.unwrap().connected == 0)).await;
    });
}

#[test]
fn silent_connections_do_not_keep_a_client_out() {
    run(LAYOUTS[0], async |fleet| {
        let wire = fleet.network.wire(APP);
        let _silent = join_all((0..CLIENT_HANDSHAKES_MAX + 10).map(|_| wire.connect(&client_address("a")))).await;
        fleet.client(&["a"]).barrier(Consistency::Linearizable, LONG / 60).await.unwrap();
    });
}

#[test]
fn the_largest_command_passes_through_a_follower() {
    run(LAYOUTS[0], async |fleet| {
        let client = fleet.connect(&fleet.roles()[1..]).await;
        let length = ENTRY_BYTES_MAX - command(&Txn::put("x", "")).len();
        client.write(command(&Txn::put("x", vec![1; length])), LONG).await.unwrap();
        assert_eq!(get_locally(&client, "x").await.found.unwrap().value.len(), length);
    });
}
