//! A join or another membership change either finishes or says why not. Durations are in virtual time.

use std::time::Duration;

use quorate_engine::NodeConfig;
use quorate_engine::kv::op::Txn;
use tokio::time::{sleep, timeout};

use crate::support::fleet::{Fleet, address, await_node, logged, members, pass, put, run};
use crate::support::inline::{Dice, NAMES, TIMEOUT};

/// c loses its disk while the cluster forms. Returns as soon as the leader, a, begins to add c under a new id.
async fn start_late(fleet: &mut Fleet) {
    fleet.start_each("ab").await;
    fleet.lose_at_bootstrap("c").await;
    put(fleet.node("a")).await;
    fleet.lead("a").await;
    fleet.start(fleet.config("c")).await;
    let adding = async {
        while fleet.node("a").inspect().members.len() < 4 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, adding).await.unwrap();
}

async fn await_joined(fleet: &Fleet) {
    let version = fleet.config("a").cluster_version;
    for name in NAMES {
        await_node(fleet.node(name), |node| members(node) == "a b c" && node.report().cluster_version == version).await;
    }
    put(fleet.node("c")).await;
}

#[test]
fn the_leader_reports_a_server_that_dies_while_joining() {
    run(async |fleet| {
        start_late(fleet).await;
        let log = logged(async {
            fleet.kill("c").await;
            pass(25).await;
            fleet.start(fleet.config("c")).await;
            await_joined(fleet).await;
        })
        .await;
        for line in ["has not finished joining", "stopped catching up", "has caught up and is a voter"] {
            assert!(log.contains(line), "{line}: {log}");
        }
    });
}

#[test]
fn a_late_server_joins_although_servers_stall_meanwhile() {
    for seed in 1..=6_u64 {
        println!("seed {seed}");
        let dice = Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).into());
        run(async |fleet| {
            start_late(fleet).await;
            for _ in 0..4 {
                sleep(Duration::from_millis(dice.roll() % 60)).await;
                fleet.network.deafen(&Vec::from_iter(NAMES.into_iter().filter(|_| dice.roll() % 5 < 2)));
                sleep(Duration::from_millis(dice.roll() % (500 << (dice.roll() % 4)))).await;
                fleet.network.deafen(&[]);
            }
            await_joined(fleet).await;
        });
    }
}

#[test]
fn a_change_that_cannot_commit_is_reported_and_finishes_later() {
    run(async |fleet| {
        // No election interferes.
        fleet.tune = |config| config.election_timeout_ms = 40_000;
        for name in NAMES {
            fleet.start(fleet.config(name)).await;
        }
        fleet.node("a").write(Txn::put("k", "v").encode().unwrap().into(), TIMEOUT * 20).await.unwrap();
        fleet.lead("a").await;
        fleet.network.deafen(&["b"]);
        let log = logged(async {
            let failure = fleet.node("a").add_member("c", &address("c"), false, TIMEOUT * 2).await.unwrap_err();
            assert!(failure.message.contains("may still take effect"), "{failure}");
        })
        .await;
        assert!(log.contains("A membership change has not finished after 30 s"), "{log}");
        let promotion = fleet.node("a").add_member("c", &address("c"), true, Duration::from_secs(1)).await;
        assert!(promotion.is_err(), "c is about to lose its vote");
        fleet.network.deafen(&[]);
        fleet.await_members("a b (c)").await;
    });
}

#[test]
fn a_server_that_receives_a_long_snapshot_is_not_given_up() {
    run(async |fleet| {
        fleet.network.delay_bulk(Duration::from_millis(120));
        let alone = |config: NodeConfig| NodeConfig {
            servers: [(config.name.clone(), address(&config.name))].into(),
            ..config
        };
        let a = fleet.start(alone(fleet.config("a"))).await;
        let dice = Dice(7.into());
        for key in 0..128 {
            let value = Vec::from_iter((0..4096).flat_map(|_| dice.roll().to_le_bytes()));
            a.write(Txn::put(key.to_string(), value).encode().unwrap().into(), TIMEOUT).await.unwrap();
        }
        // Purges the large entries from the log.
        for _ in 0..3 {
            for _ in 0..10 {
                put(a).await;
            }
            a.snapshot(TIMEOUT).await.unwrap();
            pass(5).await;
        }
        fleet.start(alone(fleet.config("d"))).await;
        let began = tokio::time::Instant::now();
        fleet.node("a").add_member("d", &address("d"), false, TIMEOUT * 5).await.unwrap();
        assert!(began.elapsed() > Duration::from_secs(22), "{:?}", began.elapsed());
    });
}

#[test]
fn a_demotion_that_outlives_its_leader_does_not_remove_the_server() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.network.deafen(&["b"]);
        fleet.node("a").add_member("c", &address("c"), false, Duration::from_millis(300)).await.unwrap_err();
        fleet.kill("a").await;
        fleet.network.deafen(&[]);
        fleet.start(fleet.config("a")).await;
        fleet.await_members("a b (c)").await;
    });
}
