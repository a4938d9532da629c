//! Moves of a partition to a distant server, in virtual time.

use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_engine::partitions::Layout;

use crate::support::fleet::{Fleet, await_node, logged, pass, put, run};
use crate::support::inline::TIMEOUT;

/// Starts one partition on a, b and c, and adds the distant server d.
async fn start<const ROUND_TRIP_MS: u64, const ELECTION_TIMEOUT_MS: u64>(fleet: &mut Fleet) {
    fleet.network.set_latency(|to| Duration::from_millis(if to == "d" { ROUND_TRIP_MS / 2 } else { 0 }));
    fleet.tune = |config| {
        let defaults = NodeConfig::new(&config.name, config.servers.clone(), &config.data_dir);
        let partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
        *config = NodeConfig { partitions, join_only: config.join_only, insecure: true, relay: false, ..defaults };
        (config.election_timeout_ms, config.log_bytes) = (ELECTION_TIMEOUT_MS, 8 << 20);
    };
    fleet.start_voters().await;
    fleet.start(fleet.config("d")).await;
    fleet.await_members("a b c d").await;
    pass(5).await;
}

async fn move_to(fleet: &Fleet, servers: [&str; 3]) {
    let moved = fleet.node("a").move_partition(1, servers.map(String::from).into(), TIMEOUT).await;
    assert!(moved.is_ok(), "{moved:?} {:?}", fleet.node("a").partitions());
}

/// The advice made a replica count as not ready.
#[test]
fn a_partition_moves_despite_advice_on_the_election_timeout() {
    run(async |fleet| {
        start::<300, 500>(fleet).await;
        move_to(fleet, ["a", "b", "d"]).await;
        let advised = |(_, problem): &&(String, String)| problem.starts_with("The round trip");
        await_node(fleet.node("a"), |node| node.partitions()[0].problems.iter().filter(advised).count() >= 2).await;
        // Only the leadership moves, because new members would interrupt the advice.
        move_to(fleet, ["b", "a", "d"]).await;
        await_node(fleet.node("a"), |node| node.partitions()[0].leader.as_deref() == Some("b")).await;
    });
}

/// A new replica had 500 ms to respond, whatever the election timeout.
#[test]
fn a_partition_moves_to_a_server_that_is_slow_to_respond() {
    run(async |fleet| {
        start::<600, 2_000>(fleet).await;
        move_to(fleet, ["a", "b", "d"]).await;
    });
}

/// A new replica had to be within 64 entries of the leader, but more than that were always in flight.
#[test]
fn a_partition_moves_to_a_distant_server_under_constant_writes() {
    run(async |fleet| {
        start::<400, 1_000>(fleet).await;
        let writes = async {
            // Earlier writes would only slow the test down.
            await_node(fleet.node("a"), |node| node.inspect_partition(1).unwrap().members.len() == 4).await;
            loop {
                put(fleet.node("a")).await;
            }
        };
        tokio::select! {
            biased;
            () = move_to(fleet, ["a", "b", "d"]) => {}
            () = writes => {}
        }
    });
}

#[test]
fn a_server_that_gave_up_a_replica_does_not_claim_to_be_removed_from_the_cluster() {
    run(async |fleet| {
        start::<0, 500>(fleet).await;
        fleet.lead("a").await;
        move_to(fleet, ["b", "c", "d"]).await;
        // Keeps the new placement from d, so that its replica notices first.
        fleet.network.hold("a", "d");
        let log = logged(async {
            move_to(fleet, ["b", "c", "a"]).await;
            pass(8).await;
        })
        .await;
        assert!(log.contains("no longer belongs to partition 1") && !log.contains("removed from the cluster"), "{log}");
    });
}
