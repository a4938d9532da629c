//! A session has only the default TTL until its first renewal, however long the configured one is.

use std::time::Duration;

use bytes::Bytes;
use quorate_engine::kv::op::{GetAnswer, Lifetime, Read, Txn};
use quorate_engine::limits::SESSION_MS;
use quorate_engine::node::{Node, Reply};
use quorate_engine::partitions::Layout;
use quorate_engine::session::Consistency;

use crate::support::fleet::{self, Fleet, logged, pass};
use crate::support::inline::TIMEOUT;

const FIVE_MINUTES_MS: u64 = 300_000;

fn ephemeral(key: &'static str) -> Bytes {
    Txn::put_for(key, "", Lifetime::Session).encode().unwrap().into()
}

async fn outlasts_the_default_ttl(node: &Node, key: &'static str) -> bool {
    pass(2 * SESSION_MS / 1_000).await;
    let read = node.read(Consistency::Linearizable, Read::Get { key: key.into() }.encode().into(), TIMEOUT);
    GetAnswer::decode(read.await.unwrap()).unwrap().found.is_some()
}

/// Regression: in a partition, the next attempt came after a twentieth of the configured TTL.
#[test]
fn a_long_session_in_a_partition_survives_the_failure_of_its_first_renewal() {
    fleet::run(async |fleet| {
        fleet.tune = |config| {
            config.session_ms = FIVE_MINUTES_MS;
            config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
        };
        fleet.start_voters().await;
        let node = fleet.node("a");
        let written = node.write(ephemeral("owned"), TIMEOUT);
        // The renewal finds the partition's window full.
        let filler = Bytes::from(Txn::delete("filler").encode().unwrap());
        while node.submit(filler.clone(), Duration::ZERO, Reply::Call(Box::new(drop))).is_ok() {}
        written.await.unwrap();
        assert!(outlasts_the_default_ttl(node, "owned").await);
    });
}

/// Regression: the renewal that ended the earlier session was followed by the usual pause, 30% of the configured TTL.
#[test]
fn a_long_session_survives_if_it_begins_soon_after_a_restart() {
    fleet::run(async |fleet| {
        fleet.tune = |config| config.session_ms = FIVE_MINUTES_MS;
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.node("b").write(ephemeral("before"), TIMEOUT).await.unwrap();
        fleet.kill("b").await;
        fleet.start(fleet.config("b")).await;
        pass(5).await;
        fleet.node("b").write(ephemeral("after"), TIMEOUT).await.unwrap();
        assert!(outlasts_the_default_ttl(fleet.node("a"), "after").await);
    });
}

#[test]
fn the_leader_counts_and_logs_only_sessions_that_expire_with_keys() {
    fleet::run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        let expired =
            |fleet: &Fleet, count| fleet.a().metrics().contains(&format!("\nquorate_sessions_expired_total {count}\n"));
        fleet.node("b").write(ephemeral("closed"), TIMEOUT).await.unwrap();
        fleet.close("b").await;
        fleet.start_each("b").await;
        fleet.node("c").write(ephemeral("lost"), TIMEOUT).await.unwrap();
        assert!(outlasts_the_default_ttl(fleet.a(), "lost").await && expired(fleet, 0));
        fleet.kill("c").await;
        let log = logged(pass(2 * SESSION_MS / 1_000)).await;
        assert!(expired(fleet, 1) && log.contains("Sessions expired: 1."), "{log}");
    });
}
