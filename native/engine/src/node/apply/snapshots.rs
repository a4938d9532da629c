//! Decides when to take a snapshot, tells openraft about it, and purges the log behind it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::LOG_KEEP_BYTES_MAX;
use quorate_base::meter::{Meter, Phase};
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::backoff::Backoff;
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::{aligned, watch};
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::LogId;
use quorate_raft::snapshot::{OpenSnapshot, SnapshotDir};
use quorate_session::config::NodeConfig;
use tokio::sync::{MutexGuard, Notify};
use tokio::time::Instant;

use crate::node::apply::apply_queue::{FrozenState, Work};
use crate::node::apply::freezing;
use crate::node::apply::machine_code::no_initial_state;
use crate::node::apply::raft_node::RaftNode;
use crate::node::apply::shared::{Progress, Shared};
use crate::node::apply::snapshot_policy::{Shrinkage, is_due};
use crate::node::monitoring::state::problems::Problem;

/// The wait after a snapshot has failed.
const RETRY: Backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(60) };
/// Entries are purged at least this long after they were applied.
const PURGE_MARGIN: Duration = Duration::from_secs(1);
/// How much of the log to keep behind a snapshot, in multiples of the snapshot's size: a member that lags further gets the
/// snapshot sooner than the entries.
const KEEP_SNAPSHOTS: u64 = 8;
/// The distance between two marks in the log: limits in bytes are kept with this precision.
const MARK_BYTES: u64 = 2 << 20;
/// How often to check whether a snapshot is due.
const LOOK: Duration = Duration::from_millis(100);
/// After this long without changes the purge has caught up, and checks are [`IDLE_INTERVAL`] apart.
const IDLE_AFTER: Duration = Duration::from_secs(3);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Takes snapshots, one at a time.
pub struct Snapshots {
    directory: SnapshotDir,
    shared: Arc<Shared>,
    /// Whether the machine can write snapshots.
    possible: bool,
    /// Held while one is being taken.
    busy: tokio::sync::Mutex<()>,
    reclaim: Mutex<Option<Reclaim>>,
    reclaim_requested: Notify,
    /// The requested compaction, while it runs.
    pub compacting: Mutex<Option<Compacting>>,
    /// The progress of a backup of partitions.
    pub backup: Meter,
}

/// What a compaction is working on.
#[derive(Clone)]
pub struct Compacting {
    /// The group; `None` for the node's own.
    pub group: Option<String>,
    /// The phase, without byte counts.
    pub phase: Phase,
}

/// See [`Snapshots::reclaim_log`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct Reclaim {
    upto: u64,
    everything: bool,
}

impl Snapshots {
    /// For the machine behind `shared`, into `directory`; `possible` says whether that machine can write snapshots.
    pub fn new(directory: SnapshotDir, shared: Arc<Shared>, possible: bool) -> Snapshots {
        let (busy, reclaim, compacting, backup) = Default::default();
        Snapshots { directory, shared, possible, busy, reclaim, reclaim_requested: Notify::new(), compacting, backup }
    }

    /// Whether a snapshot is being written.
    pub fn is_busy(&self) -> bool {
        self.busy.try_lock().is_err()
    }

    /// Takes one now and returns its user-visible index when it is durable. When nothing was applied since the last,
    /// that one's index. A failure shows in the status until one succeeds. Fails with `Io`, `StateMachine`, `Closed`.
    pub async fn take(&self, raft: &RaftNode) -> Result<u64, Failure> {
        self.newest(raft).await.map(|open| open.index)
    }

    /// As [`Snapshots::take`], but returns the snapshot. It covers everything that was applied before the call.
    pub async fn newest(&self, raft: &RaftNode) -> Result<OpenSnapshot, Failure> {
        if !self.possible {
            return Err(Failure::new(
                Code::StateMachine,
                "This state machine has no snapshots; its whole log is kept.",
            ));
        }
        // The status already has the cause, and the state machine would not answer.
        self.shared.service.stopped().map_or(Ok(()), Err)?;
        let open = self.write().await.inspect_err(|failure| self.report(failure))?;
        self.shared.problems.clear(Problem::Snapshot);
        // Only now may the log be purged.
        raft.trigger().snapshot().await.map_err(|_| Failure::closed())?;
        Ok(open)
    }

    fn report(&self, failure: &Failure) {
        if failure.code != Code::Closed && *failure != no_initial_state() {
            tracing::error!("Cannot take a snapshot: {failure}");
            self.shared.problems.set(Problem::Snapshot, failure.clone());
        }
    }

    /// Writes a `state` for which the applying thread is waiting. A failure shows in the status.
    pub async fn write_frozen(&self, mut state: FrozenState) {
        // Not under `busy`, whose holder may be waiting for the applying thread.
        let write = async {
            state.view.ready().await?;
            freezing::write_exactly(&self.shared, state, self.directory.clone()).await
        };
        match write.await {
            Ok(open) => self.shared.has_snapshot(&open),
            Err(failure) => self.report(&failure),
        }
    }

    /// No snapshot is taken while the guard lives.
    pub async fn suspend(&self) -> MutexGuard<'_, ()> {
        self.busy.lock().await
    }

    /// The directory of the snapshots.
    pub fn directory(&self) -> SnapshotDir {
        self.directory.clone()
    }

    /// Makes sure that a snapshot covers everything up to `begins`, where the log begins: openraft relies on it, and other
    /// members may need it. Fails as [`Snapshots::take`].
    pub async fn cover(&self, begins: Option<LogId>) -> Result<(), Failure> {
        let directory = self.directory.clone();
        let latest = blocking(move || directory.latest()).await?;
        if latest.and_then(|latest| latest.meta.last_log_id) >= begins {
            return Ok(());
        }
        tracing::warn!("No snapshot covers the entries before the start of the log; taking one from the state.");
        self.shared.covering.store(true, Ordering::Release);
        let _covering = Covering(&self.shared);
        let written = self.write().await;
        if written.as_ref().is_err_and(|failure| failure.code == Code::Io) {
            // Tells a lack of space, which another member's state may cure, from a failing disk.
            let directory = self.directory.clone();
            let bytes = self.shared.progress.borrow().data_bytes.unwrap_or(0);
            blocking(move || directory.require_room(bytes, "A snapshot")).await?;
        }
        if written?.meta.last_log_id < begins {
            let what = "The reopened state machine lacks entries that left the log; the other members will send them.";
            return Err(Failure::new(Code::Unavailable, what));
        }
        Ok(())
    }

    async fn write(&self) -> Result<OpenSnapshot, Failure> {
        let _one_at_a_time = self.busy.lock().await;
        let directory = self.directory.clone();
        let newest = blocking(move || directory.latest()).await?;
        let covered = newest.as_ref().and_then(|newest| newest.meta.last_log_id).map_or(0, |log_id| log_id.index + 1);
        if let Some(newest) = newest
            && covered >= self.shared.progress.borrow().next_log_index
        {
            return Ok(newest);
        }
        let open = freezing::finish(&mut freezing::begin(&self.shared), self.directory.clone()).await?;
        self.shared.has_snapshot(&open);
        if planted::is(Defect::OlderSnapshotInstalled) {
            self.shared.queue.push(Work::Install(open.clone()));
        }
        Ok(open)
    }

    /// Gives the log's space up to `snapshot` back to the file system, in the background. With `everything`, no entries
    /// are retained for lagging followers.
    pub fn reclaim_log(&self, snapshot: Option<LogId>, everything: bool) {
        let Some(LogId { index: upto, .. }) = snapshot else { return };
        let mut reclaim = self.reclaim.lock();
        let everything = everything || reclaim.is_some_and(|earlier| earlier.everything);
        *reclaim = Some(Reclaim { upto, everything });
        self.reclaim_requested.notify_one();
    }

    /// Whether [`Snapshots::reclaim_log`] has yet to finish.
    pub fn is_reclaiming(&self) -> bool {
        self.reclaim.lock().is_some()
    }

    /// Takes a snapshot whenever `snapshot_policy` calls for one, and purges the log behind it. Runs until dropped.
    pub async fn run(&self, raft: RaftNode, config: &NodeConfig) {
        if !self.possible {
            return std::future::pending().await;
        }
        let mut failures = 0;
        let mut not_before = Instant::now();
        // From before a restart of the consensus core.
        let mut failed = self.shared.problems.has(Problem::Snapshot);
        let begun = *self.shared.progress.borrow();
        let mut purge = Purge::new(config.log_keep_entries, begun.snapshot_log_id.map(|log_id| log_id.index));
        let (mut growth, mut shrinkage) = (Growth::new(self.log(), &begun), Shrinkage::new(config, &begun));
        let (mut changes, mut active) = (self.shared.progress.subscribe(), Instant::now());
        loop {
            self.pause(&mut changes, &mut active).await;
            self.purge(&raft, config, &mut purge).await;
            let (progress, logged) = (*self.shared.progress.borrow(), self.logged_bytes());
            let shrunk = shrinkage.is_due(&progress, Instant::now());
            let is_overdue = shrunk || self.has_failed_to_keep_initial_state(&progress) || lacks_migration(&progress);
            let due = is_due(config, &progress, growth.since(progress.snapshot_log_id, logged)) || is_overdue;
            if !due && failed {
                // Another member sent one before this node could take its own.
                self.shared.problems.clear(Problem::Snapshot);
                (failed, failures) = (false, 0);
            }
            // Until the baseline, the directory can still go back to the release that wrote it.
            if !due || !progress.has_baseline() || Instant::now() < not_before {
                continue;
            }
            let Ok(snapshot) = self.newest(&raft).await.map(|open| open.meta.last_log_id) else {
                failures += 1;
                (failed, not_before) = (true, Instant::now() + RETRY.after(failures));
                continue;
            };
            (failed, failures, growth) = (false, 0, Growth { snapshot, logged, before_start: 0 });
            if shrunk {
                shrinkage.reclaimed(&progress);
                self.reclaim_log(snapshot, false);
            }
        }
    }

    /// Until a reducer with a version has a snapshot, its log depends on the initial state in its code.
    fn has_failed_to_keep_initial_state(&self, progress: &Progress) -> bool {
        let needs_snapshot = self.shared.code.has_initial_state && progress.machine_version > 0;
        needs_snapshot && progress.snapshot_log_id.is_none() && self.shared.problems.has(Problem::Snapshot)
    }

    /// Waits for the next check. `active` is when there was last something to do.
    async fn pause(&self, changes: &mut watch::Receiver<Progress>, active: &mut Instant) {
        tokio::select! {
            biased;
            _ = changes.changed() => *active = Instant::now(),
            () = self.reclaim_requested.notified() => *active = Instant::now(),
            () = std::future::ready(()), if active.elapsed() < IDLE_AFTER => {}
            () = aligned::tick(IDLE_INTERVAL) => return,
        }
        // Not aligned, because this is also the minimum time between two snapshots.
        tokio::time::sleep(LOOK).await;
    }

    async fn purge(&self, raft: &RaftNode, config: &NodeConfig, purge: &mut Purge) {
        let (progress, reclaim) = (*self.shared.progress.borrow(), *self.reclaim.lock());
        let weight =
            if config.is_partition() { progress.snapshot_bytes / KEEP_SNAPSHOTS } else { progress.snapshot_bytes };
        let keep_bytes = worth_keeping(weight, config.log_keep_bytes);
        purge.unwanted = reclaim.filter(|reclaim| reclaim.everything).map(|reclaim| reclaim.upto);
        let done = purge.look(raft, progress.snapshot_log_id, self.logged_bytes(), keep_bytes, &self.directory).await;
        if let Some(reclaim) = reclaim.filter(|reclaim| done && purge.settled >= Some(reclaim.upto))
            && let Some(log) = self.log()
        {
            if let Err(failure) = log.release_files().await {
                tracing::warn!("The log keeps its unused files until the next compaction: {failure}");
            }
            self.reclaim.lock().take_if(|current| *current == reclaim);
        }
    }

    fn log(&self) -> Option<LogStore> {
        self.shared.log.lock().clone()
    }

    fn logged_bytes(&self) -> u64 {
        self.shared.log.lock().as_ref().map_or(0, |log| log.stats().bytes)
    }
}

/// Until a snapshot has the migrated state, a crash runs the migration again, with whatever code starts next.
fn lacks_migration(progress: &Progress) -> bool {
    progress.migrated_at > progress.snapshot_log_id.map(|log_id| log_id.index)
}

/// Resets [`Shared::covering`], also if a last resort interrupts the start.
struct Covering<'a>(&'a Shared);

impl Drop for Covering<'_> {
    fn drop(&mut self) {
        self.0.covering.store(false, Ordering::Release);
    }
}

/// Measures the log since the newest snapshot.
struct Growth {
    snapshot: Option<LogId>,
    /// The log's byte counter at that snapshot. It restarts whenever the log is opened.
    logged: u64,
    /// Bytes between the snapshot and that moment. Without them, frequent restarts would prevent all snapshots.
    before_start: u64,
}

impl Growth {
    fn new(log: Option<LogStore>, progress: &Progress) -> Growth {
        let snapshot = progress.snapshot_log_id;
        let before_start = log.map_or(0, |log| log.bytes_found_after(snapshot.map(|log_id| log_id.index)));
        Growth { snapshot, logged: 0, before_start }
    }

    /// The bytes since `snapshot`, which may have been requested or received, with the counter at `logged`.
    fn since(&mut self, snapshot: Option<LogId>, logged: u64) -> u64 {
        if snapshot > self.snapshot {
            *self = Growth { snapshot, logged, before_start: 0 };
        }
        self.before_start + logged.saturating_sub(self.logged)
    }
}

/// How many bytes of log to keep behind a snapshot of `snapshot_bytes`; `least` is the configured minimum.
fn worth_keeping(snapshot_bytes: u64, least: u64) -> u64 {
    snapshot_bytes.saturating_mul(KEEP_SNAPSHOTS).max(least).min(LOG_KEEP_BYTES_MAX)
}

/// Purges the log behind snapshots. openraft's core panics if purged entries have yet to be handed to the machine
/// (openraft#2116), so entries are purged only some time after they were applied.
struct Purge {
    keep: u64,
    /// The last index applied at `looked`, and at the check before.
    applied: Option<u64>,
    settled: Option<u64>,
    looked: Instant,
    /// Applied indexes, each with the bytes that had been logged by then since the node was started; ascending.
    marks: VecDeque<(u64, u64)>,
    /// The last index that need not be kept for lagging followers: enough bytes were logged after it.
    too_old: Option<u64>,
    /// The last index that a compaction wants purged.
    unwanted: Option<u64>,
}

impl Purge {
    /// `begun` is the last index of the snapshot that this core started with. Its entries are never handed over again, so they
    /// can be purged at once. Otherwise a node that is restarted every second would never purge.
    fn new(keep: u64, begun: Option<u64>) -> Purge {
        Purge {
            keep,
            applied: begun,
            settled: begun,
            looked: Instant::now(),
            marks: VecDeque::new(),
            too_old: None,
            unwanted: None,
        }
    }

    /// Returns true if there is nothing to purge at the moment.
    async fn look(
        &mut self,
        raft: &RaftNode,
        snapshot: Option<LogId>,
        logged: u64,
        keep_bytes: u64,
        directory: &SnapshotDir,
    ) -> bool {
        let (applied, purged) = {
            let metrics = raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let index = |log_id: &Option<LogId>| log_id.as_ref().map(|log_id| log_id.index);
            (index(&metrics.last_applied), index(&metrics.purged))
        };
        if self.looked.elapsed() >= PURGE_MARGIN {
            (self.settled, self.applied, self.looked) = (self.applied, applied, Instant::now());
        }
        self.weigh(applied, logged, keep_bytes);
        directory.log_begins(purged.map_or(0, |purged| purged + 1));
        let upto = self.upto(snapshot.map(|log_id| log_id.index), purged);
        let limit = Some(directory.purgeable()).filter(|limit| *limit > 0);
        let Some(upto) = upto.min(limit).filter(|upto| Some(*upto) > purged) else { return true };
        if let Err(error) = raft.trigger().purge_log(upto).await {
            tracing::debug!("The log was not purged: {error}");
        }
        false
    }

    /// Updates `too_old`, given that `logged` bytes were logged so far and the last `keep_bytes` of them are kept.
    fn weigh(&mut self, applied: Option<u64>, logged: u64, keep_bytes: u64) {
        let last = self.marks.back().map_or(0, |(_, bytes)| *bytes);
        if let Some(applied) = applied.filter(|_| logged >= last + MARK_BYTES) {
            self.marks.push_back((applied, logged));
        }
        let old = self.marks.partition_point(|(_, bytes)| logged.saturating_sub(*bytes) >= keep_bytes);
        self.too_old = old.checked_sub(1).map(|last| self.marks[last].0);
        // Of the marks that are too old for any size of snapshot, only the last matters.
        while self.marks.get(1).is_some_and(|(_, bytes)| logged.saturating_sub(*bytes) >= LOG_KEEP_BYTES_MAX) {
            self.marks.pop_front();
        }
    }

    /// The last entry to purge, if there are enough entries to make it worthwhile.
    fn upto(&self, snapshot: Option<u64>, purged: Option<u64>) -> Option<u64> {
        let (snapshot, settled) = (snapshot?, self.settled?);
        let begins = purged.map_or(0, |purged| purged + 1);
        let many = snapshot.checked_sub(self.keep).map(|upto| upto.min(settled));
        let large = self.too_old.max(self.unwanted).map(|upto| upto.min(snapshot).min(settled));
        many.filter(|upto| *upto >= begins + self.keep / 8).max(large.filter(|upto| *upto >= begins))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_purged_that_is_to_be_kept_or_was_applied_only_now() {
        let purge = |keep, settled| Purge { settled, ..Purge::new(keep, None) };
        assert_eq!(purge(100, Some(1000)).upto(None, None), None);
        assert_eq!(purge(100, Some(1000)).upto(Some(99), None), None);
        assert_eq!(purge(100, Some(1000)).upto(Some(500), None), Some(400));
        assert_eq!(purge(100, None).upto(Some(500), None), None);
        assert_eq!(purge(100, Some(50)).upto(Some(500), None), Some(50));
        assert_eq!(purge(100, Some(1000)).upto(Some(500), Some(395)), None, "too little to be worth it");
        assert_eq!(purge(0, Some(1000)).upto(Some(500), Some(499)), Some(500));
        assert_eq!(purge(0, Some(1000)).upto(Some(500), Some(500)), None);
        let begun = Purge::new(4, Some(500));
        assert_eq!(begun.upto(Some(500), None), Some(496), "what the core began with goes at once");
        assert_eq!(begun.upto(Some(900), None), Some(500), "and no more");
    }

    #[test]
    fn what_is_kept_for_followers_is_bounded_in_bytes_too() {
        assert_eq!(worth_keeping(0, 32 << 20), 32 << 20);
        assert_eq!(worth_keeping(10 << 20, 32 << 20), 80 << 20, "a large snapshot is dear to send");
        assert_eq!([worth_keeping(u64::MAX, 0), worth_keeping(0, u64::MAX)], [LOG_KEEP_BYTES_MAX; 2]);
        for keep_bytes in [32 << 20, LOG_KEEP_BYTES_MAX] {
            let mut purge = Purge { settled: Some(1000), ..Purge::new(1000, None) };
            let mut at = |applied, bytes| {
                purge.weigh(Some(applied), bytes, keep_bytes);
                [(Some(500), None), (Some(5), None), (Some(500), Some(10))]
                    .map(|(snapshot, purged)| purge.upto(snapshot, purged))
            };
            assert_eq!(at(10, keep_bytes / 2), [None; 3]);
            assert_eq!(at(20, keep_bytes), [None; 3]);
            assert_eq!(at(30, keep_bytes * 3 / 2), [Some(10), Some(5), None]);
            purge.weigh(Some(30), keep_bytes * 3 / 2, LOG_KEEP_BYTES_MAX * 2);
            assert_eq!(purge.upto(Some(500), None), None, "a larger snapshot has more kept");
        }
        let mut purge = Purge::new(1000, None);
        for look in 0..10_000 {
            purge.weigh(Some(look), look * (MARK_BYTES / 3), LOG_KEEP_BYTES_MAX);
            assert!(purge.marks.len() as u64 <= LOG_KEEP_BYTES_MAX / MARK_BYTES + 1);
        }
    }
}
