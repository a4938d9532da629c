//! Gives disk space back while a server is short of it.
//!
//! Each step frees space for the next: the log behind the snapshot, then the snapshot and the rest of the log, then the
//! store. A step that has no space for its new copy deletes the old one first ([`last_resort`]).

pub mod fetch;
mod footprint;
pub mod last_resort;
pub mod leftovers;
pub mod members;
mod setback;
pub mod steps;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_raft::raft_types::LogId;
use tokio::time::{Instant, sleep, timeout};

use self::footprint::{Footprint, live_bytes};
use self::setback::Setback;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::space::state::reclaiming::LastResort;

const INTERVAL: Duration = Duration::from_secs(1);
/// After a failure, the wait is this multiple of the time that the attempt took, within these bounds.
const RETRY_FACTOR: u32 = 4;
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(120));
/// How long a group waits for its turn. The one before it may be waiting for space itself.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to look for stores that were set aside.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How long a replica has been stuck before it asks the others for a smaller state, and how often it asks.
const STUCK: Duration = Duration::from_secs(3);
/// A step must free this share of what it copies, which keeps the work linear.
const GAIN_SHARE: u64 = 20;
/// With less free space than this, or than half the reserve, a smaller gain will do.
const URGENT_BYTES: u64 = 32 << 20;

/// Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    if core.config.snapshots {
        // Separate, because a step can wait for a store that only another member's state gets going again.
        tokio::join!(reclaim(core), watch(core));
    }
    pending().await
}

async fn reclaim(core: &Arc<Core>) {
    let mut reclaimer = Reclaimer::default();
    let mut before = 0;
    let mut compactions = 0;
    // The deletes may precede a restart.
    let snapshot_bytes = core.applier.progress.borrow().snapshot_bytes;
    core.reclaiming.peak.store(snapshot_bytes.max(live_bytes(core)), Ordering::Relaxed);
    loop {
        aligned::tick(INTERVAL).await;
        let live = live_bytes(core);
        let finished = core.reader.as_ref().map_or(0, |store| store.usage().compactions);
        if std::mem::replace(&mut compactions, finished) != finished {
            core.reclaiming.peak.store(0, Ordering::Relaxed);
        }
        core.reclaiming.peak.fetch_max(live, Ordering::Relaxed);
        let deleting = std::mem::replace(&mut before, live) > live + live / 100;
        let begun = Instant::now();
        let outcome = if core.space.is_short() { reclaimer.round(core, deleting).await } else { Ok(()) };
        *core.reclaiming.obstacle.lock() = outcome.clone().err();
        if let Err(failure) = outcome {
            retry_later(core, &failure, begun).await;
        }
    }
}

async fn retry_later(core: &Core, failure: &Failure, begun: Instant) {
    if let Some(line) = core.problems.said.line("reclaiming", format!("Cannot reclaim disk space yet: {failure}")) {
        tracing::warn!("{}{line}", core.config.of_group());
    }
    sleep((begun.elapsed() * RETRY_FACTOR).clamp(RETRY.0, RETRY.1)).await;
}

/// What has been done, so that it is not repeated without a gain.
#[derive(Default)]
struct Reclaimer {
    swept: Option<Instant>,
    /// The snapshot behind which the log was purged.
    purged: Option<LogId>,
    /// The gains that were still estimated after the last snapshot and compaction, and so are not real.
    snapshot_residue: u64,
    store_residue: u64,
    setback: Option<Setback>,
}

impl Reclaimer {
    async fn round(&mut self, core: &Arc<Core>, deleting: bool) -> Result<(), Failure> {
        if self.swept.is_none_or(|at| at.elapsed() >= SWEEP_INTERVAL) && steps::has_started(core) {
            self.swept = Some(Instant::now());
            leftovers::remove_while_running(core).await?;
        }
        let snapshot = core.applier.progress.borrow().snapshot_log_id;
        if snapshot > self.purged && core.raft().is_ok() {
            steps::purge_log(core).await?;
            self.purged = snapshot;
        }
        let urgent = steps::is_stuck(core)
            || core.space.free_bytes().is_some_and(|free| free < URGENT_BYTES.min(core.space.reserve_bytes() / 2));
        if (deleting && !urgent) || !steps::has_started(core) || core.problems.has(Problem::Machine) {
            return Ok(());
        }
        let found = Footprint::of(core).await?;
        let least = found.gain_min.max(if urgent { 0 } else { found.live / GAIN_SHARE });
        self.snapshot_residue = self.snapshot_residue.min(found.snapshot_gain());
        self.store_residue = self.store_residue.min(found.store_gain());
        // A last resort interrupts the service, so it waits until writes are at stake.
        let pressing = core.space.assessment().is_some_and(|latest| latest.missing_bytes > 0);
        let snapshot = found.snapshot_gain() >= self.snapshot_residue + least;
        let idle = core.reader.as_ref().is_some_and(|store| store.usage().compaction.is_none());
        let due = match snapshot {
            true => pressing || found.fits_snapshot(),
            false => idle && found.store_gain() >= self.store_residue + least && (pressing || found.fits_store()),
        };
        if !due {
            return Ok(());
        }
        self.setback.as_mut().map_or(Ok(()), |setback| setback.check(&found))?;
        let pauses = || core.reclaiming.pauses.load(Ordering::Relaxed);
        let before = pauses();
        let outcome = self.rewrite(core, snapshot).await;
        let previous = self.setback.take();
        // The other failures pass by themselves, or cost nothing.
        let failure = outcome.clone().err().filter(|failure| failure.code == Code::Io && pauses() > before);
        self.setback = failure.map(|failure| Setback::new(failure, &found, previous));
        outcome
    }

    /// Renews the `snapshot`, or else compacts the store.
    async fn rewrite(&mut self, core: &Arc<Core>, snapshot: bool) -> Result<(), Failure> {
        let server = core.parent.upgrade().unwrap_or_else(|| core.clone());
        let _turn = timeout(TURN_TIMEOUT, server.reclaiming.turn.lock()).await;
        if snapshot {
            steps::renew_snapshot(core).await?;
            steps::purge_log(core).await?;
            self.snapshot_residue = Footprint::of(core).await?.snapshot_gain();
            self.purged = core.applier.progress.borrow().snapshot_log_id;
        } else {
            steps::compact_store(core).await?;
            self.store_residue = Footprint::of(core).await?.store_gain();
        }
        core.space.wanted.notify_one();
        Ok(())
    }
}

/// Reports what has no space. A replica that is stuck for lack of it cannot even log the deletes that would help, so it
/// takes another member's state once that fits.
async fn watch(core: &Arc<Core>) {
    let mut stuck_since = None;
    let mut unfetched = None::<Failure>;
    loop {
        aligned::tick(INTERVAL).await;
        // Even a store without partitions has exports: its streamed backups.
        core.applier.links.exports.expire();
        let lack = core.reader.as_ref().and_then(|store| store.lack_of_room());
        let lack = lack.or_else(|| core.snapshots.directory().lack_of_room());
        let stuck = core.is_store() && (lack.is_some() || steps::is_down(core));
        // Only this says how much the others must delete.
        let lack = unfetched.clone().filter(|failure| stuck && failure.code == Code::Io).or(lack);
        match lack.or_else(|| core.reclaiming.obstacle.lock().clone().filter(|_| core.space.is_short())) {
            Some(failure) => core.problems.set(Problem::Headroom, failure),
            None => core.problems.clear(Problem::Headroom),
        }
        let begun = Instant::now();
        // The core of a full server keeps restarting, and looks healthy in between.
        if stuck {
            if begun - *stuck_since.get_or_insert(begun) >= STUCK {
                stuck_since = None;
                unfetched = fetch_if_it_fits(core).await.err();
                if let Some(failure) = &unfetched {
                    retry_later(core, failure, begun).await;
                }
            }
        } else if !core.space.is_short() {
            (stuck_since, unfetched) = (None, None);
        }
    }
}

async fn fetch_if_it_fits(core: &Arc<Core>) -> Result<(), Failure> {
    if fetch::is_due(core).await? { last_resort::order(core, LastResort::Fetch).await } else { Ok(()) }
}
