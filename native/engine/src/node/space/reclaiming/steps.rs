//! The steps that give space back, for a server that is short of it and for a requested compaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::footprint::Footprint;
use super::last_resort;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::space::state::reclaiming::LastResort;

/// openraft postpones a purge while it sends the entries to a follower. The purge then completes in the background.
pub const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);

/// Whether the consensus core has stopped because the disk is full, or has no room for the snapshot that it needs.
pub fn is_down(core: &Core) -> bool {
    let lacks_space = core.space.is_short() || core.snapshots.directory().lack_of_room().is_some();
    lacks_space && core.problems.of(Problem::Consensus).is_some_and(|failure| failure.code == Code::Io)
}

/// Whether the log or the store has no space for what it must write.
pub fn is_stuck(core: &Core) -> bool {
    is_down(core) || core.reader.as_ref().is_some_and(|store| store.lack_of_room().is_some())
}

/// Whether the consensus core runs, or would if it had space.
pub fn has_started(core: &Core) -> bool {
    core.raft().is_ok() || is_down(core)
}

/// Deletes the log behind the current snapshot, with the entries for lagging followers. Fails only with `Closed`.
pub async fn purge_log(core: &Core) -> Result<(), Failure> {
    let snapshot = core.applier.progress.borrow().snapshot_log_id;
    core.snapshots.reclaim_log(snapshot, true);
    wait_until(core, PURGE_TIMEOUT, || !core.snapshots.is_reclaiming() || core.raft().is_err()).await
}

/// Takes a snapshot and starts to purge the log behind it, unless it has neither space nor anything to gain. Fails as a
/// snapshot does.
pub async fn renew_snapshot(core: &Arc<Core>) -> Result<(), Failure> {
    let found = measure(core, Footprint::fits_snapshot).await?;
    if !is_ordinary(core, &found) && found.snapshot_gain() < found.gain_min {
        return Ok(());
    }
    match take_snapshot(core, &found).await {
        // The store is stuck before the snapshot, so rebuilding it is the only way on.
        Err(Failure { code: Code::Unavailable, .. }) if is_stuck(core) && !is_down(core) => {
            last_resort::order(core, LastResort::Store).await
        }
        outcome => outcome,
    }
}

/// Whether a snapshot can be taken in the usual way.
fn is_ordinary(core: &Core, found: &Footprint) -> bool {
    !core.is_store() || found.room.is_none() || (found.fits_snapshot() && !is_stuck(core))
}

async fn take_snapshot(core: &Arc<Core>, found: &Footprint) -> Result<(), Failure> {
    if is_ordinary(core, found) {
        let raft = core.raft().map_err(|starting| core.problems.of(Problem::Consensus).unwrap_or(starting))?;
        let snapshot = core.snapshots.newest(&raft).await?;
        core.snapshots.reclaim_log(snapshot.meta.last_log_id, true);
        return Ok(());
    }
    if core.config.pins_history() {
        let message = "There is no room for a snapshot beside the history that :keep-history retains. Add disk space, \
                       or set :disk-reserve-bytes, which lets the server drop that history.";
        return Err(Failure::new(Code::Io, message));
    }
    found.check_snapshot(found.history)?;
    last_resort::order(core, LastResort::Snapshot).await
}

/// Rewrites the store, unless it has neither space nor anything to gain. Fails as
/// [`quorate_store::kv::KvReader::compact`].
pub async fn compact_store(core: &Arc<Core>) -> Result<(), Failure> {
    let Some(store) = &core.reader else { return Ok(()) };
    let found = measure(core, Footprint::fits_store).await?;
    if found.fits_store() {
        let (done, compacted) = oneshot::channel();
        store.compact(Box::new(move |outcome| drop(done.send(outcome))));
        compacted.await.map_err(|_| Failure::closed())??;
    } else if found.store_gain() >= found.gain_min {
        // Replaying the deleted writes would bring their garbage back.
        if found.has_stale_snapshot()
            && let Err(failure) = take_snapshot(core, &found).await
        {
            tracing::debug!("The store is rebuilt from an older snapshot: {failure}");
        }
        last_resort::order(core, LastResort::Store).await?;
    }
    core.reclaiming.peak.store(0, Ordering::Relaxed);
    Ok(())
}

/// Purges the log first if that is needed for `fits`.
async fn measure(core: &Core, fits: fn(&Footprint) -> bool) -> Result<Footprint, Failure> {
    let found = Footprint::of(core).await?;
    if fits(&found) {
        return Ok(found);
    }
    purge_log(core).await?;
    Footprint::of(core).await
}

/// Waits up to `timeout` for `condition`. Fails only with `Closed`.
pub async fn wait_until(core: &Core, timeout: Duration, condition: impl Fn() -> bool) -> Result<(), Failure> {
    let deadline = Instant::now() + timeout;
    while !core.is_closing() {
        if condition() || Instant::now() >= deadline {
            return Ok(());
        }
        sleep(POLL).await;
    }
    Err(Failure::closed())
}
