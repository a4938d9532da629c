//! Where replicas and leaders should be: a function of the map, of which servers answer, and of their zones.
//!
//! Repairs come first, then the spread over zones, then replica balance, then leader balance. A server receives one
//! replica at a time. Rebalancing pauses while a server is temporarily down, and during a split.
//!
//! It always ends: a move either leaves fewer pairs of replicas in one zone, or as many and a more even load.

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

/// The zones of the servers that have one. Any other server shares its zone with nobody.
pub type Zones = BTreeMap<String, String>;

/// New servers for a partition.
type Move = (u16, Vec<String>);

/// The first map of a store on `servers`, of which there is at least one.
pub fn first(layout: &Layout, servers: &[String], zones: &Zones) -> Map {
    debug_assert!(!servers.is_empty(), "a store has no servers");
    let mut in_turn = servers.iter().cloned().cycle();
    let replicas = layout.replicas.min(servers.len());
    let partition = |_| Partition { servers: in_turn.by_ref().take(replicas).collect(), ..Partition::default() };
    let partitions = (0..layout.partitions()).map(partition).collect();
    let mut map = Map { epoch: 0, layout: layout.clone(), partitions, draining: [].into(), splits: Default::default() };
    let servers: Servers = servers.iter().map(|server| (server.clone(), Health::Up)).collect();
    // Nothing has to be copied yet, so the partitions count as running, and moves as finished at once.
    map.partitions.iter_mut().for_each(|partition| partition.cluster = Some([0; 16]));
    let better = |planner: Planner| planner.spread_over_zones().or_else(|| planner.spread_replicas());
    while let Some((number, chosen)) = better(Planner::new(&map, &servers, zones)) {
        map.partitions[usize::from(number) - 1].servers = chosen;
    }
    map.partitions.iter_mut().for_each(|partition| partition.cluster = None);
    while let Some(moves) = Planner::new(&map, &servers, zones).spread_leaders() {
        map.apply(Control::Place { epoch: map.epoch, moves });
    }
    map
}

/// The next change of `map`, if one is due.
pub fn next(map: &Map, servers: &Servers, zones: &Zones) -> Option<Control> {
    let planner = Planner::new(map, servers, zones);
    let calm = planner.is_calm();
    let repair = map.numbered().find_map(|(number, partition)| Some((number, planner.repair(partition)?)));
    let improvement = || {
        let allowed = calm && !planner.lacks_zones();
        allowed.then(|| planner.spread_over_zones().or_else(|| planner.spread_replicas()))?
    };
    let moves = match repair.or_else(improvement) {
        Some(one) => vec![one],
        None if calm && map.partitions.iter().all(|one| one.is_settled() || planner.is_dead(one)) => {
            planner.spread_leaders()?
        }
        None => return None,
    };
    Some(Control::Place { epoch: map.epoch, moves })
}

/// The servers for a new partition: in different zones, with the fewest replicas, and unreachable ones only for lack of
/// others.
pub fn for_child(map: &Map, servers: &Servers, zones: &Zones) -> Vec<String> {
    let planner = Planner::new(map, servers, zones);
    let is_down = |server: &str| servers[server] != Health::Up;
    let mut chosen: Vec<String> = Vec::new();
    for _ in 0..replicas(map, servers) {
        let best = servers.keys().filter(|server| !chosen.contains(server)).min_by_key(|server| {
            let load = (map.held_by(server), planner.led_by(server).count());
            (map.draining.contains(*server), is_down(server), planner.neighbours(server, &chosen), load)
        });
        chosen.extend(best.cloned());
    }
    chosen.sort_by_key(|server| (is_down(server), planner.led_by(server).count()));
    chosen
}

/// How many servers should have each partition.
pub fn replicas(map: &Map, servers: &Servers) -> usize {
    map.layout.replicas.min(servers.keys().filter(|server| !map.draining.contains(*server)).count()).max(1)
}

struct Planner<'a> {
    map: &'a Map,
    servers: &'a Servers,
    zones: &'a Zones,
    /// The servers that can accept replicas, with their replica counts, ascending.
    takers: Vec<(usize, &'a str)>,
}

impl<'a> Planner<'a> {
    fn new(map: &'a Map, servers: &'a Servers, zones: &'a Zones) -> Planner<'a> {
        let able = servers.iter().filter(|(server, health)| **health == Health::Up && !map.draining.contains(*server));
        let load = |server: &str| map.partitions.iter().filter(|partition| partition.is_on(server)).count();
        let mut takers: Vec<_> = able.map(|(server, _)| (load(server), server.as_str())).collect();
        takers.sort_unstable();
        Planner { map, servers, zones, takers }
    }

    /// Whether the loads will stay as they are. A split or a drain that waits for a dead partition changes nothing.
    fn is_calm(&self) -> bool {
        let is_dead = |number| self.map.partition(number).is_some_and(|partition| self.is_dead(partition));
        let is_stuck = |server: &String| {
            let mut held = self.map.partitions.iter().filter(|partition| partition.is_held_by(server)).peekable();
            held.peek().is_some() && held.all(|partition| self.is_dead(partition))
        };
        self.map.splits.current.as_ref().is_none_or(|plan| is_dead(plan.parent) || is_dead(plan.child))
            && self.map.draining.iter().all(is_stuck)
            && self.servers.values().all(|health| *health != Health::Down)
    }

    /// Whether only some servers have a zone. A move could then undo the spread, or be undone soon.
    fn lacks_zones(&self) -> bool {
        let zoned = self.takers.iter().filter(|(_, server)| self.zones.contains_key(*server)).count();
        0 < zoned && zoned < self.takers.len()
    }

    /// How many of `others` are in the zone of `server`.
    fn neighbours(&self, server: &str, others: &[String]) -> usize {
        let Some(zone) = self.zones.get(server) else { return 0 };
        others.iter().filter(|other| *other != server && self.zones.get(*other) == Some(zone)).count()
    }

    /// Twice the pairs of `servers` that share a zone. It is lowest when they are spread most evenly.
    fn crowding(&self, servers: &[String]) -> usize {
        servers.iter().map(|server| self.neighbours(server, servers)).sum()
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

    fn is_dead(&self, partition: &Partition) -> bool {
        partition.cluster.is_some() && !self.can_move(partition)
    }

    /// The partitions that rebalancing may move. One that waits for a repair needs all the replicas that it has.
    fn movable(&self) -> impl Iterator<Item = (u16, &'a Partition)> {
        let complete = self.map.numbered().filter(|(_, one)| one.servers.len() >= replicas(self.map, self.servers));
        complete.filter(|(_, one)| one.is_settled() && !one.pinned && self.can_move(one))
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
        let taker = self.best_taker(partition, &servers)?;
        // A replica that still works is not moved into a fuller zone because a better server is restarting.
        if let Some(out) = out.filter(|out| self.servers.get(*out) == Some(&Health::Up)) {
            let neighbours = |server: &str| self.neighbours(server, &servers);
            let mut down = self.servers.iter().filter(|(_, health)| **health == Health::Down).map(|(server, _)| server);
            let is_better = |server: &String| {
                !partition.is_on(server)
                    && !self.map.draining.contains(server)
                    && neighbours(server) < neighbours(taker)
            };
            if neighbours(taker) > neighbours(out) && down.any(is_better) {
                return None;
            }
        }
        servers.push(taker.to_string());
        (!self.is_receiving(taker)).then_some(servers)
    }

    /// The emptiest server that can join `staying` in the zone with the fewest of them.
    fn best_taker(&self, partition: &Partition, staying: &[String]) -> Option<&'a str> {
        let takers = self.takers.iter().map(|(_, server)| *server).filter(|server| !partition.is_on(server));
        takers.min_by_key(|server| self.neighbours(server, staying))
    }

    /// A move out of a partition's fullest zone, into one with at least two of its replicas fewer.
    fn spread_over_zones(&self) -> Option<Move> {
        self.movable().find_map(|(number, partition)| {
            let present = &partition.servers;
            let from = present.iter().max_by_key(|one| (self.neighbours(one, present), self.map.held_by(one)))?;
            let to = self.best_taker(partition, present).filter(|to| !self.is_receiving(to))?;
            let servers = replaced(partition, from, to);
            (self.crowding(&servers) < self.crowding(present)).then_some((number, servers))
        })
    }

    /// A move from a server to one that has at least two replicas fewer, unless it crowds a zone. Only the emptiest of
    /// a zone receive, so nothing moves twice.
    fn spread_replicas(&self) -> Option<Move> {
        let is_emptiest = |load: usize, server: &str| {
            self.takers.iter().all(|(less, other)| *less >= load || self.zones.get(*other) != self.zones.get(server))
        };
        let mut receivers = self.takers.iter().filter(|(load, to)| is_emptiest(*load, to) && !self.is_receiving(to));
        receivers.find_map(|(fewest, to)| {
            let mut givers = self.takers.iter().rev().take_while(|(load, _)| *load >= fewest + 2);
            givers.find_map(|(_, from)| {
                self.movable().filter(|(_, one)| one.is_on(from) && !one.is_on(to)).find_map(|(number, partition)| {
                    let servers = replaced(partition, from, to);
                    (self.crowding(&servers) <= self.crowding(&partition.servers)).then_some((number, servers))
                })
            })
        })
    }

    fn led_by(&self, server: &str) -> impl Iterator<Item = (u16, &'a Partition)> {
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

/// The servers of `partition`, with `to` in the place of `from`.
fn replaced(partition: &Partition, from: &str, to: &str) -> Vec<String> {
    partition.servers.iter().map(|server| if server == from { to } else { server }.to_owned()).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
