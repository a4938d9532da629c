//! Recovering a whole partitioned store from stopped survivors.

use std::fs;
use std::path::Path;

use quorate_engine::session::Op;
use quorate_engine::{Failure, archive};

use super::site::{LONG, Site, assert_refused, forced, layout, simulate};
use crate::clients::world::{pause, until};
use crate::support::copy;

fn recover(dir: &Path) -> Result<Vec<u8>, Failure> {
    archive::open(dir).control(Op::Recover, vec![1].into())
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
            assert_refused(recover(&dir), cause);
            if planned {
                update("group-partition-2");
                recover(&dir).unwrap();
                lagging.start("a").await;
                assert_eq!(lagging.get("zoe").await.as_deref(), Some("kept"));
            }
        });
    }
}
