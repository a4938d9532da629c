//! Learns the zones of the other servers. A zone is configuration, not replicated state, so a restart can change it.
//!
//! A server asks the others once it has a zone or has been told of one, and its question carries its own. A cluster
//! without zones therefore sends nothing.

use std::collections::BTreeSet;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_base::error::Failure;
use quorate_session::config::check_zone;
use quorate_session::partitions::placement::{Health, Servers, Zones};
use quorate_session::partitions::zones::{self, ZoneStatus};
use tokio::time::{Instant, MissedTickBehavior};

use crate::node::core::Core;
use crate::node::peers::members::Contact;
use crate::node::peers::{Call, Kind, Target, members};

/// Asks each server twice in an election timeout, unless it has yet to answer. Runs until dropped.
pub async fn run(core: &Core) {
    if core.config.group.is_some() {
        return std::future::pending().await;
    }
    let mut heard = core.applier.links.zones.subscribe();
    let mut tick = tokio::time::interval(core.partition_poll_interval());
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asked = BTreeSet::new();
    let mut answers = FuturesUnordered::new();
    loop {
        let in_use = !known(core).is_empty();
        tokio::select! {
            biased;
            Some(server) = answers.next() => drop(asked.remove(&server)),
            _ = tick.tick(), if in_use => {
                let others = others(core);
                let is_member = |name: &String| others.iter().any(|member| member.name == *name);
                core.applier.links.zones.send_modify(|heard| heard.retain(|name, _| is_member(name)));
                let unasked = others.into_iter().filter(|member| asked.insert(member.name.clone()));
                answers.extend(unasked.map(|member| ask(core, member)));
            }
            _ = heard.changed(), if !in_use => {}
        }
    }
}

/// The other members that vote, or may come to.
fn others(core: &Core) -> Vec<Contact> {
    members::other_servers(&core.config, &core.applier.membership())
}

async fn ask(core: &Core, member: Contact) -> String {
    let target = Target::at(&member.address);
    let response = core.network.ask::<ExchangeZones>(target, core.config.zone.clone(), core.call_timeout());
    if let Err(failure) = response.await.and_then(|zone| note(core, &member.name, zone)) {
        tracing::trace!("{} did not report its zone: {failure}", member.name);
    }
    member.name
}

/// Tells a server this one's zone, and returns that server's.
pub struct ExchangeZones;

impl Call for ExchangeZones {
    const KIND: Kind = Kind::Zone;
    type Request = Option<String>;
    type Response = Option<String>;
}

/// Answers [`ExchangeZones`] from the server `from`.
pub fn answer(core: &Core, from: &str, zone: Option<String>) -> Result<Option<String>, Failure> {
    if others(core).iter().any(|member| member.name == from) {
        note(core, from, zone)?;
    }
    Ok(core.config.zone.clone())
}

fn note(core: &Core, server: &str, zone: Option<String>) -> Result<(), Failure> {
    zone.as_deref().map_or(Ok(()), check_zone)?;
    core.applier.links.zones.send_modify(|heard| drop(heard.insert(server.to_owned(), (zone, Instant::now()))));
    Ok(())
}

/// The zones that the servers reported last, including this one's.
pub fn known(core: &Core) -> Zones {
    let heard = core.applier.links.zones.borrow();
    let others = heard.iter().map(|(server, (zone, _))| (server, zone));
    let all = others.chain([(&core.config.name, &core.config.zone)]);
    all.filter_map(|(server, zone)| Some((server.clone(), zone.clone()?))).collect()
}

fn has_answered(core: &Core, server: &str) -> bool {
    let is_recent = |(_, at): &(Option<String>, Instant)| at.elapsed() <= core.call_timeout() * 3 / 2;
    server == core.config.name || core.applier.links.zones.borrow().get(server).is_some_and(is_recent)
}

/// [`known`], unless one of `servers` has just arrived or returned, and has yet to report its zone.
pub fn current(core: &Core, servers: &Servers) -> Option<Zones> {
    let mut up = servers.iter().filter(|(_, health)| **health == Health::Up);
    Some(known(core)).filter(|zones| zones.is_empty() || up.all(|(server, _)| has_answered(core, server)))
}

/// Whether the cluster survives the loss of a zone. `None` for a group, and if no voter has a zone.
pub fn status(core: &Core) -> Option<ZoneStatus> {
    let zones = Some(known(core)).filter(|zones| !zones.is_empty() && core.config.group.is_none())?;
    let members = core.applier.membership();
    let voters = members.voter_ids().filter_map(|id| members.get_node(&id));
    let health = |server: &str| if has_answered(core, server) { Health::Up } else { Health::Down };
    let voters = voters.map(|member| (member.name.clone(), health(&member.name))).collect();
    zones::assess(&voters, &zones, core.map().as_deref())
}
