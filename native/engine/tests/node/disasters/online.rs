//! Recovering one partition while the others serve.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{Event, Lifetime, Read, Txn};
use quorate_engine::partitions::{RecoverFrom, Survivors};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};

use super::support::{LONG, assert_refused, forced, layout, running, stopped};
use crate::clients::support::increment;
use crate::support::fleet::{Fleet, pause, simulate, until};
use crate::support::status::mentions;
use crate::support::store::{command, number};

/// One partition, which loses its quorum with d and e while the cluster keeps its own.
async fn five_servers() -> Fleet {
    let mut fleet = stopped("abcde", layout(&[]));
    fleet.tune = |config| config.relay = false;
    fleet.start_each("abcde").await;
    fleet.settle().await;
    fleet.a().transfer_leader("b", LONG).await.unwrap();
    fleet.pin(1, "dec").await;
    fleet.settle().await;
    fleet
}

async fn recover(fleet: &Fleet, partition: u16, from: RecoverFrom) -> Result<Survivors, Failure> {
    fleet.a().recover_partition(partition, from, None, LONG).await
}

#[derive(Default)]
struct Seen(Mutex<Vec<Event>>);

impl WatchSink for Seen {
    fn event(&self, event: Vec<u8>) -> bool {
        self.0.lock().push(Event::decode(event.into()).unwrap());
        true
    }
}

#[test]
fn a_survivor_continues_above_the_lost_revisions_and_old_replicas_are_set_aside() {
    simulate(async {
        let mut fleet = five_servers().await;
        let seen = Arc::new(Seen::default());
        fleet.a().watch(0, true, b"k", seen.clone()).unwrap();
        fleet.put("k", "kept").await;
        assert_refused(recover(&fleet, 1, RecoverFrom::Empty).await, "has a leader, d");
        fleet.close_each("c").await;
        let lost = fleet.put("k", "lost").await;
        fleet.close_each("de").await;
        assert_refused(fleet.a().survivors(1, LONG / 60).await, "no quorum");
        fleet.start_each("c").await;
        assert_refused(fleet.a().recover_partition(1, RecoverFrom::BestSurvivor, Some(lost), LONG).await, "already at");
        let found = recover(&fleet, 1, RecoverFrom::BestSurvivor).await.unwrap();
        assert_eq!((&*found.replicas[0].server, found.unreachable.concat()), ("c", "de".into()));
        assert_eq!(fleet.get("k").await.as_deref(), Some("kept"));
        assert!(fleet.put("k", "new").await > lost);
        until(|| matches!(seen.0.lock()[..], [.., Event::Compacted { .. }, Event::Put { .. }])).await;
        fleet.settle().await;

        fleet.start_each("de").await;
        until(|| ["d", "e"].iter().all(|name| fleet.dir(name).join("former-partition-1-1").exists())).await;
        assert_eq!(fleet.get("k").await.as_deref(), Some("new"));
        fleet.close_each("bc").await;
        let found = recover(&fleet, 1, RecoverFrom::Survivor("d".into())).await.unwrap();
        let ranked: Vec<_> = found.replicas.iter().map(|one| (&*one.server, one.outdated)).collect();
        assert_eq!(ranked, [("a", false), ("d", true), ("e", true)]);
        fleet.settle().await;
        assert_eq!(fleet.get("k").await.as_deref(), Some("lost"));
    });
}

#[test]
fn a_client_whose_registration_was_lost_registers_again() {
    simulate(async {
        let mut fleet = five_servers().await;
        fleet.close_each("c").await;
        let client = fleet.connect(&["a"]).await;
        assert_eq!(number(increment(&client).await), 1);
        fleet.close_each("de").await;
        fleet.start_each("c").await;
        recover(&fleet, 1, RecoverFrom::BestSurvivor).await.unwrap();
        assert_refused(increment(&client).await, "registration expired");
        assert_eq!(number(increment(&client).await), 1);
    });
}

#[test]
fn a_survivor_that_missed_a_split_neither_resurrects_moved_keys_nor_repeats_a_command() {
    simulate(async {
        let mut fleet = five_servers().await;
        fleet.put("anna", "kept").await;
        fleet.put("zoe", "moved").await;
        pause(500).await;
        fleet.close_each("c").await;
        fleet.network.hold("d", "a");
        let unanswered = fleet.a().write(command(&Txn::add("visits", 1)), LONG * 5);
        let b = fleet.node("b");
        b.split("n".into(), forced(), LONG).await.unwrap();
        b.move_partition(2, ["b", "a", "e"].map(String::from).into(), LONG).await.unwrap();
        b.write(command(&Txn::delete("zoe")), LONG).await.unwrap();
        fleet.close_each("de").await;
        fleet.start_each("c").await;
        recover(&fleet, 1, RecoverFrom::BestSurvivor).await.unwrap();
        assert_eq!(unanswered.await.unwrap_err().code, Code::Timeout);
        assert_eq!((fleet.balance("visits").await, fleet.get("zoe").await, fleet.count().await), (1, None, 2));
        fleet.split("ann").await;
        assert_eq!((fleet.get("anna").await.as_deref(), fleet.count().await), (Some("kept"), 2));
    });
}

#[test]
fn a_backup_that_is_older_than_a_split_recovers_its_parent_and_its_child() {
    simulate(async {
        let mut fleet = running("a", layout(&["b"])).await;
        for key in ["anna", "hugo", "zoe"] {
            fleet.put(key, "saved").await;
            fleet.write(Txn::put_for(format!("{key}/online"), "", Lifetime::Session)).await;
        }
        let file = fleet.backup().await;
        fleet.split("n").await;
        fleet.put("anna", "later").await;
        fleet.put("zoe", "later").await;
        fleet.lose(&[2, 3]).await;
        assert_refused(recover(&fleet, 2, RecoverFrom::BestSurvivor).await, "No current replica");
        let no_backup = RecoverFrom::Backup(fleet.dir("a").join("node"));
        assert_eq!(recover(&fleet, 2, no_backup).await.unwrap_err().code, Code::Corrupt);
        for partition in [2, 3] {
            recover(&fleet, partition, RecoverFrom::Backup(file.clone())).await.unwrap();
        }
        for (key, value) in [("anna", "later"), ("hugo", "saved"), ("zoe", "saved")] {
            assert_eq!(fleet.get(key).await.as_deref(), Some(value));
        }
        until(|| fleet.a().partitions().iter().map(|one| one.keys).eq([1, 1, 1])).await;
        fleet.lose(&[3]).await;
        recover(&fleet, 3, RecoverFrom::Empty).await.unwrap();
        fleet.put("yves", "new").await;
        assert_eq!((fleet.get("zoe").await, fleet.count().await), (None, 3));
    });
}

#[test]
fn a_split_completes_when_its_parent_or_its_child_is_recovered_in_any_phase() {
    for (phase, lost) in ["copying", "sealing", "purging"].into_iter().flat_map(|phase| [(phase, 1), (phase, 2)]) {
        simulate(async {
            let mut fleet = running("a", layout(&[])).await;
            fleet.put("anna", "saved").await;
            fleet.put("zoe", "saved").await;
            let file = fleet.backup().await;
            fleet.put("zoe", "later").await;
            drop(fleet.a().split("n".into(), forced(), LONG));
            while fleet.a().split_status().is_none_or(|split| split.phase != phase) {
                pause(1).await;
            }
            fleet.lose(&[lost]).await;
            let had_zoe = (lost == 2) == (phase == "purging");
            let from = if lost == 2 && !had_zoe { RecoverFrom::Empty } else { RecoverFrom::Backup(file) };
            recover(&fleet, lost, from).await.unwrap();
            until(|| fleet.a().split_status().is_none() && fleet.a().partitions().len() == 2).await;
            let expected = if had_zoe { "saved" } else { "later" };
            assert_eq!((fleet.get("zoe").await.as_deref(), fleet.count().await), (Some(expected), 2), "{phase} {lost}");
            fleet.put("zoe", "new").await;
        });
    }
}

#[test]
fn a_survivor_that_was_still_importing_is_used_only_if_named() {
    simulate(async {
        let mut fleet = running("abc", layout(&[])).await;
        fleet.put("zoe", "moved").await;
        drop(fleet.a().split("n".into(), forced(), LONG));
        while fleet.a().split_status().is_none_or(|split| split.phase != "sealing") {
            pause(1).await;
        }
        fleet.close_each("c").await;
        until(|| fleet.a().split_status().is_none()).await;
        fleet.close_each("ab").await;
        for name in ["a", "b"] {
            std::fs::remove_dir_all(fleet.dir(name).join("group-partition-2")).unwrap();
        }
        fleet.start_each("abc").await;
        assert_refused(recover(&fleet, 2, RecoverFrom::BestSurvivor).await, "still copying");
        recover(&fleet, 2, RecoverFrom::Survivor("c".into())).await.unwrap();
        fleet.put("zoe", "new").await;
    });
}

/// Removed servers never get the new map, and used to keep answering linearizable reads from the old group.
#[test]
fn a_quorum_of_the_old_group_stops_serving_when_it_reaches_the_cluster() {
    for removed in [false, true] {
        simulate(async {
            let mut fleet = five_servers().await;
            fleet.close_each("de").await;
            recover(&fleet, 1, RecoverFrom::BestSurvivor).await.unwrap();
            for name in ["d", "e"] {
                if removed {
                    fleet.a().remove_member(name, LONG).await.unwrap();
                }
                fleet.network.separate(name, &["a", "b", "c"]);
            }
            fleet.start_each("de").await;
            let put = |name, value| fleet.node(name).write(command(&Txn::put("k", value)), LONG / 12);
            put("d", "discarded").await.unwrap();
            let known_leader = || fleet.node("d").partitions().remove(0).leader;
            until(|| known_leader().is_some()).await;
            let (leader, follower) = if known_leader().as_deref() == Some("d") { ("d", "e") } else { ("e", "d") };
            let get = |name| {
                let operation = Read::Get { key: "k".into() }.encode().into();
                fleet.node(name).read(Consistency::Linearizable, operation, LONG / 12)
            };
            // Time for the follower's replica to begin answering gets itself.
            pause(5_000).await;

            fleet.network.heal();
            fleet.network.separate(follower, &["a", "b", "c"]);
            if removed {
                until(|| mentions(&fleet.node(leader).report(), "was removed")).await;
                assert_refused(get(leader).await, "was removed");
                assert_refused(put(leader, "refused").await, "was removed");
            } else {
                until(|| fleet.dir(leader).join("former-partition-1-1").exists()).await;
            }
            get(follower).await.unwrap_err();
            put(follower, "refused").await.unwrap_err();
            assert_eq!(fleet.get("k").await, None);
        });
    }
}
