//! Deletes files that a server does not need: unfinished copies, and stores that were set aside as damaged. Release
//! 0.4.0 also set a store aside when its disk was full.

use std::path::Path;

use quorate_base::datadir;
use quorate_base::error::Failure;
use quorate_base::meter::Meter;
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::free_space::VolumeSpace;
use quorate_raft::consensus::log::{self, OfflineLog};
use quorate_raft::raft_types::LogId;
use quorate_raft::snapshot::{self, SnapshotDir};
use quorate_store::kv;

use super::footprint::directory;
use crate::node::core::Core;

/// Makes room in the locked data directory `node` if a start would have none. Its groups must not be running.
pub fn remove_before_start(node: &Path) {
    if !VolumeSpace::at(node).is_some_and(VolumeSpace::is_exhausted) {
        return;
    }
    let groups = datadir::groups_in(node).unwrap_or_default().into_iter().map(|name| datadir::group_dir(node, &name));
    for replica in groups.chain([node.to_owned()]).map(|dir| dir.join("group-0")).filter(|dir| dir.exists()) {
        let outcomes = [
            kv::remove_unused(&replica.join("state")),
            // Opening deletes the unfinished ones.
            SnapshotDir::open(&replica.join("snapshots")).map(drop),
            log::delete_spare_files(&replica.join("log")),
            remove_set_aside(&replica, || is_rebuildable(&replica)),
        ];
        for failure in outcomes.into_iter().filter_map(Result::err) {
            tracing::warn!("The disk is full, and some unused files cannot be deleted: {failure}");
        }
    }
}

/// Deletes the stores that `core` has set aside. Fails with `Io`.
pub async fn remove_while_running(core: &Core) -> Result<(), Failure> {
    // A consensus core starts only if snapshot and log are complete.
    let replica = directory(core);
    let running = core.raft().is_ok();
    blocking(move || remove_set_aside(&replica, || running || is_rebuildable(&replica))).await
}

/// A damaged store may hold the last of the data, unless snapshot and log are `complete`.
fn remove_set_aside(replica: &Path, complete: impl FnOnce() -> bool) -> Result<(), Failure> {
    let stores = kv::set_aside_from(&replica.join("state"))?;
    if stores.is_empty() || !complete() {
        return Ok(());
    }
    stores.iter().try_for_each(|store| {
        tracing::warn!("Deleting {}: the disk is nearly full, and snapshot and log have all data.", store.display());
        kv::remove_store(store)
    })
}

/// [`is_rebuildable`] for `core`, whose log must be closed.
pub(super) async fn can_rebuild(core: &Core) -> Result<bool, Failure> {
    let replica = directory(core);
    blocking(move || Ok(is_rebuildable(&replica))).await
}

/// Whether the newest snapshot and the closed log in `replica` are intact and leave no gap. Reads all of both.
fn is_rebuildable(replica: &Path) -> bool {
    let covered = || -> Result<bool, Failure> {
        let log = OfflineLog::read(&replica.join("log"), 0)?;
        Ok(log.purged() <= snapshot_end(replica)? && log.vote().is_some())
    };
    covered().inspect_err(|failure| tracing::warn!("The store cannot be rebuilt: {failure}")).unwrap_or(false)
}

/// Whether entries are missing between the newest snapshot and the closed log in `replica`. Fails with `Corrupt`, `Io`.
pub(super) fn has_gap(replica: &Path) -> Result<bool, Failure> {
    Ok(OfflineLog::read(&replica.join("log"), 0)?.purged() > snapshot_end(replica)?)
}

fn snapshot_end(replica: &Path) -> Result<Option<LogId>, Failure> {
    let newest = snapshot::check_all(&replica.join("snapshots"), &Meter::default())?.pop();
    Ok(newest.map(|(_, checked)| checked).transpose()?.and_then(|newest| newest.meta.last_log_id))
}
