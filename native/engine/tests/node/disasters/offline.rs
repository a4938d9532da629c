//! Recovering a whole partitioned store from stopped survivors.

use std::fs;
use std::path::Path;

use quorate_engine::kv::op::Txn;
use quorate_engine::session::Op;
use quorate_engine::{Failure, archive};

use super::support::{LONG, assert_refused, forced, layout, running, stopped};
use crate::support::copy;
use crate::support::fleet::{Fleet, pause, simulate, until};
use crate::support::store::command;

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
async fn with_large_wal(names: &'static str) -> Fleet {
    let mut fleet = stopped(names, layout(&[]));
    fleet.tune = |config| config.log_bytes = 16 << 20;
    fleet.start_each(names).await;
    fleet.settle().await;
    fleet
}

#[test]
fn one_survivor_recovers_all_partitions_and_finishes_their_split() {
    simulate(async {
        let mut fleet = running("abc", None).await;
        fleet.put("anna", "kept").await;
        fleet.put("zoe", "kept").await;
        drop(fleet.a().split("n".into(), forced(), LONG));
        while fleet.a().split_status().is_none_or(|split| (split.partition, split.phase) != (1, "sealing")) {
            pause(1).await;
        }
        fleet.close_each("a").await;
        fleet.close_each("bc").await;
        assert_refused(recover(&fleet.dir("a").join("group-partition-1")), "whole server");
        recover(&fleet.dir("a")).unwrap();
        ["b", "c"].into_iter().for_each(|name| fleet.wipe(name));
        fleet.start_each("abc").await;
        until(|| fleet.a().split_status().is_none() && fleet.a().partitions().len() == 2).await;
        fleet.settle().await;
        for key in ["anna", "zoe"] {
            assert_eq!(fleet.get(key).await.as_deref(), Some("kept"));
            assert!(fleet.put(key, "new").await > 1 << 40);
        }
    });
}

#[test]
fn a_missing_partition_is_named_and_can_come_from_a_survivor_that_is_further_ahead() {
    simulate(async {
        let mut fleet = running("abcde", layout(&["n"])).await;
        fleet.pin(1, "abc").await;
        fleet.pin(2, "bcd").await;
        fleet.put("anna", "kept").await;
        fleet.put("zoe", "kept").await;
        until(|| !fleet.dir("a").join("group-partition-2").exists()).await;
        fleet.close_each("a").await;
        // Partition 2 learns of a membership that is beyond the end of a's log.
        for _ in 0..20 {
            fleet.node("b").move_partition(1, Vec::new(), LONG).await.unwrap();
        }
        fleet.node("b").remove_member("e", LONG).await.unwrap();
        pause(2_000).await;
        fleet.close_each("bcde").await;
        assert_refused(recover(&fleet.dir("a")), "group-partition-2 (on b, c, d)");
        assert_refused(recover_with(&fleet.dir("a"), LOSE_MOVED_KEYS), "--partial");
        copy(&fleet.dir("b").join("group-partition-2"), &fleet.dir("a").join("group-partition-2"));
        recover(&fleet.dir("a")).unwrap();
        fleet.start_each("a").await;
        for key in ["anna", "zoe"] {
            assert_eq!(fleet.get(key).await.as_deref(), Some("kept"));
            fleet.put(key, "new").await;
        }
    });
}

#[test]
fn a_parent_that_missed_its_cutover_keeps_new_writes_and_can_be_split_again() {
    for (layout, child) in [(None, "partition-1"), (layout(&[]), "partition-2")] {
        simulate(async {
            let mut fleet = running("a", layout.clone()).await;
            let mut lagging = stopped("a", layout);
            fleet.put("hugo", "kept").await;
            fleet.put("yves", "kept").await;
            drop(fleet.a().split("n".into(), forced(), LONG));
            while fleet.a().split_status().is_none_or(|split| split.phase != "copying") {
                pause(1).await;
            }
            fleet.close_each("a").await;
            copy(&fleet.dir("a"), &lagging.dir("a"));
            fleet.start_each("a").await;
            fleet.split("n").await;
            fleet.close_each("a").await;
            let group = format!("group-{child}");
            fs::remove_dir_all(lagging.dir("a").join(&group)).unwrap();
            copy(&fleet.dir("a").join(&group), &lagging.dir("a").join(&group));
            if child == "partition-1" {
                // The second pass of a first split has already moved keys out of this child.
                return assert_refused(recover(&lagging.dir("a")), "missed a split of partition 1");
            }
            recover(&lagging.dir("a")).unwrap();
            lagging.start_each("a").await;
            lagging.put("zoe", "new").await;
            until(|| lagging.a().split_status().is_none()).await;
            lagging.split("n").await;
            assert_eq!((lagging.get("zoe").await.as_deref(), lagging.count().await), (Some("new"), 3));
            assert!(lagging.dir("a").join(format!("former-{child}-1")).exists());
        });
    }
}

#[test]
fn a_parent_that_has_purged_is_refused_unless_its_child_can_take_over() {
    for (planned, cause) in [(false, "missed a split of partition 1"), (true, "partition 2 missed the end")] {
        simulate(async {
            let mut fleet = running("a", layout(&[])).await;
            let mut lagging = stopped("a", layout(&[]));
            fleet.put("zoe", "kept").await;
            if planned {
                drop(fleet.a().split("n".into(), forced(), LONG));
                while fleet.a().split_status().is_none_or(|split| split.phase != "sealing") {
                    pause(1).await;
                }
            }
            fleet.close_each("a").await;
            let dir = lagging.dir("a");
            copy(&fleet.dir("a"), &dir);
            fleet.start_each("a").await;
            fleet.split("n").await;
            until(|| fleet.a().split_status().is_none()).await;
            fleet.close_each("a").await;
            let update = |group: &str| {
                fs::remove_dir_all(dir.join(group)).unwrap();
                copy(&fleet.dir("a").join(group), &dir.join(group));
            };
            update("group-partition-1");
            assert!(dry_run(&dir).contains(cause));
            assert_refused(recover(&dir), cause);
            assert_refused(recover_with(&dir, PARTIAL), cause);
            if planned {
                update("group-partition-2");
                assert!(!dry_run(&dir).contains("split"));
                recover(&dir).unwrap();
                lagging.start_each("a").await;
                assert_eq!(lagging.get("zoe").await.as_deref(), Some("kept"));
            } else {
                recover_with(&dir, LOSE_MOVED_KEYS).unwrap();
                lagging.start_each("a").await;
                assert_eq!(lagging.get("zoe").await, None);
                lagging.put("zoe", "new").await;
            }
        });
    }
}

#[test]
fn a_child_that_is_behind_its_published_split_is_refused() {
    simulate(async {
        let mut fleet = running("a", layout(&[])).await;
        let child = fleet.dir("a").join("group-partition-2");
        let early = fleet.dir("x");
        drop(fleet.a().split("n".into(), forced(), LONG));
        while fleet.a().split_status().is_none_or(|split| split.phase != "sealing") {
            pause(1).await;
        }
        fleet.close_each("a").await;
        copy(&child, &early);
        fleet.start_each("a").await;
        fleet.split("n").await;
        fleet.close_each("a").await;
        fs::remove_dir_all(&child).unwrap();
        copy(&early, &child);
        assert_refused(recover(&fleet.dir("a")), "partition 2 missed the end");
    });
}

#[test]
fn a_split_that_is_only_in_the_shared_wal_is_found() {
    simulate(async {
        let fleet = with_large_wal("a").await;
        fleet.put("zoe", "moved").await;
        let crashed = fleet.dir("x");
        copy(&fleet.dir("a"), &crashed);
        fleet.split("n").await;
        until(|| fleet.a().split_status().is_none()).await;
        fs::copy(fleet.dir("a").join("groups-journal"), crashed.join("groups-journal")).unwrap();
        assert!(dry_run(&crashed).contains("a dry run cannot tell"));
        assert_refused(recover(&crashed), "missed a split of partition 1");
    });
}

/// The log files of all replicas have the same names, so the survivor's WAL used to overwrite parts of the copy.
#[test]
fn the_shared_wal_of_a_crashed_survivor_spares_a_replica_copied_from_another() {
    simulate(async {
        let mut fleet = with_large_wal("abc").await;
        let mut crashed = stopped("a", layout(&[]));
        fleet.close_each("b").await;
        fleet.put("zoe", "old").await;
        fleet.put("zoe", "old").await;
        fleet.start_each("b").await;
        let wal = fs::read(fleet.dir("a").join("groups-journal")).unwrap();
        fleet.close_each("a").await;
        fleet.node("b").write(command(&Txn::put("zoe", "new")), LONG).await.unwrap();
        fleet.close_each("bc").await;
        let dir = crashed.dir("a");
        let group = "group-partition-1";
        copy(&fleet.dir("a"), &dir);
        fs::write(dir.join("groups-journal"), wal).unwrap();
        fs::remove_dir_all(dir.join(group)).unwrap();
        copy(&fleet.dir("b").join(group), &dir.join(group));
        recover(&dir).unwrap();
        crashed.start_each("a").await;
        assert_eq!(crashed.get("zoe").await.as_deref(), Some("new"));
    });
}
