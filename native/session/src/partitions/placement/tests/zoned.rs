//! Placement over zones, in seeded random histories and by example.

use super::*;
use crate::partitions::zones::assess;

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }
}

#[derive(Debug)]
struct World {
    map: Map,
    servers: Servers,
    zones: Zones,
}

impl World {
    /// The first letter of a server's name is its zone.
    fn new(names: &str, partitions: u8, replicas: usize) -> World {
        let layout = Layout { replicas, split_keys: (1..partitions).map(|at| vec![at]).collect(), everywhere: vec![] };
        let names: Vec<String> = names.split(' ').map(String::from).collect();
        let zones = names.iter().map(|name| (name.clone(), name[..1].to_owned())).collect();
        let mut map = first(&layout, &names, &zones);
        (1..=partitions.into()).for_each(|partition| map.apply(Control::Bootstrapped { partition, cluster: [1; 16] }));
        World { map, servers: names.into_iter().map(|name| (name, Health::Up)).collect(), zones }
    }

    fn add(&mut self, name: &str) {
        self.servers.insert(name.into(), Health::Up);
        self.zones.insert(name.into(), name[..1].into());
    }

    fn next(&self) -> Option<Control> {
        next(&self.map, &self.servers, &self.zones)
    }

    fn advice(&self) -> String {
        assess(&self.servers, &self.zones, Some(&self.map)).unwrap().advice.unwrap_or_default()
    }

    /// The most of `servers` that are in one zone.
    fn fullest(&self, servers: &[String]) -> usize {
        let count = |one: &String| servers.iter().filter(|other| self.zones[*other] == self.zones[one]).count();
        servers.iter().map(count).max().unwrap()
    }

    /// The least that [`World::fullest`] can be for `count` of the servers that can take replicas.
    fn best(&self, count: usize) -> usize {
        let mut sizes = BTreeMap::<&String, usize>::new();
        let able =
            self.servers.iter().filter(|(one, health)| **health == Health::Up && !self.map.draining.contains(*one));
        able.for_each(|(server, _)| *sizes.entry(&self.zones[server]).or_default() += 1);
        (1..count).find(|most| sizes.values().map(|size| size.min(most)).sum::<usize>() >= count).unwrap_or(count)
    }

    /// Plans until nothing is due, while moves finish in random order.
    fn rest(&mut self, dice: &mut Dice) {
        for _ in 0..3_000 {
            let moving: Vec<u16> = self.map.numbered().filter(|(_, one)| !one.is_settled()).map(|(n, _)| n).collect();
            match self.next() {
                Some(control) if moving.is_empty() || dice.below(3) > 0 => self.apply(control),
                None if moving.is_empty() => return,
                _ => {
                    let partition = moving[dice.below(moving.len())];
                    let changed = self.map.partition(partition).unwrap().changed;
                    self.map.apply(Control::Settled { partition, changed });
                }
            }
        }
        panic!("placement does not end: {self:?}");
    }

    fn apply(&mut self, control: Control) {
        let Control::Place { moves, .. } = &control else { panic!("{control:?}") };
        for (number, after) in moves {
            let before = self.map.partition(*number).unwrap();
            let bearable = self.fullest(&before.servers).max(self.best(after.len()));
            assert!(self.fullest(after) <= bearable, "{control:?} is avoidably less safe: {self:?}");
            let repairs = before.servers.len() != after.len()
                || before.servers.iter().any(|one| self.map.draining.contains(one) || self.servers[one] != Health::Up);
            assert!(repairs || !before.pinned, "{control:?} ignores a pin: {self:?}");
        }
        self.map.apply(control);
    }

    fn assert_spread(&self) {
        for partition in self.map.partitions.iter().filter(|one| !one.pinned) {
            assert_eq!(partition.servers.len(), replicas(&self.map, &self.servers), "{self:?}");
            assert_eq!(self.fullest(&partition.servers), self.best(partition.servers.len()), "{self:?}");
        }
        let child = for_child(&self.map, &self.servers, &self.zones);
        assert_eq!(self.fullest(&child), self.best(child.len()), "{child:?} {self:?}");
        for one in self.servers.keys().filter(|_| self.map.partitions.iter().all(|one| !one.pinned)) {
            for other in self.servers.keys().filter(|other| self.zones[*other] == self.zones[one]) {
                assert!(self.map.held_by(one) <= self.map.held_by(other) + 1, "{self:?}");
            }
        }
    }

    fn disturb(&mut self, dice: &mut Dice, zone: &str, step: usize) {
        let server = self.servers.keys().nth(dice.below(self.servers.len())).unwrap().clone();
        match dice.below(6) {
            0 => self.add(&format!("{zone}-{step}")),
            1 => drop(self.zones.insert(server, zone.into())),
            2 if self.servers.len() > 2 => {
                self.map.apply(Control::Drain { server: server.clone(), drains: true });
                self.rest(dice);
                assert_eq!(self.map.held_by(&server), 0, "{self:?}");
                self.servers.remove(&server);
                self.map.apply(Control::Drain { server, drains: false });
            }
            3 => {
                self.servers.insert(server.clone(), Health::Down);
                assert_eq!(self.next(), None, "{self:?}");
                self.servers.insert(server.clone(), Health::Gone);
                self.rest(dice);
                self.servers.insert(server, Health::Up);
            }
            4 => {
                let servers = self.servers.keys().take(replicas(&self.map, &self.servers) * dice.below(2));
                self.map.apply(Control::Pin { partition: 1, servers: servers.cloned().collect() });
            }
            _ => {}
        }
    }
}

#[test]
fn every_history_ends_with_the_best_spread_and_never_makes_a_partition_avoidably_less_safe() {
    for seed in 0..150 {
        let mut dice = Dice(seed);
        let zones = &["a", "b", "c", "d", "e"][..1 + dice.below(5)];
        let names = (0..2 + dice.below(7)).map(|at| format!("{}{at}", zones[dice.below(zones.len())]));
        let names = names.collect::<Vec<_>>().join(" ");
        let mut world = World::new(&names, 1 + dice.below(12) as u8, [1, 2, 3, 3, 3, 4, 5][dice.below(7)]);
        assert_eq!(world.next(), None, "seed {seed} starts at rest: {world:?}");
        for step in 0..8 {
            world.assert_spread();
            let zone = zones[dice.below(zones.len())];
            world.disturb(&mut dice, zone, step);
            world.rest(&mut dice);
        }
    }
}

#[test]
fn nothing_is_rebalanced_until_every_voter_has_a_zone() {
    let mut world = World::new("a1 a2 b1 b2", 8, 3);
    world.add("c1");
    world.servers.insert("old".into(), Health::Up);
    assert_eq!(world.next(), None);
    assert!(world.advice().contains("no zone, so replicas are not rebalanced: old."), "{}", world.advice());
    world.zones.insert("old".into(), "c".into());
    assert!(world.advice().ends_with("no split or removal is running."), "{}", world.advice());
    world.rest(&mut Dice(1));
    assert_eq!(world.advice(), "");
}

#[test]
fn a_drain_waits_for_the_restart_of_a_server_in_its_zone_but_not_for_a_lost_one() {
    let mut world = World::new("a1 a2 b1 b2 c1", 4, 3);
    world.add("c2");
    world.servers.insert("c2".into(), Health::Down);
    world.map.apply(Control::Drain { server: "c1".into(), drains: true });
    assert_eq!(world.next(), None);
    world.servers.insert("c2".into(), Health::Gone);
    world.rest(&mut Dice(1));
    assert_eq!(world.map.held_by("c1"), 0);
}

#[test]
fn the_advice_names_the_zone_and_the_remedy() {
    let cases = [
        (
            "a1 a2 b1",
            3,
            r#"Losing zone "a" would leave the cluster without a quorum. Run voters in at least three zones."#,
        ),
        ("a1 a2 b1 c1", 3, "until every zone has fewer than half of them."),
        ("a1 b1 c1", 2, "copy the data to a new store."),
        ("a1 a2 b1 b2 c1", 4, "cannot share 4 replicas safely: add a voter in a new zone."),
    ];
    for (names, replicas, end) in cases {
        let advice = World::new(names, 2, replicas).advice();
        assert!(advice.ends_with(end), "{advice}");
    }
    let mut world = World::new("a1 a2 b1 b2 c1", 3, 3);
    world.servers.insert("c1".into(), Health::Down);
    assert!(world.advice().ends_with("do not answer: c1."), "{}", world.advice());
    world.servers.insert("c1".into(), Health::Up);
    world.map.apply(Control::Pin { partition: 2, servers: ["a1", "a2", "b1"].map(String::from).into() });
    world.rest(&mut Dice(1));
    assert_eq!(
        world.advice(),
        "Losing zone \"a\" would leave partition 2 without a quorum. Unpin partition 2, or choose servers in \
         different zones."
    );
}
