//! Polls all servers for their replicas: for the status, for placement, and to detect a new leader when the old one
//! hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_base::error::Failure;
use quorate_session::partitions::placement::{Health, Servers};
use tokio::time::{Instant, MissedTickBehavior};

use super::calls;
use crate::node::core::Core;
use crate::node::partition_service::Request;
use crate::node::partitions::state::links::{Heard, Links, Report};
use crate::node::partitions::state::split_report::SplitReport;
use crate::node::peers::messages::decode;
use crate::node::report::partitions::{is_fresh, leader};

/// Asks each server twice in an election timeout, unless it has yet to answer. Runs until dropped.
pub async fn run(core: &Arc<Core>, links: &Links) {
    let mut tick = tokio::time::interval(core.partition_poll_interval());
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asked = BTreeSet::new();
    let mut answers = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(server) = answers.next() => drop(asked.remove(&server)),
            _ = tick.tick() => {
                links.exports.expire();
                let unasked = members(core, links).into_iter().filter(|server| asked.insert(server.clone()));
                answers.extend(unasked.map(|server| ask(core, links, server)));
            }
        }
    }
}

/// The names of the members that may hold partitions. Drops the reports of all others.
fn members(core: &Core, links: &Links) -> BTreeSet<String> {
    let members = core.applier.membership();
    let holders = members.nodes().filter(|(_, one)| !one.is_read_replica());
    let names: BTreeSet<String> = holders.map(|(_, one)| one.name.clone()).collect();
    let mut heard = links.heard.lock();
    heard.retain(|server, _| names.contains(server));
    for name in &names {
        heard.entry(name.clone()).or_insert_with(|| Heard {
            at: Instant::now(),
            replicas: None,
            splits: SplitReport::default(),
        });
    }
    names
}

async fn fetch(core: &Arc<Core>, server: &str) -> Result<(BTreeMap<u16, Report>, SplitReport), Failure> {
    decode(&calls::call(core, server, Request::Reports, core.call_timeout()).await?)
}

async fn ask(core: &Arc<Core>, links: &Links, server: String) -> String {
    let fetched = fetch(core, &server).await;
    // Otherwise an idle link would keep a dead leader, and the next transaction would lock keys in vain.
    let leads = |number| fetched.as_ref().is_ok_and(|(all, _)| all.get(&number).is_some_and(|report| report.leads));
    links.all().iter().filter(|link| !leads(link.number)).for_each(|link| link.doubt(&server));
    // A failure shows in the age of the last report.
    let Ok((replicas, splits)) = fetched else { return server };
    let led: Vec<u16> = replicas.iter().filter(|(_, report)| report.leads).map(|(number, _)| *number).collect();
    links.heard.lock().insert(server.clone(), Heard { at: Instant::now(), replicas: Some(replicas), splits });
    // Without a matching map, a partition number may denote different keys here.
    for link in led.into_iter().filter_map(|number| core.map().and(links.to(number))) {
        if let Some((leader, report)) = leader(core, links, link.number).filter(|(leader, _)| *leader == server) {
            link.heard.fetch_max(report.revision, Ordering::AcqRel);
            link.leader.send_if_modified(|known| known.replace(leader).as_ref() != Some(&server));
        }
    }
    server
}

/// The voters of the cluster, and whether they answer.
pub fn servers(core: &Core, links: &Links) -> Servers {
    let members = core.applier.membership();
    let heard = links.heard.lock();
    let health = |name: &str| match heard.get(name) {
        Some(heard) if is_fresh(core, heard) => Health::Up,
        Some(heard) if heard.at.elapsed() > Duration::from_millis(core.config.replace_after_ms) => Health::Gone,
        _ => Health::Down,
    };
    let voters = members.voter_ids().filter_map(|id| members.get_node(&id));
    voters.map(|member| (member.name.clone(), health(&member.name))).collect()
}
