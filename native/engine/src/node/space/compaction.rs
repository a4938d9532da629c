//! Compacts a server on request: the snapshot, store and log of the node and of its replicas of partitions.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::datadir;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::meter::Phase;
use quorate_base::runtime::durable::blocking;
use quorate_session::partitions::group_name;

use crate::node::apply::snapshots::Compacting;
use crate::node::core::Core;
use crate::node::space::reclaiming::steps::{self, PURGE_TIMEOUT, wait_until};

/// How long to wait for a node that is still starting.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Answers `ticket` as [`crate::node::Node::compact`] describes.
pub async fn serve(core: Arc<Core>, ticket: u64) {
    let running = &core.snapshots.compacting;
    if running.lock().is_some() {
        let busy = Failure::new(Code::Overloaded, "This server is already being compacted; wait until it is done.");
        return core.answer(ticket, Err(busy));
    }
    *running.lock() = Some(Compacting { group: None, phase: Phase::new("snapshot", 0, 0) });
    let outcome = compact(&core).await;
    *running.lock() = None;
    core.answer(ticket, outcome);
}

/// The progress of a compaction, or else of a backup or a snapshot.
pub fn progress(core: &Arc<Core>) -> Option<Phase> {
    let Some(Compacting { group, phase }) = core.snapshots.compacting.lock().clone() else {
        return core.snapshots.backup.read().or_else(|| core.snapshots.directory().meter().read());
    };
    let group = group.map_or(Some(core.clone()), |name| core.groups.get(&name));
    let measured = group.and_then(|group| {
        let store = group.reader.as_ref()?.usage().compaction.map(|at| Phase::new("store", at.done, at.total));
        [store, group.snapshots.directory().meter().read()].into_iter().flatten().find(|one| one.name == phase.name)
    });
    Some(measured.map_or(phase, |Phase { done, total, .. }| Phase { done, total, ..phase }))
}

async fn compact(core: &Arc<Core>) -> Outcome {
    if !core.is_store() {
        return Err(Failure::invalid("Only a key-value store can be compacted; take a snapshot instead."));
    }
    wait_until(core, START_TIMEOUT, || is_running(core)).await?;
    if !steps::has_started(core) {
        return Err(core.not_ready());
    }
    let groups = running_groups(core);
    let before = disk_bytes(&groups).await?;
    let report = |name, part, group: &Core| {
        let phase = Phase { part, parts: groups.len(), ..Phase::new(name, 0, 0) };
        *core.snapshots.compacting.lock() = Some(Compacting { group: group.config.group.clone(), phase });
    };
    for (part, group) in (1..).zip(&groups) {
        match compact_group(group, |name| report(name, part, group)).await {
            // The partition has moved to another server.
            Err(_) if group.is_closing() && !core.is_closing() => {}
            compacted => compacted?,
        }
    }
    report("log", groups.len(), core);
    let purged = || groups.iter().all(|group| group.raft().is_err() || !group.snapshots.is_reclaiming());
    wait_until(core, PURGE_TIMEOUT, purged).await?;
    core.space.wanted.notify_one();
    Ok([before.to_le_bytes(), disk_bytes(&groups).await?.to_le_bytes()].concat().into())
}

/// Whether the node runs, with all the replicas that are assigned to it.
fn is_running(core: &Arc<Core>) -> bool {
    running_groups(core).len() > core.map().map_or(0, |map| map.held_by(&core.config.name))
}

fn running_groups(core: &Arc<Core>) -> Vec<Arc<Core>> {
    let replicas = core.all_links().filter_map(|link| core.groups.get(&group_name(link.number)));
    replicas.chain([core.clone()]).filter(|group| steps::has_started(group)).collect()
}

/// The snapshot comes first, since that frees space for the store's copy.
async fn compact_group(group: &Arc<Core>, report: impl Fn(&'static str)) -> Result<(), Failure> {
    report("snapshot");
    steps::renew_snapshot(group).await?;
    report("store");
    steps::compact_store(group).await
}

async fn disk_bytes(groups: &[Arc<Core>]) -> Result<u64, Failure> {
    let directories: Vec<_> = groups.iter().map(|group| group.config.data_dir.join("group-0")).collect();
    blocking(move || directories.iter().map(|directory| datadir::bytes_in(directory)).sum()).await
}
