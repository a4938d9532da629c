//! Placement without zones.

mod zoned;

use super::*;
use crate::partitions::splits::{Phase, Plan};

fn bootstrapped(partitions: u8, replicas: usize, servers: usize) -> (Map, Servers) {
    let layout = Layout { replicas, split_keys: (1..partitions).map(|at| vec![at]).collect(), everywhere: vec![] };
    let names: Vec<String> = (0..servers).map(|at| format!("s{at}")).collect();
    let mut map = first(&layout, &names, &Zones::new());
    (1..=partitions.into()).for_each(|partition| map.apply(Control::Bootstrapped { partition, cluster: [1; 16] }));
    (map, names.into_iter().map(|name| (name, Health::Up)).collect())
}

/// Plans until nothing is due; returns how many replicas were copied.
fn rest(map: &mut Map, servers: &Servers) -> usize {
    let mut copies = 0;
    for _ in 0..2_000 {
        if let Some(control) = next(map, servers, &Zones::new()) {
            map.apply(control);
            let receives = |server| map.partitions.iter().filter(|one| one.joining.contains(server)).count();
            assert!(servers.keys().all(|server| receives(server) <= 1));
            continue;
        }
        let Some((partition, moving)) = map.numbered().find(|(_, one)| !one.is_settled()) else { return copies };
        copies += moving.joining.len();
        map.apply(Control::Settled { partition, changed: moving.changed });
    }
    panic!("placement does not end: {map:?}");
}

fn assert_even(map: &Map, servers: &Servers) {
    let zones = Zones::new();
    let planner = Planner::new(map, servers, &zones);
    assert!(planner.takers.last().unwrap().0 - planner.takers[0].0 <= 1, "{map:?}");
    let leads = || servers.keys().map(|server| planner.led_by(server).count());
    assert!(leads().max().unwrap() - leads().min().unwrap() <= 1, "{map:?}");
    for partition in &map.partitions {
        assert_eq!(servers.keys().filter(|server| partition.is_on(server)).count(), replicas(map, servers));
        assert_eq!(partition.servers.len(), replicas(map, servers));
    }
}

#[test]
fn servers_come_and_go_and_only_the_newcomers_share_is_copied() {
    for partitions in [1, 2, 5, 7, 16, 32] {
        for (replicas, count) in (1..=3).flat_map(|replicas| (1..=7).map(move |count| (replicas, count))) {
            let (mut map, mut servers) = bootstrapped(partitions, replicas, count);
            assert_eq!(next(&map, &servers, &Zones::new()), None);
            assert_even(&map, &servers);
            servers.insert("new".into(), Health::Up);
            assert_eq!(rest(&mut map, &servers), map.held_by("new"));
            assert_even(&map, &servers);

            let held = map.held_by("s0");
            map.apply(Control::Drain { server: "s0".into(), drains: true });
            assert!(rest(&mut map, &servers) <= held);
            assert_eq!(map.held_by("s0"), 0);
            servers.remove("s0");
            map.apply(Control::Drain { server: "s0".into(), drains: false });
            rest(&mut map, &servers);
            assert_even(&map, &servers);
        }
    }
}

/// While its repair waited for a busy server, a partition was moved to another one, and lost a replica that it needed.
#[test]
fn a_partition_with_too_few_replicas_is_not_rebalanced() {
    for (partitions, newcomers) in (2..=8).flat_map(|partitions| (2..=4).map(move |count| (partitions, count))) {
        let (mut map, mut servers) = bootstrapped(partitions, 3, 2);
        servers.extend((0..newcomers).map(|at| (format!("t{at}"), Health::Up)));
        while map.partitions.iter().any(|one| one.servers.len() < 3) {
            while let Some(control) = next(&map, &servers, &Zones::new()) {
                map.apply(control);
                assert!(map.partitions.iter().all(|one| one.servers.len() == 3 || one.leaving.is_empty()), "{map:?}");
            }
            // The first copy is slow.
            let (partition, moving) = map.numbered().filter(|(_, one)| !one.is_settled()).last().unwrap();
            map.apply(Control::Settled { partition, changed: moving.changed });
        }
    }
}

#[test]
fn a_server_that_is_down_keeps_its_replicas_until_it_is_gone_and_another_can_take_them() {
    for (count, left) in [(3, 8), (5, 0)] {
        let (mut map, mut servers) = bootstrapped(8, 3, count);
        servers.insert("s1".into(), Health::Down);
        assert_eq!(next(&map, &servers, &Zones::new()), None);
        servers.insert("s1".into(), Health::Gone);
        rest(&mut map, &servers);
        assert_eq!(map.held_by("s1"), left);
    }
}

#[test]
fn a_move_by_hand_stays_unless_its_receiver_dies_and_late_news_frees_nobody() {
    let (mut map, mut servers) = bootstrapped(4, 3, 4);
    let wanted = ["s3", "s1", "s2"].map(String::from).to_vec();
    map.apply(Control::Pin { partition: 1, servers: wanted.clone() });
    let mut arrived = map.clone();
    rest(&mut arrived, &servers);
    assert_eq!(arrived.partitions[0].servers, wanted);

    let changed = map.partitions[0].changed;
    servers.insert("s3".into(), Health::Down);
    map.apply(next(&map, &servers, &Zones::new()).unwrap());
    map.apply(Control::Settled { partition: 1, changed });
    assert!(map.partitions[0].is_on("s0") && map.partitions[0].leaving.contains("s3"));
}

#[test]
fn a_dead_partition_does_not_stop_the_balancing_of_the_others() {
    let (mut map, mut servers) = bootstrapped(12, 3, 5);
    // It lost its majority during a move, and a server that is being removed cannot hand it over.
    map.partitions[0].servers = ["lost", "lost too", "removed"].map(String::from).to_vec();
    map.partitions[0].leaving = ["lost before".into()].into();
    servers.extend([("lost".into(), Health::Gone), ("lost too".into(), Health::Gone), ("removed".into(), Health::Up)]);
    map.apply(Control::Drain { server: "removed".into(), drains: true });
    map.splits.current = Some(Plan { id: 2, parent: 1, child: 13, key: vec![0, 1], phase: Phase::Copying });
    servers.insert("new".into(), Health::Up);
    while let Some(control) = next(&map, &servers, &Zones::new()) {
        map.apply(control);
        for partition in 2..=12 {
            map.apply(Control::Settled { partition, changed: map.partition(partition).unwrap().changed });
        }
    }
    assert!(map.held_by("new") >= 5, "{map:?}");
    assert!(map.partitions.iter().any(|partition| partition.servers[0] == "new"), "{map:?}");
}
