//! A backup shows all partitions at one moment.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_engine::kv::op::Txn;

use super::support::{ACCOUNTS, LONG, layout, running};
use crate::support::fleet::{pause, simulate, until};

#[test]
fn a_backup_under_load_has_whole_transactions_also_on_a_slow_network() {
    simulate(async {
        let mut fleet = running("abc", layout(&["g", "n"])).await;
        let mut files = Vec::new();
        for latency in [0, 2, 7, 90] {
            fleet.network.delay_servers(Duration::from_millis(latency));
            files.push(fleet.under_load(fleet.backup()).await);
        }
        fleet.close_each("abc").await;
        for (earlier_transfers, file) in (0..).zip(files) {
            let mut restored = fleet.restored(&file).await;
            assert_eq!(restored.total().await, 0);
            assert!(restored.balance("hugo").await >= earlier_transfers);
            restored.close_each("a").await;
        }
    });
}

#[test]
fn a_backup_starts_over_if_one_partition_resumes_before_another_has_paused() {
    simulate(async {
        let mut fleet = running("abcd", layout(&["n"])).await;
        fleet.a().transfer_leader("b", LONG).await.unwrap();
        fleet.pin(1, "abc").await;
        fleet.pin(2, "dbc").await;
        fleet.settle().await;
        fleet.network.delay_servers(Duration::from_millis(10));
        let mut files = Vec::new();
        // Some of these delays hold back exactly the request that pauses partition 2.
        for delay in [50, 70, 90] {
            let disturb = async {
                pause(delay).await;
                fleet.network.hold("a", "d");
                pause(200).await;
                for key in ["first", "second"] {
                    let add = Txn::add(key, 1).encode().unwrap();
                    fleet.node("b").write(add.into(), LONG).await.unwrap();
                }
                fleet.network.heal();
            };
            files.push(tokio::join!(biased; fleet.backup(), disturb).0);
        }
        fleet.close_each("abcd").await;
        for file in files {
            let mut restored = fleet.restored(&file).await;
            assert!(restored.balance("first").await >= restored.balance("second").await);
            restored.close_each("a").await;
        }
    });
}

#[test]
fn a_backup_from_any_phase_of_a_split_restores_and_the_split_completes() {
    simulate(async {
        let mut fleet = running("a", None).await;
        fleet.total().await;
        let mut files = Vec::new();
        let mut phases = BTreeSet::new();
        let backups = async {
            while fleet.a().split_status().is_some() || fleet.a().partitions().len() < 2 {
                match fleet.a().split_status().filter(|split| phases.insert((split.partition, split.phase))) {
                    Some(_) => files.push(fleet.backup().await),
                    None => pause(1).await,
                }
            }
        };
        fleet.under_load(async { tokio::join!(biased; fleet.split("n"), backups) }).await;
        fleet.close_each("a").await;
        for phase in ["copying", "sealing", "purging"] {
            assert!(phases.contains(&(0, phase)) && phases.contains(&(1, phase)), "{phases:?}");
        }
        for file in files {
            let mut restored = fleet.restored(&file).await;
            assert_eq!(restored.total().await, 0);
            until(|| restored.a().split_status().is_none() && restored.a().partitions().len() == 2).await;
            assert_eq!((restored.total().await, restored.count().await), (0, ACCOUNTS.len() as u64));
            restored.close_each("a").await;
        }
    });
}
