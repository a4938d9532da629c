//! The partitions as the map and the last reports of the servers show them.

use std::collections::BTreeMap;

use quorate_session::partitions::{PartitionStatus, group_name};

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partitions::state::links::{Heard, Link, Links, Report};

/// Whether a server has answered lately.
pub fn is_fresh(core: &Core, heard: &Heard) -> bool {
    heard.replicas.is_some() && is_recent(core, heard)
}

fn is_recent(core: &Core, heard: &Heard) -> bool {
    heard.at.elapsed() <= core.call_timeout() * 3 / 2
}

/// What the servers that answer say about their replica of partition `number`.
pub fn reports(core: &Core, links: &Links, number: u16) -> BTreeMap<String, Report> {
    let heard = links.heard.lock();
    let fresh = heard.iter().filter(|(_, heard)| is_fresh(core, heard));
    fresh.filter_map(|(server, heard)| Some((server.clone(), heard.replicas.as_ref()?.get(&number)?.clone()))).collect()
}

/// The server that leads partition `number` in the newest term.
pub fn leader(core: &Core, links: &Links, number: u16) -> Option<(String, Report)> {
    // After a forced recovery, an isolated server may still lead the former group, in a higher term.
    let map = core.map();
    let placed = map.as_ref().and_then(|map| map.partition(number));
    let holds = |server: &str| placed.is_none_or(|placed| placed.is_held_by(server));
    let leaders = reports(core, links, number).into_iter().filter(|(server, report)| report.leads && holds(server));
    leaders.max_by_key(|(_, report)| report.term)
}

/// Whether half of the servers of partition `number` have stopped answering, so that no election can bring it back.
pub fn is_down(core: &Core, links: &Links, number: u16) -> bool {
    let map = core.map();
    let Some(placed) = map.as_ref().and_then(|map| map.partition(number)) else { return false };
    let heard = links.heard.lock();
    // A server that has only just been asked is not down.
    let is_silent = |server: &&String| heard.get(*server).is_some_and(|heard| !is_recent(core, heard));
    placed.is_settled() && placed.servers.iter().filter(is_silent).count() * 2 >= placed.servers.len()
}

/// All partitions in key order; none if the store is not partitioned.
pub fn all(core: &Core) -> Vec<PartitionStatus> {
    let (Some(links), map) = (core.links(), core.map()) else { return Vec::new() };
    let status = |number| {
        let placed = map.as_ref().and_then(|map| map.partition(number)).cloned().unwrap_or_default();
        let reports = reports(core, links, number);
        let (revision, keys) = reports.values().map(|report| (report.revision, report.keys)).max().unwrap_or_default();
        let problem = |server: &String| match reports.get(server) {
            Some(report) => report.problem.clone(),
            None if placed.joining.contains(server) || placed.cluster.is_none() => None,
            None => Some("Its replica does not answer.".into()),
        };
        PartitionStatus {
            number,
            problems: placed.servers.iter().filter_map(|server| Some((server.clone(), problem(server)?))).collect(),
            servers: placed.servers,
            joining: placed.joining.into_iter().collect(),
            leaving: placed.leaving.into_iter().collect(),
            pinned: placed.pinned,
            leader: leader(core, links, number).map(|(server, _)| server),
            revision,
            keys,
        }
    };
    links.routes().in_key_order().into_iter().map(|(number, _)| status(number)).collect()
}

/// Why this node cannot use all keys, if it cannot.
pub fn problem(core: &Core) -> Option<String> {
    if let Err(failure) = core.check_layout() {
        return Some(failure.message);
    }
    let links = core.links()?;
    let unled = links.all().iter().filter(|link| leader(core, links, link.number).is_none());
    let unled = unled.map(|link| link.number.to_string()).collect::<Vec<_>>().join(", ");
    if unled.is_empty() {
        return None;
    }
    let mut problem = format!("These partitions have no leader until a majority of their servers runs: {unled}.");
    // The remedy is the same for all of this server's replicas, so one of them is enough.
    let waiting =
        |link: &Link| Some((link.number, core.groups.get(&group_name(link.number))?.problems.of(Problem::Copied)?));
    if let Some((number, failure)) = links.all().iter().find_map(waiting) {
        problem += &format!(" Partition {number}: {failure}");
    }
    Some(problem)
}
