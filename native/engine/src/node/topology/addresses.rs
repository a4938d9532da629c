//! Keeps members reachable when their addresses change.
//!
//! Addresses are part of the membership, and changing that takes a quorum. When a majority moves at once, the members
//! must therefore find each other first, at the addresses in their configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use quorate_base::runtime::aligned;
use quorate_raft::raft_types::{Member, StoredMembership};
use tokio::time::timeout_at;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::peers::calls::Introduce;
use crate::node::peers::messages::About;
use crate::node::peers::{Target, ask_via};

/// How long a server has to answer a probe.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the routes are checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// Who answers at `address`, whichever cluster it belongs to.
pub async fn probe(core: &Core, address: &str) -> Option<About> {
    ask_via::<Introduce>(&core.network.probes, Target::at(address), (), PROBE_TIMEOUT).await.ok()
}

/// The addresses at which the member `id` may be, starting with the one in the membership.
pub fn candidates(core: &Core, id: u64, member: &Member) -> Vec<String> {
    let mut known = vec![member.address.clone()];
    known.extend(core.config.servers.get(&member.name).cloned());
    if let Some(server) = core.parent.upgrade() {
        known.extend(server.config.servers.get(&member.name).cloned());
        let membership = server.applier.membership();
        known.extend(membership.nodes().filter(|(_, one)| one.name == member.name).map(|(_, one)| one.address.clone()));
    }
    known.extend(core.memory.incarnations.lock().of(id).map(|start| start.address.clone()));
    let mut distinct = Vec::new();
    for address in known.iter().map(|address| core.config.reach(&member.name, address).to_owned()) {
        if !address.is_empty() && !distinct.contains(&address) {
            distinct.push(address);
        }
    }
    distinct
}

/// Tells the transport where each member is, until dropped.
pub async fn route(core: &Core, raft: &RaftNode) {
    let mut metrics = raft.server_metrics();
    let mut routes = BTreeMap::new();
    let mut previous = metrics.borrow_watched().membership_config.clone();
    loop {
        let membership = metrics.borrow_watched().membership_config.clone();
        forget_departed(core, &previous, &membership);
        previous = membership.clone();
        let others = membership.nodes().filter(|(id, _)| *id != raft.node_id());
        let located = join_all(others.map(|(id, member)| locate(core, *id, member, routes.remove(id)))).await;
        routes = located.into_iter().flatten().collect();
        core.network.peers.set_routes(routes.clone());
        core.network.bulk.set_routes(routes.clone());
        core.network.forwarding.set_routes(routes.clone());
        if let Ok(Err(_)) = timeout_at(aligned::next(INTERVAL), metrics.changed()).await {
            // A core that stopped is reported by its own watch.
            return std::future::pending().await;
        }
    }
}

/// Read replicas come and go at ever new addresses, which would pile up in the connection pools and the status.
fn forget_departed(core: &Core, before: &StoredMembership, now: &StoredMembership) {
    for (_, replica) in before.nodes().filter(|(_, member)| member.is_read_replica()) {
        if now.nodes().all(|(_, member)| member.address != replica.address) {
            for pool in [&core.network.peers, &core.network.bulk, &core.network.forwarding, &core.network.probes] {
                pool.forget(core.config.reach(&replica.name, &replica.address));
            }
        }
    }
}

/// The first candidate at which the member answers; `last` is where it was.
async fn locate(core: &Core, id: u64, member: &Member, last: Option<String>) -> Option<(u64, String)> {
    let candidates = candidates(core, id, member);
    let stored = candidates.first()?;
    let connected =
        || core.network.peers.stats().iter().any(|at| at.connected && at.node == Some(id) && at.address == *stored);
    if candidates.len() == 1 || connected() {
        return Some((id, stored.clone()));
    }
    let answers = join_all(candidates.iter().map(|address| probe(core, address))).await;
    let cluster = core.identity.read().cluster;
    let is_member = |about: &Option<About>| about.as_ref().is_some_and(|one| one.node == id && one.cluster == cluster);
    let found = answers.iter().position(is_member).map(|at| candidates[at].clone());
    Some((id, found.or(last.filter(|last| candidates.contains(last))).unwrap_or_else(|| stored.clone())))
}
