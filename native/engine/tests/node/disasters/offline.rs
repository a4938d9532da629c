//! Recovering a whole partitioned store from stopped survivors.

use std::fs;
use std::path::Path;

use quorate_engine::kv::op::Txn;
use quorate_engine::session::Op;
use quorate_engine::{Failure, archive};

use super::site::{LONG, Site, assert_refused, forced, layout, simulate};
use crate::clients::world::{command, pause, until};
use crate::support::copy;

const PARTIAL: u8 = 2;
pub const LOSE_MOVED_KEYS: u8 = 4;

pub fn recover(dir: &Path) -> Result<Vec<u8>, Failure> {
    recover_with(dir, 0)
}

pub fn recover_with(dir: &Path, flags: u8) -> Result<Vec<u8>, Failure> {
    archive::open(dir).control(Op::Recover, vec![1 | flags].into())
}

fn dry_run(dir: &Path) -> String {
    String::from_utf8_lossy(&archive::open(dir).control(Op::Recover, vec![0].into()).unwrap()).into()
}

/// Servers whose shared WAL does not fill up during a test.
async fn with_large_wal(names: &'static str) -> Site {
    let mut site = Site::new(names, layout(&[]));
    site.tune = |config| config.log_bytes = 16 << 20;
    site.start(names).await;
    site.settle().await;
    site
}

#[test]
fn one_survivor_recovers_all_partitions_and_finishes_their_split() {
    simulate(async {
        let mut site = Site::running("abc", None).await;
        site.put("anna", "kept").await;
        site.put("zoe", "kept").await;
        drop(site.a().split("n".into(), forced(), LONG));
        while site.a().split_status().is_none_or(|split| (split.partition, split.phase) != (1, "sealing")) {
            pause(1).await;
        }
        site.stop("a").await;
        site.stop("bc").await;
        assert_refused(recover(&site.dir('a').join("group-partition-1")), "whole server");
        recover(&site.dir('a')).unwrap();
        "bc".chars().for_each(|name| fs::remove_dir_all(site.dir(name)).unwrap());
        site.start("abc").await;
        until(|| site.a().split_status().is_none() && site.a().partitions().len() == 2).await;
        site.settle().await;
        for key in ["anna", "zoe"] {
            assert_eq!(site.get(key).await.as_deref(), Some("kept"));
            assert!(site.put(key, "new").await > 1 << 40);
        }
    });
}

#[test]
fn a_missing_partition_is_named_and_can_come_from_a_survivor_that_is_further_ahead() {
    simulate(async {
        let mut site = Site::running("abcde", layout(&["n"])).await;
        site.pin(1, "abc").await;
        site.pin(2, "bcd").await;
        site.put("anna", "kept").await;
        site.put("zoe", "kept").await;
        until(|| !site.dir('a').join("group-partition-2").exists()).await;
        site.stop("a").await;
        // Partition 2 learns of a membership that is beyond the end of a's log.
        for _ in 0..20 {
            site.nodes[&'b'].move_partition(1, Vec::new(), LONG).await.unwrap();
        }
        site.nodes[&'b'].remove_member("e", LONG).await.unwrap();
        pause(2_000).await;
        site.stop("bcde").await;
        assert_refused(recover(&site.dir('a')), "group-partition-2 (on b, c, d)");
        assert_refused(recover_with(&site.dir('a'), LOSE_MOVED_KEYS), "--partial");
        copy(&site.dir('b').join("group-partition-2"), &site.dir('a').join("group-partition-2"));
        recover(&site.dir('a')).unwrap();
        site.start("a").await;
        for key in ["anna", "zoe"] {
            assert_eq!(site.get(key).await.as_deref(), Some("kept"));
            site.put(key, "new").await;
        }
    });
}

#[test]
fn a_parent_that_missed_its_cutover_keeps_new_writes_and_can_be_split_again() {
    for (layout, child) in [(None, "partition-1"), (layout(&[]), "partition-2")] {
        simulate(async {
            let (mut site, mut lagging) = (Site::running("a", layout.clone()).await, Site::new("a", layout));
            site.put("hugo", "kept").await;
            site.put("yves", "kept").await;
            drop(site.a().split("n".into(), forced(), LONG));
            while site.a().split_status().is_none_or(|split| split.phase != "copying") {
                pause(1).await;
            }
            site.stop("a").await;
            copy(&site.dir('a'), &lagging.dir('a'));
            site.start("a").await;
            site.split("n").await;
            site.stop("a").await;
            let group = format!("group-{child}");
            fs::remove_dir_all(lagging.dir('a').join(&group)).unwrap();
            copy(&site.dir('a').join(&group), &lagging.dir('a').join(&group));
            if child == "partition-1" {
                // The second pass of a first split has already moved keys out of this child.
                return assert_refused(recover(&lagging.dir('a')), "missed a split of partition 1");
            }
            recover(&lagging.dir('a')).unwrap();
            lagging.start("a").await;
            lagging.put("zoe", "new").await;
            until(|| lagging.a().split_status().is_none()).await;
            lagging.split("n").await;
            assert_eq!((lagging.get("zoe").await.as_deref(), lagging.count().await), (Some("new"), 3));
            assert!(lagging.dir('a').join(format!("former-{child}-1")).exists());
        });
    }
}

#[test]
fn a_parent_that_has_purged_is_refused_unless_its_child_can_take_over() {
    for (planned, cause) in [(false, "missed a split of partition 1"), (true, "partition 2 missed the end")] {
        simulate(async {
            let (mut site, mut lagging) = (Site::running("a", layout(&[])).await, Site::new("a", layout(&[])));
            site.put("zoe", "kept").await;
            if planned {
                drop(site.a().split("n".into(), forced(), LONG));
                while site.a().split_status().is_none_or(|split| split.phase != "sealing") {
                    pause(1).await;
                }
            }
            site.stop("a").await;
            let dir = lagging.dir('a');
            copy(&site.dir('a'), &dir);
            site.start("a").await;
            site.split("n").await;
            until(|| site.a().split_status().is_none()).await;
            site.stop("a").await;
            let update = |group: &str| {
                fs::remove_dir_all(dir.join(group)).unwrap();
                copy(&site.dir('a').join(group), &dir.join(group));
            };
            update("group-partition-1");
            assert!(dry_run(&dir).contains(cause));
            assert_refused(recover(&dir), cause);
            assert_refused(recover_with(&dir, PARTIAL), cause);
            if planned {
                update("group-partition-2");
                assert!(!dry_run(&dir).contains("split"));
                recover(&dir).unwrap();
                lagging.start("a").await;
                assert_eq!(lagging.get("zoe").await.as_deref(), Some("kept"));
            } else {
                recover_with(&dir, LOSE_MOVED_KEYS).unwrap();
                lagging.start("a").await;
                assert_eq!(lagging.get("zoe").await, None);
                lagging.put("zoe", "new").await;
            }
        });
    }
}

#[test]
fn a_child_that_is_behind_its_published_split_is_refused() {
    simulate(async {
        let mut site = Site::running("a", layout(&[])).await;
        let (child, early) = (site.dir('a').join("group-partition-2"), site.dir('x'));
        drop(site.a().split("n".into(), forced(), LONG));
        while site.a().split_status().is_none_or(|split| split.phase != "sealing") {
            pause(1).await;
        }
        site.stop("a").await;
        copy(&child, &early);
        site.start("a").await;
        site.split("n").await;
        site.stop("a").await;
        fs::remove_dir_all(&child).unwrap();
        copy(&early, &child);
        assert_refused(recover(&site.dir('a')), "partition 2 missed the end");
    });
}

#[test]
fn a_split_that_is_only_in_the_shared_wal_is_found() {
    simulate(async {
        let site = with_large_wal("a").await;
        site.put("zoe", "moved").await;
        let crashed = site.dir('x');
        copy(&site.dir('a'), &crashed);
        site.split("n").await;
        until(|| site.a().split_status().is_none()).await;
        fs::copy(site.dir('a').join("groups-journal"), crashed.join("groups-journal")).unwrap();
        assert!(dry_run(&crashed).contains("a dry run cannot tell"));
        assert_refused(recover(&crashed), "missed a split of partition 1");
    });
}

/// The log files of all replicas have the same names, so the survivor's WAL used to overwrite parts of the copy.
#[test]
fn the_shared_wal_of_a_crashed_survivor_spares_a_replica_copied_from_another() {
    simulate(async {
        let (mut site, mut crashed) = (with_large_wal("abc").await, Site::new("a", layout(&[])));
        site.stop("b").await;
        site.put("zoe", "old").await;
        site.put("zoe", "old").await;
        site.start("b").await;
        let wal = fs::read(site.dir('a').join("groups-journal")).unwrap();
        site.stop("a").await;
        site.nodes[&'b'].write(command(&Txn::put("zoe", "new")), LONG).await.unwrap();
        site.stop("bc").await;
        let (dir, group) = (crashed.dir('a'), "group-partition-1");
        copy(&site.dir('a'), &dir);
        fs::write(dir.join("groups-journal"), wal).unwrap();
        fs::remove_dir_all(dir.join(group)).unwrap();
        copy(&site.dir('b').join(group), &dir.join(group));
        recover(&dir).unwrap();
        crashed.start("a").await;
        assert_eq!(crashed.get("zoe").await.as_deref(), Some("new"));
    });
}
