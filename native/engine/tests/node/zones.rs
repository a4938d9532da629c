//! Replicas are spread over zones, and the status says whether the store survives the loss of one.

use std::collections::BTreeSet;

use quorate_engine::NodeConfig;
use quorate_engine::node::Node;
use quorate_engine::partitions::{Layout, SplitOptions, ZoneStatus};

use crate::clients::support::LONG;
use crate::support::fleet::{Fleet, await_node, pass, pause, simulate};

fn metric(node: &Node) -> Option<String> {
    node.metrics().lines().find_map(|line| line.strip_prefix("quorate_survives_zone_loss ")).map(String::from)
}

fn zone_of(server: &str) -> &'static str {
    match server {
        "a" | "f" => "north",
        "b" | "c" => "east",
        _ => "west",
    }
}

fn in_its_zone(config: &mut NodeConfig) {
    config.zone = Some(zone_of(&config.name).into());
}

async fn start(voters: &'static str, split_keys: &'static [&str], tune: fn(&mut NodeConfig)) -> Fleet {
    let mut fleet = Fleet::new(voters, move |config| {
        let split_keys: Vec<_> = split_keys.iter().map(|key| key.as_bytes().into()).collect();
        config.partitions =
            (!split_keys.is_empty()).then(|| Layout { replicas: 3, split_keys, everywhere: Vec::new() });
        config.log_bytes = 256 << 10;
    });
    fleet.tune = tune;
    fleet.start_voters().await;
    fleet
}

impl Fleet {
    fn zones_at(&self, server: &str) -> ZoneStatus {
        self.node(server).report().zones.unwrap()
    }

    async fn await_advice(&self, words: &str) {
        let advice = |zones: ZoneStatus| zones.advice.is_some_and(|advice| advice.contains(words));
        await_node(self.a(), |node| node.report().zones.is_some_and(advice)).await;
    }

    async fn await_survival(&self) {
        await_node(self.a(), |node| node.report().zones.is_some_and(|zones| zones.survives)).await;
    }

    fn placement(&self) -> Vec<BTreeSet<String>> {
        self.a().partitions().into_iter().map(|one| one.servers.into_iter().collect()).collect()
    }

    fn assert_one_replica_in_each_zone(&self) {
        for servers in self.placement() {
            assert_eq!(servers.iter().map(|server| zone_of(server)).collect::<BTreeSet<_>>().len(), 3, "{servers:?}");
        }
    }

    async fn restart(&mut self, server: &str, zone: &str) {
        self.close(server).await;
        self.start(NodeConfig { zone: Some(zone.into()), ..self.config(server) }).await;
    }
}

/// Without zones, every pair of five servers was the majority of some partition.
#[test]
fn a_new_store_keeps_all_partitions_when_a_zone_fails() {
    simulate(async {
        let mut fleet = start("abcde", &["f", "k", "p"], in_its_zone).await;
        fleet.assert_one_replica_in_each_zone();
        fleet.await_survival().await;
        assert_eq!(metric(fleet.node("e")).unwrap(), "1");
        fleet.kill("b").await;
        fleet.kill("c").await;
        for key in ["a", "g", "l", "q"] {
            fleet.put(key, "").await;
        }
        fleet.await_advice("do not answer: b, c.").await;
        assert_eq!(fleet.zones_at("a").critical, ["north", "west"]);
        assert_eq!(metric(fleet.a()).unwrap(), "0");
    });
}

#[test]
fn replicas_move_once_the_last_voter_has_a_zone_and_follow_a_change_of_zone() {
    simulate(async {
        let mut fleet = start("abcde", &["f", "k"], |config| {
            config.zone = (config.name != "a").then(|| "east".into());
        })
        .await;
        fleet.tune = |_| {};
        let before = fleet.placement();
        fleet.restart("d", "west").await;
        fleet.await_advice("no zone, so replicas are not rebalanced: a.").await;
        pass(5).await;
        assert_eq!(fleet.placement(), before);
        fleet.restart("a", "north").await;
        fleet.restart("e", "west").await;
        fleet.await_survival().await;
        fleet.assert_one_replica_in_each_zone();
    });
}

#[test]
fn an_undivided_store_is_judged_too_and_its_splits_are_spread() {
    simulate(async {
        let mut fleet = start("abc", &[], in_its_zone).await;
        let advice =
            "Losing zone \"east\" would leave the cluster without a quorum. Run voters in at least three zones.";
        assert_eq!(fleet.zones_at("b").advice.as_deref(), Some(advice));
        fleet.start_each("de").await;
        fleet.await_members("a b c d e").await;
        fleet.await_survival().await;
        fleet.a().split("m".into(), SplitOptions { force: true, ..SplitOptions::default() }, LONG).await.unwrap();
        assert_eq!(fleet.placement().len(), 2);
        fleet.assert_one_replica_in_each_zone();
    });
}

/// A fourth voter, even for a moment, would give its zone half of the votes.
#[test]
fn a_replica_that_moves_within_its_zone_never_gives_it_a_second_vote() {
    simulate(async {
        let mut fleet = start("abd", &["m"], in_its_zone).await;
        fleet.await_survival().await;
        fleet.start_each("c").await;
        fleet.await_members("a b c d").await;
        let mut entries = [BTreeSet::new(), BTreeSet::new()];
        let watch_votes = async {
            loop {
                for (at, number) in [1, 2].into_iter().enumerate() {
                    let replica = fleet.a().inspect_partition(number).unwrap();
                    let voters = replica.members.iter().filter(|(_, _, votes)| *votes).count();
                    entries[at].extend(replica.membership.filter(|_| voters > 3).map(|entry| entry.index));
                }
                pause(1).await;
            }
        };
        tokio::select! {
            biased;
            removed = fleet.a().remove_member("b", LONG) => drop(removed.unwrap()),
            () = watch_votes => {}
        }
        assert_eq!(fleet.placement(), vec![BTreeSet::from(["a", "c", "d"].map(String::from)); 2]);
    });
}

#[test]
fn without_zones_the_status_has_no_verdict_and_an_invalid_zone_is_refused() {
    simulate(async {
        let fleet = start("a", &[], |_| {}).await;
        assert_eq!((fleet.a().report().zones, metric(fleet.a())), (None, None));
        for zone in ["", "two words", "line\nbreak"] {
            let refusal = NodeConfig { zone: Some(zone.into()), ..fleet.config("a") }.validate().unwrap_err();
            assert!(refusal.message.starts_with(":zone must"), "{refusal}");
        }
    });
}
