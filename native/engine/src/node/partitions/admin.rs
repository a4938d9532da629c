//! Operator requests for partitions. Once a request is recorded in the map, it proceeds even if its caller stops
//! waiting.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use quorate_session::partitions::map::{Control, Map, Partition};
use quorate_session::partitions::placement::{self, Health};
use tokio::time::{Instant, sleep};

use super::{calls, survey};
use crate::node::core::Core;
use crate::node::membership;
use crate::node::membership::leaving;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partitions::state::links::Links;
use crate::node::peers::messages::Change;
use crate::node::space::reclaiming::members;

/// Applies a membership `change`. A server is drained before it is removed; adding it again cancels the drain. Fails as
/// [`membership::change`].
pub async fn change(core: &Arc<Core>, change: Change, deadline: Instant) -> Result<(), Failure> {
    match (change, core.links()) {
        (Change::Remove { name }, Some(links)) => remove(core, links, &name, deadline).await,
        (Change::Remove { name }, None) => leaving::remove(core, &name, deadline).await,
        (change, _) => {
            if let Change::Add { name, .. } = &change
                && core.map().is_some_and(|map| map.draining.contains(name))
            {
                order(core, Control::Drain { server: name.clone(), drains: false }, deadline).await?;
            }
            membership::change(core, change, deadline).await
        }
    }
}

async fn remove(core: &Arc<Core>, links: &Links, server: &str, deadline: Instant) -> Result<(), Failure> {
    let map = confirmed_map(core, deadline).await?;
    if calls::address(core, server).is_err() {
        return leaving::remove(core, server, deadline).await;
    }
    if survey::servers(core, links).keys().all(|other| other == server || map.draining.contains(other)) {
        return Err(refused(format!("{server:?} is the only voter remaining; the last one cannot be removed.")));
    }
    order(core, Control::Drain { server: server.into(), drains: true }, deadline).await?;
    while calls::address(core, server).is_ok() && !(server == core.config.name && core.problems.has(Problem::TakenOut))
    {
        let map = core.map().unwrap_or_else(|| map.clone());
        if !map.draining.contains(server) && calls::address(core, server).is_ok() {
            return Err(refused(format!("{server:?} was added again while it was being drained, so it stays.")));
        }
        let left = map.held_by(server);
        let late = format!(
            "{server:?} still has {left} partitions. Draining continues, and the server is removed \
         when it completes."
        );
        pause(deadline).await.ok_or(Failure::new(Code::Timeout, late))?;
    }
    leaving::leave_groups(core, server, deadline).await.map(drop)
}

/// See [`crate::node::Node::move_partition`].
pub async fn pin(core: &Arc<Core>, number: u16, servers: Vec<String>, deadline: Instant) -> Result<(), Failure> {
    let none = || Failure::invalid("This store has no partitions. Split it first.");
    let links = core.links().ok_or_else(none)?;
    let count = links.all().len();
    links.to(number).ok_or_else(|| Failure::invalid(format!("There is no partition {number}, only 1 to {count}.")))?;
    let present = || core.map().and_then(|map| map.partition(number).cloned()).unwrap_or_default();
    let map = confirmed_map(core, deadline).await?;
    if !servers.is_empty() {
        check(core, links, &map, &present(), &servers)?;
        members::check_move(core, number, &servers).await?;
    }
    order(core, Control::Pin { partition: number, servers: servers.clone() }, deadline).await?;
    loop {
        let partition = present();
        if servers.is_empty() || partition.is_settled() && partition.servers == servers {
            return Ok(());
        }
        if partition.servers != servers {
            let now = partition.servers.join(", ");
            return Err(refused(format!(
                "Partition {number} was reassigned to {now}: a server failed, or it was moved again."
            )));
        }
        let late = format!("Partition {number} has not finished moving. The move continues; see the status.");
        pause(deadline).await.ok_or(Failure::new(Code::Timeout, late))?;
    }
}

fn check(core: &Core, links: &Links, map: &Map, partition: &Partition, wanted: &[String]) -> Result<(), Failure> {
    if partition.cluster.is_none() {
        return Err(Failure::new(Code::Unavailable, "The partition is still bootstrapping; try again."));
    }
    let servers = survey::servers(core, links);
    let count = placement::replicas(map, &servers);
    if wanted.len() != count || wanted.iter().collect::<BTreeSet<_>>().len() != count {
        return Err(Failure::invalid(format!("A partition has {count} replicas: name that many distinct servers.")));
    }
    let unfit = |server: &String| match servers.get(server) {
        None => Some("is not a voter of the cluster"),
        Some(_) if map.draining.contains(server) => Some("is being removed"),
        Some(Health::Down | Health::Gone) if !partition.is_on(server) => Some("does not answer"),
        Some(_) => None,
    };
    let refusal =
        wanted.iter().find_map(|server| Some(format!("{server:?} {}; choose another server.", unfit(server)?)));
    refusal.map_or(Ok(()), |message| Err(refused(message)))
}

async fn confirmed_map(core: &Arc<Core>, deadline: Instant) -> Result<Arc<Map>, Failure> {
    loop {
        match calls::confirmed_map(core).await {
            Err(failure) if calls::is_retryable(&failure) => {
                pause(deadline)
                    .await
                    .ok_or(Failure::new(Code::Unavailable, format!("Nothing was changed. {failure}")))?;
            }
            outcome => return outcome,
        }
    }
}

async fn order(core: &Arc<Core>, control: Control, deadline: Instant) -> Result<(), Failure> {
    while let Err(failure) = calls::control(core, control.clone()).await {
        let late = format!("The change was not confirmed in time, and may still take effect. {failure}");
        pause(deadline).await.ok_or(Failure::new(Code::Timeout, late))?;
    }
    Ok(())
}

/// Waits briefly; `None` near the deadline, so that the caller can report more than a generic timeout.
async fn pause(deadline: Instant) -> Option<()> {
    sleep(calls::RETRY).await;
    (Instant::now() + calls::RETRY * 3 < deadline).then_some(())
}

fn refused(message: String) -> Failure {
    Failure::new(Code::Membership, message)
}
