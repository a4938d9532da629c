//! Where replicas and leaders should be: a function of the map and of which servers answer.
//!
//! Repairs come first, then replica balance, then leader balance. A server receives one replica at a time. Rebalancing
//! pauses while a server is temporarily down, and during a split.

use std::collections::{BTreeMap, VecDeque};

use super::layout::Layout;
use super::map::{Control, Map, Partition};

/// Whether a server answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Up,
    Down,
    /// Down for so long that others get its replicas.
    Gone,
}

/// The voters of the cluster.
pub type Servers = BTreeMap<String, Health>;

/// New servers for a partition.
type Move = (u16, Vec<String>);

/// The first map of a store on `servers`, of which there is at least one.
pub fn first(layout: &Layout, servers: &[String]) -> Map {
    let (mut in_turn, replicas) = (servers.iter().cloned().cycle(), layout.replicas.min(servers.len()));
    let partition = |_| Partition { servers: in_turn.by_ref().take(replicas).collect(), ..Partition::default() };
    let partitions = (0..layout.partitions()).map(partition).collect();
    let mut map = Map { epoch: 0, layout: layout.clone(), partitions, draining: [].into(), splits: Default::default() };
    let servers: Servers = servers.iter().map(|server| (server.clone(), Health::Up)).collect();
    while let Some(moves) = Planner::new(&map, &servers).spread_leaders() {
        map.apply(Control::Place { epoch: map.epoch, moves });
    }
    map
}

/// The next change of `map`, if one is due.
pub fn next(map: &Map, servers: &Servers) -> Option<Control> {
    let planner = Planner::new(map, servers);
    let calm = map.splits.current.is_none()
        && map.draining.is_empty()
        && servers.values().all(|health| *health != Health::Down);
    let repair = map.numbered().find_map(|(number, partition)| Some((number, planner.repair(partition)?)));
    let moves = match repair.or_else(|| planner.spread_replicas().filter(|_| calm)) {
        Some(one) => vec![one],
        None if calm && map.partitions.iter().all(Partition::is_settled) => planner.spread_leaders()?,
        None => return None,
    };
    Some(Control::Place { epoch: map.epoch, moves })
}

/// The servers for a new partition: those with the fewest replicas, and unreachable ones only for lack of others.
pub fn for_child(map: &Map, servers: &Servers) -> Vec<String> {
    let planner = Planner::new(map, servers);
    let (is_down, led) = (|server: &str| servers[server] != Health::Up, |server| planner.led_by(server).count());
    let mut chosen: Vec<&str> = servers.keys().map(String::as_str).collect();
    chosen.sort_by_key(|server| (map.draining.contains(*server), is_down(server), map.held_by(server), led(*server)));
    chosen.truncate(replicas(map, servers));
    chosen.sort_by_key(|server| (is_down(server), led(*server)));
    chosen.into_iter().map(String::from).collect()
}

/// How many servers should have each partition.
pub fn replicas(map: &Map, servers: &Servers) -> usize {
    map.layout.replicas.min(servers.keys().filter(|server| !map.draining.contains(*server)).count()).max(1)
}

struct Planner<'a> {
    map: &'a Map,
    servers: &'a Servers,
    /// The servers that can accept replicas, with their replica counts, ascending.
    takers: Vec<(usize, &'a str)>,
}

impl<'a> Planner<'a> {
    fn new(map: &'a Map, servers: &'a Servers) -> Planner<'a> {
        let able = servers.iter().filter(|(server, health)| **health == Health::Up && !map.draining.contains(*server));
        let load = |server: &str| map.partitions.iter().filter(|partition| partition.is_on(server)).count();
        let mut takers: Vec<_> = able.map(|(server, _)| (load(server), server.as_str())).collect();
        takers.sort_unstable();
        Planner { map, servers, takers }
    }

    fn is_receiving(&self, server: &str) -> bool {
        self.map.partitions.iter().any(|partition| partition.joining.contains(server) && self.can_move(partition))
    }

    /// Without a majority a group changes no members, and must not hold up the others.
    fn can_move(&self, partition: &Partition) -> bool {
        let members = || partition.servers.iter().filter(|server| !partition.joining.contains(*server));
        let up = members().chain(&partition.leaving).filter(|server| self.servers.get(*server) == Some(&Health::Up));
        partition.cluster.is_some() && up.count() * 2 > members().count() + partition.leaving.len().min(1)
    }

    fn must_leave(&self, partition: &Partition, server: &str) -> bool {
        match self.servers.get(server) {
            _ if self.map.draining.contains(server) => true,
            None | Some(Health::Gone) => true,
            Some(Health::Down) => partition.joining.contains(server),
            Some(Health::Up) => false,
        }
    }

    /// New servers for `partition`, if one must leave it or it has too few.
    fn repair(&self, partition: &Partition) -> Option<Vec<String>> {
        let leavers = partition.servers.iter().filter(|server| self.must_leave(partition, server));
        let out = leavers.max_by_key(|server| partition.joining.contains(*server));
        let free = partition.is_settled() || out.is_some_and(|out| partition.joining.contains(out));
        if !free || !self.can_move(partition) {
            return None;
        }
        let mut servers: Vec<String> = partition.servers.iter().filter(|one| Some(*one) != out).cloned().collect();
        if servers.len() >= replicas(self.map, self.servers) {
            return out.map(|_| servers);
        }
        let (_, taker) = self.takers.iter().find(|(_, server)| !partition.is_on(server))?;
        servers.push(taker.to_string());
        (!self.is_receiving(taker)).then_some(servers)
    }

    /// A move from a server to one that has at least two replicas fewer. Only the emptiest receive, so nothing moves
    /// twice.
    fn spread_replicas(&self) -> Option<Move> {
        let fewest = self.takers.first()?.0;
        let (_, to) = self.takers.iter().find(|(load, server)| *load == fewest && !self.is_receiving(server))?;
        let mut givers = self.takers.iter().rev().take_while(|(load, _)| *load >= fewest + 2);
        givers.find_map(|(_, from)| {
            let fits = |one: &Partition| one.is_settled() && !one.pinned && one.is_on(from) && !one.is_on(to);
            let (number, partition) = self.map.numbered().find(|(_, one)| fits(one) && self.can_move(one))?;
            let servers = partition.servers.iter().map(|one| if one == from { to.to_string() } else { one.clone() });
            Some((number, servers.collect()))
        })
    }

    fn led_by(&self, server: &'a str) -> impl Iterator<Item = (u16, &'a Partition)> {
        self.map.numbered().filter(move |(_, partition)| partition.servers.first().is_some_and(|one| one == server))
    }

    fn spread_leaders(&self) -> Option<Vec<Move>> {
        self.takers.iter().find_map(|(_, server)| self.pass_lead(server))
    }

    /// The shortest chain of transfers from `from` to a server that leads at least two partitions fewer; the two may
    /// share none.
    fn pass_lead(&self, from: &'a str) -> Option<Vec<Move>> {
        let most = self.led_by(from).count().checked_sub(2)?;
        let mut unseen: Vec<&str> = self.takers.iter().map(|(_, server)| *server).filter(|one| *one != from).collect();
        let mut chains = VecDeque::from([(from, Vec::new())]);
        while let Some((server, chain)) = chains.pop_front() {
            if self.led_by(server).count() <= most {
                return Some(chain);
            }
            for (number, partition) in self.led_by(server).filter(|(_, partition)| !partition.pinned) {
                for heir in unseen.extract_if(.., |heir| partition.is_on(heir)) {
                    let mut servers = partition.servers.clone();
                    servers.sort_by_key(|server| server != heir);
                    chains.push_back((heir, [chain.clone(), vec![(number, servers)]].concat()));
                }
            }
        }
        None
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn bootstrapped(partitions: u8, replicas: usize, servers: usize) -> (Map, Servers) {
        let layout = Layout { replicas, borders: (1..partitions).map(|at| vec![at]).collect(), everywhere: vec![] };
        let names: Vec<String> = (0..servers).map(|at| format!("s{at}")).collect();
        let mut map = first(&layout, &names);
        (1..=partitions.into()).for_each(|partition| map.apply(Control::Bootstrapped { partition, cluster: [1; 16] }));
        (map, names.into_iter().map(|name| (name, Health::Up)).collect())
    }

    /// Plans until nothing is due; returns how many replicas were copied.
    fn rest(map: &mut Map, servers: &Servers) -> usize {
        let mut copies = 0;
        for _ in 0..2_000 {
            if let Some(control) = next(map, servers) {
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
        let planner = Planner::new(map, servers);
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
                assert_eq!(next(&map, &servers), None);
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

    #[test]
    fn a_server_that_is_down_keeps_its_replicas_until_it_is_gone_and_another_can_take_them() {
        for (count, left) in [(3, 8), (5, 0)] {
            let (mut map, mut servers) = bootstrapped(8, 3, count);
            servers.insert("s1".into(), Health::Down);
            assert_eq!(next(&map, &servers), None);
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
        map.apply(next(&map, &servers).unwrap());
        map.apply(Control::Settled { partition: 1, changed });
        assert!(map.partitions[0].is_on("s0") && map.partitions[0].leaving.contains("s3"));
    }
}
