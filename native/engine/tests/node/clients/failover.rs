//! Writes, reads and sessions when the gateway or the leader fails.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_engine::Code;

use super::support::{LAYOUTS, LONG, increment, lock, run};
use crate::support::fleet::{logged, pause};
use crate::support::inline::NAMES;
use crate::support::network::APP;
use crate::support::store::{command, number};

#[test]
fn a_write_whose_response_is_lost_counts_once_and_returns_its_result() {
    // By role: the gateway fails, the leader fails, and the gateway is the leader.
    for (layout, (gateway, victim)) in LAYOUTS.into_iter().flat_map(|one| [(1, 1), (1, 0), (0, 0)].map(|at| (one, at)))
    {
        run(layout, async |fleet| {
            let roles = fleet.roles();
            let client = fleet.connect_at(roles[gateway], &NAMES).await;
            client.write(command(&quorate_engine::kv::op::Txn::put("registered", "")), LONG).await.unwrap();
            fleet.network.hold(roles[gateway], APP);
            let answers = join_all((0..10).map(|_| increment(&client)));
            pause(100).await;
            assert_eq!(fleet.count_at(roles[2], "n").await, 1, "the writes have committed");
            fleet.network.separate(roles[victim], &NAMES);
            fleet.close(roles[victim]).await;
            assert!(answers.await.into_iter().map(number).eq(1..=10));
            assert_eq!(number(increment(&client).await), 11);
        });
    }
}

#[test]
fn a_client_leaves_an_isolated_or_frozen_gateway_before_its_session_expires() {
    for (role, unreachable) in [(0, &NAMES[..]), (1, &NAMES), (0, &["a", "b", "c", APP]), (1, &[APP])] {
        run(LAYOUTS[0], async |fleet| {
            let roles = fleet.roles();
            let client = fleet.connect_at(roles[role], &NAMES).await;
            let began = lock(&client).await;
            pause(2_400).await;
            fleet.network.separate(roles[role], unreachable);
            for _ in 0..150 {
                pause(100).await;
                assert!(matches!(client.session_left(), (left, since) if !left.is_zero() && since == began));
            }
            assert_ne!(client.gateway().unwrap(), roles[role]);
            assert_eq!(fleet.count_at(roles[2], "lock").await, 1);
        });
    }
}

#[test]
fn after_expiry_a_sent_write_is_unknown_and_the_client_recovers() {
    run(
        |config| config.client_ttl_ms = 15_000,
        async |fleet| {
            let client = fleet.connect(&["a"]).await;
            lock(&client).await;
            pause(100).await;
            fleet.network.hold("a", APP);
            let sent = increment(&client);
            fleet.await_registrations(0).await;
            assert_eq!(fleet.count_at("a", "lock").await, 0);
            assert!(client.session_left().0.is_zero());
            let unsent = increment(&client);
            fleet.network.heal();
            let failure = sent.await.unwrap_err();
            assert!(failure.code == Code::Timeout && failure.message.contains("registration expired"), "{failure}");
            assert_eq!(number(unsent.await), 2);
            let began = lock(&client).await;
            pause(15_000).await;
            assert_eq!((client.session_left().1, fleet.count_at("a", "lock").await), (began, 1));
            client.close_inline().await;
            assert_eq!(fleet.count_at("a", "lock").await, 0);
        },
    );
}

#[test]
fn an_idle_client_writes_again_without_an_error() {
    run(
        |config| config.client_ttl_ms = 2_000,
        async |fleet| {
            let client = fleet.connect(&NAMES).await;
            assert_eq!(number(increment(&client).await), 1);
            pause(45_000).await;
            fleet.await_registrations(0).await;
            assert_eq!(number(increment(&client).await), 2);
            assert!(client.report().reconnects == 0, "{}", client.status());
        },
    );
}

#[test]
fn a_retry_that_is_denied_does_not_claim_to_have_had_no_effect() {
    run(
        |config| {
            let record = &mut config.clients.as_mut().unwrap().tokens[0];
            *record = record.replace("true", &(config.name == "a").to_string());
        },
        async |fleet| {
            let client = fleet.connect_at("a", &NAMES).await;
            increment(&client).await.unwrap();
            fleet.network.hold("a", APP);
            assert_eq!(increment(&client).await.unwrap_err().code, Code::Timeout);
            assert_eq!(increment(&client).await.unwrap_err().code, Code::Denied);
        },
    );
}

#[test]
fn silent_servers_delay_a_connection_by_a_second_each() {
    run(LAYOUTS[0], async |fleet| {
        fleet.network.separate(APP, &["a", "b"]);
        let clients = [(); 20].map(|()| fleet.client(&NAMES));
        pause(2_200).await;
        assert!(clients.iter().all(|client| client.gateway().as_deref() == Some("c")));
    });
}

#[test]
fn a_slow_cluster_keeps_its_clients_and_their_locks() {
    run(LAYOUTS[0], async |fleet| {
        fleet.network.delay_servers(Duration::from_millis(120));
        pause(2_000).await;
        let clients = join_all((0..12).map(|_| fleet.connect(&NAMES))).await;
        let work = async |client| {
            lock(client).await;
            for _ in 0..15 {
                increment(client).await.unwrap();
            }
        };
        let log = logged(join_all(clients.iter().map(work)).map(drop)).await;
        fleet.network.delay_servers(Duration::ZERO);
        assert_eq!(fleet.count_at("a", "lock").await, 12);
        assert!(clients.iter().all(|client| client.report().reconnects == 0), "{log}");
    });
}

#[test]
fn a_client_waits_a_minute_for_the_only_server_that_knows_its_token() {
    run(
        |config| config.clients.as_mut().unwrap().tokens.truncate(usize::from(config.name == "a")),
        async |fleet| {
            let client = fleet.connect(&NAMES).await;
            fleet.close("a").await;
            pause(50_000).await;
            assert_eq!(client.failure(), None);
            assert_eq!(increment(&client).await.unwrap_err().code, Code::Denied);
        },
    );
}
