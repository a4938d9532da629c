//! Recovering one partition while the others serve.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_engine::client::Client;
use quorate_engine::config::ClientConfig;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{Event, Life, Read, Txn};
use quorate_engine::partitions::{RecoverFrom, Survivors};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};

use super::site::{LONG, Site, assert_refused, forced, layout, simulate};
use crate::clients::network::APP;
use crate::clients::world::{TOKEN, address, command, increment, number, pause, until};
use crate::support::Events;

/// One partition, which loses its quorum with d and e while the cluster keeps its own.
async fn five_servers() -> Site {
    let site = Site::running("abcde", layout(&[])).await;
    site.a().transfer_leader("b", LONG).await.unwrap();
    site.pin(1, "dec").await;
    site.settle().await;
    site
}

async fn recover(site: &Site, partition: u16, from: RecoverFrom) -> Result<Survivors, Failure> {
    site.a().recover_partition(partition, from, None, LONG).await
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
        let (mut site, seen) = (five_servers().await, Arc::new(Seen::default()));
        site.a().watch(0, true, b"k", seen.clone()).unwrap();
        site.put("k", "kept").await;
        assert_refused(recover(&site, 1, RecoverFrom::Empty).await, "has a leader, d");
        site.stop("c").await;
        let lost = site.put("k", "lost").await;
        site.stop("de").await;
        assert_refused(site.a().survivors(1, LONG / 60).await, "no quorum");
        site.start("c").await;
        assert_refused(site.a().recover_partition(1, RecoverFrom::BestSurvivor, Some(lost), LONG).await, "already at");
        let found = recover(&site, 1, RecoverFrom::BestSurvivor).await.unwrap();
        assert_eq!((&*found.replicas[0].server, found.unreachable.concat()), ("c", "de".into()));
        assert_eq!(site.get("k").await.as_deref(), Some("kept"));
        assert!(site.put("k", "new").await > lost);
        until(|| matches!(seen.0.lock()[..], [.., Event::Compacted { .. }, Event::Put { .. }])).await;
        site.settle().await;

        site.start("de").await;
        until(|| "de".chars().all(|name| site.dir(name).join("former-partition-1-1").exists())).await;
        assert_eq!(site.get("k").await.as_deref(), Some("new"));
        site.stop("bc").await;
        let found = recover(&site, 1, RecoverFrom::Survivor("d".into())).await.unwrap();
        let ranked: Vec<_> = found.replicas.iter().map(|one| (&*one.server, one.outdated)).collect();
        assert_eq!(ranked, [("a", false), ("d", true), ("e", true)]);
        site.settle().await;
        assert_eq!(site.get("k").await.as_deref(), Some("lost"));
    });
}

#[test]
fn a_client_whose_registration_was_lost_registers_again() {
    simulate(async {
        let mut site = five_servers().await;
        site.stop("c").await;
        let config = ClientConfig { token: Some(TOKEN.into()), ..ClientConfig::new(APP, vec![address("a")]) };
        let client = Client::start_inline(config, Arc::new(Events::default()), site.network.wire(APP)).unwrap();
        client.barrier(Consistency::Linearizable, LONG).await.unwrap();
        assert_eq!(number(increment(&client).await), 1);
        site.stop("de").await;
        site.start("c").await;
        recover(&site, 1, RecoverFrom::BestSurvivor).await.unwrap();
        assert_refused(increment(&client).await, "registration expired");
        assert_eq!(number(increment(&client).await), 1);
    });
}

#[test]
fn a_survivor_that_missed_a_split_neither_resurrects_moved_keys_nor_repeats_a_command() {
    simulate(async {
        let mut site = five_servers().await;
        site.put("anna", "kept").await;
        site.put("zoe", "moved").await;
        pause(500).await;
        site.stop("c").await;
        site.network.hold("d", "a");
        let unanswered = site.a().write(command(&Txn::add("visits", 1)), LONG * 5);
        let b = &site.nodes[&'b'];
        b.split("n".into(), forced(), LONG).await.unwrap();
        b.move_partition(2, ["b", "a", "e"].map(String::from).into(), LONG).await.unwrap();
        b.write(command(&Txn::delete("zoe")), LONG).await.unwrap();
        site.stop("de").await;
        site.start("c").await;
        recover(&site, 1, RecoverFrom::BestSurvivor).await.unwrap();
        assert_eq!(unanswered.await.unwrap_err().code, Code::Timeout);
        assert_eq!((site.balance("visits").await, site.get("zoe").await, site.count().await), (1, None, 2));
        site.split("ann").await;
        assert_eq!((site.get("anna").await.as_deref(), site.count().await), (Some("kept"), 2));
    });
}

#[test]
fn a_backup_that_is_older_than_a_split_recovers_its_parent_and_its_child() {
    simulate(async {
        let mut site = Site::running("a", layout(&["b"])).await;
        for key in ["anna", "hugo", "zoe"] {
            site.put(key, "saved").await;
            site.write(Txn::put_for(format!("{key}/online"), "", Life::Session)).await;
        }
        let file = site.backup().await;
        site.split("n").await;
        site.put("anna", "later").await;
        site.put("zoe", "later").await;
        site.lose(&[2, 3]).await;
        assert_refused(recover(&site, 2, RecoverFrom::BestSurvivor).await, "No current replica");
        let no_backup = RecoverFrom::Backup(site.dir('a').join("node"));
        assert_eq!(recover(&site, 2, no_backup).await.unwrap_err().code, Code::Corrupt);
        for partition in [2, 3] {
            recover(&site, partition, RecoverFrom::Backup(file.clone())).await.unwrap();
        }
        for (key, value) in [("anna", "later"), ("hugo", "saved"), ("zoe", "saved")] {
            assert_eq!(site.get(key).await.as_deref(), Some(value));
        }
        until(|| site.a().partitions().iter().map(|one| one.keys).eq([1, 1, 1])).await;
        site.lose(&[3]).await;
        recover(&site, 3, RecoverFrom::Empty).await.unwrap();
        site.put("yves", "new").await;
        assert_eq!((site.get("zoe").await, site.count().await), (None, 3));
    });
}

#[test]
fn a_split_completes_when_its_parent_or_its_child_is_recovered_in_any_phase() {
    for (phase, lost) in ["copying", "sealing", "purging"].into_iter().flat_map(|phase| [(phase, 1), (phase, 2)]) {
        simulate(async {
            let mut site = Site::running("a", layout(&[])).await;
            site.put("anna", "saved").await;
            site.put("zoe", "saved").await;
            let file = site.backup().await;
            site.put("zoe", "later").await;
            drop(site.a().split("n".into(), forced(), LONG));
            while site.a().split_status().is_none_or(|split| split.phase != phase) {
                pause(1).await;
            }
            site.lose(&[lost]).await;
            let had_zoe = (lost == 2) == (phase == "purging");
            let from = if lost == 2 && !had_zoe { RecoverFrom::Empty } else { RecoverFrom::Backup(file) };
            recover(&site, lost, from).await.unwrap();
            until(|| site.a().split_status().is_none() && site.a().partitions().len() == 2).await;
            let expected = if had_zoe { "saved" } else { "later" };
            assert_eq!((site.get("zoe").await.as_deref(), site.count().await), (Some(expected), 2), "{phase} {lost}");
            site.put("zoe", "new").await;
        });
    }
}

#[test]
fn a_survivor_that_was_still_importing_is_used_only_if_named() {
    simulate(async {
        let mut site = Site::running("abc", layout(&[])).await;
        site.put("zoe", "moved").await;
        drop(site.a().split("n".into(), forced(), LONG));
        while site.a().split_status().is_none_or(|split| split.phase != "sealing") {
            pause(1).await;
        }
        site.stop("c").await;
        until(|| site.a().split_status().is_none()).await;
        site.stop("ab").await;
        for name in ['a', 'b'] {
            std::fs::remove_dir_all(site.dir(name).join("group-partition-2")).unwrap();
        }
        site.start("abc").await;
        assert_refused(recover(&site, 2, RecoverFrom::BestSurvivor).await, "still copying");
        recover(&site, 2, RecoverFrom::Survivor("c".into())).await.unwrap();
        site.put("zoe", "new").await;
    });
}

/// Removed servers never get the new map, and used to keep answering linearizable reads from the old group.
#[test]
fn a_quorum_of_the_old_group_stops_serving_when_it_reaches_the_cluster() {
    for removed in [false, true] {
        simulate(async {
            let mut site = five_servers().await;
            site.stop("de").await;
            recover(&site, 1, RecoverFrom::BestSurvivor).await.unwrap();
            for name in ["d", "e"] {
                if removed {
                    site.a().remove_member(name, LONG).await.unwrap();
                }
                site.network.separate(name, &["a", "b", "c"]);
            }
            site.start("de").await;
            let put = |name, value| site.nodes[&name].write(command(&Txn::put("k", value)), LONG / 12);
            put('d', "discarded").await.unwrap();
            let known_leader = || site.nodes[&'d'].partitions().remove(0).leader;
            until(|| known_leader().is_some()).await;
            let (leader, follower) = if known_leader().as_deref() == Some("d") { ('d', 'e') } else { ('e', 'd') };

            site.network.heal();
            site.network.separate(&follower.to_string(), &["a", "b", "c"]);
            if removed {
                until(|| site.nodes[&leader].status().contains("was removed")).await;
                let get = Read::Get { key: "k".into() }.encode().into();
                assert_refused(site.nodes[&leader].read(Consistency::Linearizable, get, LONG).await, "was removed");
                assert_refused(put(leader, "refused").await, "was removed");
            } else {
                until(|| site.dir(leader).join("former-partition-1-1").exists()).await;
            }
            put(follower, "refused").await.unwrap_err();
            assert_eq!(site.get("k").await, None);
        });
    }
}
