//! Finds configured servers that belong to another cluster, as when each ran alone once or was restored separately.
//!
//! Clients take such servers for one cluster. So a server reports them, and refuses writes unless its own cluster has
//! more voters than there are foreign servers: of clusters that list all of each other's servers, at most one
//! takes writes. It saves them, because they may be silent after its restart.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use quorate_base::cluster_id::ClusterId;
use quorate_base::cluster_id::short;
use quorate_base::datadir::ForeignRecord;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::durable::blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::topology::addresses::probe;
use crate::node::topology::state::foreign::ForeignPeer;

/// How often servers are probed that are not connected as members.
const INTERVAL: Duration = Duration::from_secs(1);
/// A foreign server that has been silent for this long is no longer reported, unless writes are refused because of it:
/// a network fault must not let both sides write again.
const FORGET_AFTER: Duration = Duration::from_secs(10);

/// Probes the configured servers until dropped.
pub async fn watch(core: &Arc<Core>) {
    // The map of partitions names the one valid cluster of each.
    if core.config.is_partition() || core.config.peers().next().is_none() {
        core.foreign.probed.send_modify(|probed| *probed = true);
        remember(core).await;
        return std::future::pending().await;
    }
    let mut refused = false;
    loop {
        if let Some(cluster) = core.cluster() {
            join_all(core.config.peers().map(|(name, address)| check(core, cluster, name, address))).await;
        }
        core.foreign.probed.send_if_modified(|probed| !std::mem::replace(probed, true));
        let refuses = is_outnumbered(core);
        // A node that is still starting cannot tell whether it is outnumbered.
        if !refuses && voters(core) > 0 {
            core.foreign.peers.lock().retain(|_, peer| peer.seen.elapsed() < FORGET_AFTER);
        }
        if std::mem::replace(&mut refused, refuses) && !refuses {
            tracing::info!("{}This server accepts writes again.", core.config.of_group());
        }
        report(core);
        remember(core).await;
        sleep(INTERVAL).await;
    }
}

/// Saves the foreign servers if they have changed. After a failure, the next round tries again.
async fn remember(core: &Arc<Core>) {
    if core.foreign.saved.try_lock().is_none_or(|saved| *saved == core.foreign.clusters()) {
        return;
    }
    let saving = core.clone();
    // A disk that hangs must not stop the probes.
    if let Ok(Err(failure)) = timeout(INTERVAL, blocking(move || save(&saving))).await
        && let Some(line) = core.problems.said.line("foreign", format!("Cannot save the foreign servers: {failure}"))
    {
        tracing::warn!("{}{line}", core.config.of_group());
    }
}

fn save(core: &Core) -> Result<(), Failure> {
    let mut saved = core.foreign.saved.lock();
    let Some(cluster) = core.cluster() else { return Ok(()) };
    let record = ForeignRecord { cluster, peers: core.foreign.clusters() };
    let disk: &dyn Disk = match &core.surroundings {
        Some(around) => around.disk.as_ref(),
        None => &OsDisk,
    };
    record.save(disk, &core.config.data_dir)?;
    *saved = record.peers;
    Ok(())
}

async fn check(core: &Core, ours: ClusterId, name: &str, address: &str) {
    if core.network.peers.reaches_member(address) {
        core.foreign.peers.lock().remove(name);
        return core.network.probes.forget(address);
    }
    let Some(about) = probe(core, address).await else { return };
    // An unrelated server may have taken over the address of a former member.
    let related = about.name == name || about.servers.iter().any(|(_, listed)| listed == core.config.address());
    let mut peers = core.foreign.peers.lock();
    match about.cluster.filter(|cluster| related && *cluster != ours) {
        Some(cluster) => {
            peers.insert(name.into(), ForeignPeer { address: address.into(), cluster, seen: Instant::now() })
        }
        None => peers.remove(name),
    };
}

fn report(core: &Core) {
    let Some(failure) = problem(core) else { return core.problems.clear(Problem::ForeignPeers) };
    if core.problems.of(Problem::ForeignPeers).is_none_or(|before| before.message != failure.message) {
        tracing::error!("{}{failure}", core.config.of_group());
    }
    core.problems.set(Problem::ForeignPeers, failure);
}

fn problem(core: &Core) -> Option<Failure> {
    let describe = |(name, peer): (&String, &ForeignPeer)| {
        format!("{name} at {} belongs to another cluster ({})", peer.address, short(&peer.cluster))
    };
    let peers: Vec<String> = core.foreign.peers.lock().iter().map(describe).collect();
    let ours = short(&core.cluster().filter(|_| !peers.is_empty())?);
    let effect = if is_outnumbered(core) { ", so this server refuses writes" } else { "" };
    let message = format!(
        "This server belongs to cluster {ours}, but {}{effect}. Choose the cluster to keep. Stop each server of the \
         others, move its data directory aside, and start it with JOIN=true (:join? true). If the clusters are meant \
         to be separate, restart their servers without each other in CLUSTER (:servers).",
        peers.join(" and ")
    );
    Some(Failure::new(Code::Unavailable, message))
}

/// The voters of this node's cluster; none while they are not known.
fn voters(core: &Core) -> usize {
    core.running.read().as_ref().map_or(0, |running| running.raft.voter_ids().count())
}

fn is_outnumbered(core: &Core) -> bool {
    let foreign: Vec<String> = core.foreign.peers.lock().keys().cloned().collect();
    if foreign.is_empty() {
        return false;
    }
    let Ok(raft) = core.raft() else { return false };
    let membership = raft.server_metrics().borrow_watched().membership_config.clone();
    let voters = membership.voter_ids().filter_map(|id| membership.get_node(&id));
    // A node that has yet to join knows no voters.
    (1..=foreign.len()).contains(&voters.filter(|voter| !foreign.contains(&voter.name)).count())
}

/// Why writes are refused, if they are. Groups and partitions refuse them together with their server.
pub fn refusal(core: &Core) -> Option<Failure> {
    if is_outnumbered(core) { problem(core) } else { refusal(&*core.parent.upgrade()?) }
}

/// Waits for the first probes if they could lead to a [`refusal`], so that no write gets in ahead of them.
pub async fn first_probes(core: &Core) {
    let server = core.parent.upgrade();
    for one in [Some(core), server.as_deref()].into_iter().flatten() {
        if one.config.peers().count() >= voters(one) {
            drop(one.foreign.probed.subscribe().wait_for(|probed| *probed).await);
        }
        // Groups and partitions may be ready before their server knows the voters.
        while one.raft().is_err() && !one.foreign.peers.lock().is_empty() {
            sleep(one.partition_poll_interval()).await;
        }
    }
}
