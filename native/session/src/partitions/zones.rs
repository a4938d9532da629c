//! Zones are sets of servers that can fail together. This judges whether a cluster survives the loss of one.

use std::collections::BTreeMap;

use super::ROOT_GROUP;
use super::map::{Map, Partition};
use super::placement::{self, Health, Servers, Zones};

/// Whether a cluster survives the loss of a zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneStatus {
    /// Every voter has a zone, and the cluster and all partitions keep their quorums if any one zone fails now.
    pub survives: bool,
    /// Each voter's zone, if it has one and has answered since this server started.
    pub voters: BTreeMap<String, Option<String>>,
    /// The zones that the cluster or a partition cannot do without.
    pub critical: Vec<String>,
    /// Unless it survives: what would stop, and what to do.
    pub advice: Option<String>,
}

/// Judges the cluster of `voters`, and the partitions of `map`. `None` if no voter has a zone.
pub fn assess(voters: &Servers, zones: &Zones, map: Option<&Map>) -> Option<ZoneStatus> {
    let mut sizes = BTreeMap::<&str, usize>::new();
    voters.keys().filter_map(|voter| zones.get(voter)).for_each(|zone| *sizes.entry(zone).or_default() += 1);
    if sizes.is_empty() {
        return None;
    }
    let cluster = Cluster { voters, zones, map, sizes };
    let losses = cluster.sizes.keys().map(|zone| (*zone, cluster.stopped_without(zone)));
    let losses: Vec<_> = losses.filter(|(_, stopped)| !stopped.is_empty()).collect();
    let survives = losses.is_empty() && voters.keys().all(|voter| zones.contains_key(voter));
    let sentences = losses.iter().map(|(zone, stopped)| describe_loss(zone, stopped));
    Some(ZoneStatus {
        survives,
        voters: voters.keys().map(|voter| (voter.clone(), zones.get(voter).cloned())).collect(),
        critical: losses.iter().map(|(zone, _)| (*zone).to_owned()).collect(),
        advice: (!survives).then(|| sentences.chain(cluster.remedies()).collect::<Vec<_>>().join(" ")),
    })
}

fn describe_loss(zone: &str, stopped: &[u16]) -> String {
    match stopped {
        [ROOT_GROUP, ..] => format!("Losing zone {zone:?} would leave the cluster without a quorum."),
        _ => format!("Losing zone {zone:?} would leave {} without a quorum.", partitions(stopped)),
    }
}

fn partitions(numbers: &[u16]) -> String {
    let list = numbers.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    format!("{} {list}", if numbers.len() == 1 { "partition" } else { "partitions" })
}

/// The servers that vote in `partition`. During a move, those are still the former ones.
fn members(partition: &Partition) -> Vec<&String> {
    partition.servers.iter().filter(|server| !partition.joining.contains(*server)).chain(&partition.leaving).collect()
}

struct Cluster<'a> {
    voters: &'a Servers,
    zones: &'a Zones,
    map: Option<&'a Map>,
    /// The number of voters in each zone.
    sizes: BTreeMap<&'a str, usize>,
}

impl Cluster<'_> {
    /// The partitions that serve keys.
    fn serving(&self) -> impl Iterator<Item = (u16, &Partition)> {
        self.map.into_iter().flat_map(|map| map.numbered().take(map.routes().partitions().into()))
    }

    fn is_up(&self, server: &str) -> bool {
        self.voters.get(server) == Some(&Health::Up)
    }

    fn is_in(&self, server: &str, zone: &str) -> bool {
        self.zones.get(server).is_some_and(|own| own == zone)
    }

    /// The groups that have no quorum without `zone`, ascending.
    fn stopped_without(&self, zone: &str) -> Vec<u16> {
        let root = (ROOT_GROUP, self.voters.keys().collect());
        let groups = std::iter::once(root).chain(self.serving().map(|(number, one)| (number, members(one))));
        let stops = |members: &[&String]| {
            members.iter().filter(|member| self.is_up(member) && !self.is_in(member, zone)).count() * 2 <= members.len()
        };
        groups.filter(|(_, members)| stops(members)).map(|(number, _)| number).collect()
    }

    fn remedies(&self) -> Vec<String> {
        let voters_that = |holds: &dyn Fn(&str) -> bool| {
            let names: Vec<&str> = self.voters.keys().map(String::as_str).filter(|voter| holds(voter)).collect();
            (!names.is_empty()).then(|| names.join(", "))
        };
        let down = voters_that(&|voter| !self.is_up(voter));
        let down = down.map(|names| format!("Start or remove the voters that do not answer: {names}."));
        let unset = voters_that(&|voter| self.is_up(voter) && !self.zones.contains_key(voter)).map(|names| {
            format!(
                "These voters have no zone, so replicas are not rebalanced: {names}. Restart them with :zone \
                 (QUORATE_ZONE)."
            )
        });
        let all_known = self.voters.keys().all(|voter| self.zones.contains_key(voter));
        let layout = [self.remedy_for_voters(), self.remedy_for_partitions()].into_iter().filter(|_| all_known);
        [down, unset].into_iter().chain(layout).flatten().collect()
    }

    fn remedy_for_voters(&self) -> Option<String> {
        if self.sizes.len() < 3 {
            return Some("Run voters in at least three zones.".into());
        }
        let crowded = self.sizes.values().any(|size| size * 2 >= self.voters.len());
        crowded.then(|| "Add or remove voters until every zone has fewer than half of them.".into())
    }

    fn remedy_for_partitions(&self) -> Option<String> {
        let is_crowded = |partition: &Partition| {
            let members = members(partition);
            let count = |zone| members.iter().filter(|member| self.is_in(member, zone)).count();
            self.sizes.keys().any(|zone| count(zone) * 2 >= members.len())
        };
        let crowded: Vec<_> = self.serving().filter(|(_, partition)| is_crowded(partition)).collect();
        let map = self.map.filter(|_| !crowded.is_empty())?;
        if map.layout.replicas < 3 {
            return Some(
                "A partition needs at least three replicas. That setting is permanent: copy the data to a new store."
                    .into(),
            );
        }
        if self.remedy_for_voters().is_some() {
            return None;
        }
        let replicas = placement::replicas(map, self.voters);
        if self.sizes.values().map(|size| (*size).min((replicas - 1) / 2)).sum::<usize>() < replicas {
            return Some(format!("These zones cannot share {replicas} replicas safely: add a voter in a new zone."));
        }
        let pinned: Vec<u16> = crowded.iter().filter(|(_, one)| one.pinned).map(|(number, _)| *number).collect();
        Some(match &pinned[..] {
            [] => "Replicas are moved automatically while all voters answer and no split or removal is running.".into(),
            pinned => format!("Unpin {}, or choose servers in different zones.", partitions(pinned)),
        })
    }
}
