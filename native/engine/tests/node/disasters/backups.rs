//! A backup shows all partitions at one moment.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_engine::kv::op::Txn;

use super::site::{ACCOUNTS, LONG, Site, layout, simulate};
use crate::clients::world::{pause, until};

#[test]
fn a_backup_under_load_has_whole_transactions_also_on_a_slow_network() {
    simulate(async {
        let mut site = Site::running("abc", layout(&["g", "n"])).await;
        let mut files = Vec::new();
        for latency in [0, 2, 7, 90] {
            site.network.latency.send_replace(Duration::from_millis(latency));
            files.push(site.under_load(site.backup()).await);
        }
        site.stop("abc").await;
        for (earlier_transfers, file) in (0..).zip(files) {
            let mut restored = site.restored(&file).await;
            assert_eq!(restored.total().await, 0);
            assert!(restored.balance("hugo").await >= earlier_transfers);
            restored.stop("a").await;
        }
    });
}

#[test]
fn a_backup_starts_over_if_one_partition_resumes_before_another_has_paused() {
    simulate(async {
        let mut site = Site::running("abcd", layout(&["n"])).await;
        site.a().transfer_leader("b", LONG).await.unwrap();
        site.pin(1, "abc").await;
        site.pin(2, "dbc").await;
        site.settle().await;
        site.network.latency.send_replace(Duration::from_millis(10));
        let mut files = Vec::new();
        // Some of these delays hold back exactly the request that pauses partition 2.
        for delay in [50, 70, 90] {
            let disturb = async {
                pause(delay).await;
                site.network.hold("a", "d");
                pause(200).await;
                for key in ["first", "second"] {
                    let add = Txn::add(key, 1).encode().unwrap();
                    site.nodes[&'b'].write(add.into(), LONG).await.unwrap();
                }
                site.network.heal();
            };
            files.push(tokio::join!(biased; site.backup(), disturb).0);
        }
        site.stop("abcd").await;
        for file in files {
            let mut restored = site.restored(&file).await;
            assert!(restored.balance("first").await >= restored.balance("second").await);
            restored.stop("a").await;
        }
    });
}

#[test]
fn a_backup_from_any_phase_of_a_split_restores_and_the_split_completes() {
    simulate(async {
        let mut site = Site::running("a", None).await;
        site.total().await;
        let (mut files, mut phases) = (Vec::new(), BTreeSet::new());
        let backups = async {
            while site.a().split_status().is_some() || site.a().partitions().len() < 2 {
                match site.a().split_status().filter(|split| phases.insert((split.partition, split.phase))) {
                    Some(_) => files.push(site.backup().await),
                    None => pause(1).await,
                }
            }
        };
        site.under_load(async { tokio::join!(biased; site.split("n"), backups) }).await;
        site.stop("a").await;
        for phase in ["copying", "sealing", "purging"] {
            assert!(phases.contains(&(0, phase)) && phases.contains(&(1, phase)), "{phases:?}");
        }
        for file in files {
            let mut restored = site.restored(&file).await;
            assert_eq!(restored.total().await, 0);
            until(|| restored.a().split_status().is_none() && restored.a().partitions().len() == 2).await;
            assert_eq!((restored.total().await, restored.count().await), (0, ACCOUNTS.len() as u64));
            restored.stop("a").await;
        }
    });
}

#[test]
fn a_cluster_with_an_older_server_still_takes_backups() {
    simulate(async {
        let mut site = Site::new("abc", layout(&["n"]));
        site.tune = |config| {
            if config.name == "c" {
                (config.level, config.clients) = (1, None);
            }
        };
        site.start("abc").await;
        assert_eq!(site.total().await, 0);
        assert!(site.a().status().contains(":level 1"));
        let file = site.backup().await;
        site.stop("abc").await;
        assert_eq!(site.restored(&file).await.count().await, ACCOUNTS.len() as u64);
    });
}
