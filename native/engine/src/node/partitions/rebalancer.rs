//! Runs on the cluster's leader: bootstraps the map, applies [`placement`] decisions, and removes drained servers.

use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_session::partitions::map::{Control, Map};
use quorate_session::partitions::placement::{self, Health, Servers, Zones};
use tokio::time::{Instant, sleep};

use super::{calls, survey};
use crate::node::core::Core;
use crate::node::membership;
use crate::node::partitions::state::links::Links;
use crate::node::peers::messages::Change;
use crate::node::topology::zones;

/// Runs until dropped.
pub async fn run(core: &Arc<Core>, links: &Links) {
    let mut since = Instant::now();
    loop {
        sleep(core.partition_poll_interval()).await;
        if !core.leads() || core.check_layout().is_err() {
            since = Instant::now();
            continue;
        }
        let servers = survey::servers(core, links);
        // A new leader may have been isolated until now, and wrongly consider the others dead.
        if since.elapsed() < core.call_timeout() && servers.values().any(|health| *health != Health::Up) {
            continue;
        }
        let Some(zones) = zones::current(core, &servers) else { continue };
        let done = match core.map() {
            Some(map) => place(core, &map, &servers, &zones).await,
            None => bootstrap(core, &servers, &zones).await,
        };
        if let Err(failure) = done {
            tracing::debug!("The partition map could not be updated: {failure}");
        }
    }
}

async fn bootstrap(core: &Arc<Core>, servers: &Servers, zones: &Zones) -> Result<(), Failure> {
    let up: Vec<String> = servers.keys().filter(|server| servers[*server] == Health::Up).cloned().collect();
    let Some(layout) = core.config.partitions.as_ref().filter(|_| up.len() * 2 > servers.len()) else { return Ok(()) };
    let founders = if up.len() >= layout.replicas { up } else { servers.keys().cloned().collect() };
    calls::control(core, Control::Bootstrap(placement::first(layout, &founders, zones))).await.map(drop)
}

async fn place(core: &Arc<Core>, map: &Map, servers: &Servers, zones: &Zones) -> Result<(), Failure> {
    if let Some(control) = placement::next(map, servers, zones) {
        return calls::control(core, control).await.map(drop);
    }
    let Some(server) = map.draining.iter().find(|server| map.held_by(server) == 0).cloned() else { return Ok(()) };
    if calls::address(core, &server).is_ok() {
        let deadline = Instant::now() + core.call_timeout();
        membership::change_here(core, Change::Remove { name: server.clone() }, deadline).await?;
    }
    calls::control(core, Control::Drain { server, drains: false }).await.map(drop)
}
