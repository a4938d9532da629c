//! Decides when to give disk space back, and drives the rewrite that does it.

use std::time::{Duration, Instant};

use quorate_base::error::{Code, Failure};

use super::shared::Shared;
use crate::kv::storage::{Progress, Step, Store};

/// How often the size of a changing store is measured.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often a finished compaction checks whether the old files are still being read.
const READERS_POLL: Duration = Duration::from_millis(50);
/// The wait after an automatic compaction has failed.
const RETRY: Duration = Duration::from_secs(300);
/// Deleting less than this is not worth a compaction.
const DELETED_BYTES_MIN: u64 = 4 << 20;
/// Files count as bloated beyond this size plus [`BLOAT_FACTOR`] times their records.
const BLOAT_BYTES_MIN: u64 = 128 << 20;
const BLOAT_FACTOR: u64 = 6;

/// Receives the outcome of a requested compaction. It must not block.
pub type Compacted = Box<dyn FnOnce(Result<(), Failure>) + Send>;

/// When to compact. Each compaction copies no more than was deleted or written since the last, so the work is linear.
#[derive(Default)]
struct Policy {
    /// The largest size of the records since the last compaction began.
    peak: u64,
    /// Their largest size since the last check.
    recent_peak: u64,
    /// The size of the files after the last compaction.
    compacted: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Unneeded,
    /// A mass deletion is still going on.
    Later,
    Now,
}

impl Policy {
    fn observe(&mut self, live: u64) {
        self.peak = self.peak.max(live);
        self.recent_peak = self.recent_peak.max(live);
    }

    fn judge(&mut self, live: u64, disk: u64) -> Verdict {
        let shrinking = std::mem::replace(&mut self.recent_peak, live) > live + live / 50;
        let deleted = self.peak.saturating_sub(live) >= live.max(DELETED_BYTES_MIN);
        let bloated = disk > (BLOAT_BYTES_MIN + BLOAT_FACTOR * live).max(2 * self.compacted);
        match deleted || bloated {
            false => Verdict::Unneeded,
            true if shrinking && live > DELETED_BYTES_MIN => Verdict::Later,
            true => Verdict::Now,
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// `live` is the size of the records at the start.
    Copying {
        live: u64,
    },
    Deleting,
}

/// The compactions of one open store.
#[derive(Default)]
pub struct Compactor {
    policy: Policy,
    phase: Phase,
    waiting: Vec<Compacted>,
    next_step: Option<Instant>,
    retry_at: Option<Instant>,
}

impl Compactor {
    /// When [`Compactor::step`] has something to do.
    pub fn next_step(&self) -> Option<Instant> {
        self.next_step
    }

    pub fn is_idle(&self) -> bool {
        self.phase == Phase::Idle
    }

    pub fn is_copying(&self) -> bool {
        matches!(self.phase, Phase::Copying { .. })
    }

    /// Call this after `store` was opened or written.
    pub fn changed(&mut self, store: &Store) {
        self.policy.observe(store.meta().bytes);
        self.next_step.get_or_insert_with(|| Instant::now() + CHECK_INTERVAL);
    }

    /// Call this after a snapshot has replaced `store`, which leaves nothing to compact.
    pub fn replaced(&mut self, store: &Store) {
        self.policy = Policy::default();
        if self.is_copying() {
            self.phase = Phase::Deleting;
        }
        self.changed(store);
    }

    /// Starts a compaction, for which `waiting` wait.
    pub fn begin(&mut self, store: &Store, shared: &Shared, waiting: Vec<Compacted>) {
        let live = store.meta().bytes;
        self.waiting.extend(waiting);
        (self.phase, self.next_step) = (Phase::Copying { live }, Some(Instant::now()));
        shared.usage.lock().compaction = Some(Progress { done: 0, total: live });
    }

    /// Does a bounded amount of work. `Err` means that the store must be reopened.
    pub fn step(&mut self, store: &mut Store, shared: &Shared) -> Result<(), Failure> {
        match self.phase {
            Phase::Idle => self.check(store, shared),
            Phase::Copying { live } => self.copy(store, shared, live)?,
            Phase::Deleting if store.delete_retired() => {
                self.policy.compacted = measure(store, shared);
                self.end(shared, &Ok(()));
            }
            Phase::Deleting => self.next_step = Some(Instant::now() + READERS_POLL),
        }
        Ok(())
    }

    fn check(&mut self, store: &mut Store, shared: &Shared) {
        let now = Instant::now();
        let deleted = store.delete_retired();
        match self.policy.judge(store.meta().bytes, measure(store, shared)) {
            Verdict::Unneeded if deleted => self.next_step = None,
            Verdict::Now if deleted && self.retry_at.is_none_or(|at| at <= now) => {
                self.begin(store, shared, Vec::new());
            }
            _ => self.next_step = Some(now + CHECK_INTERVAL),
        }
    }

    fn copy(&mut self, store: &mut Store, shared: &Shared, live: u64) -> Result<(), Failure> {
        match store.continue_rewrite(store.storage()) {
            Ok(Step::Copied(progress)) => shared.usage.lock().compaction = Some(progress),
            Ok(Step::Finished(next)) => {
                store.switch_to(*next)?;
                shared.read_from(store);
                (self.phase, self.policy.peak) = (Phase::Deleting, live.max(store.meta().bytes));
            }
            Err(failure) if failure.code == Code::Corrupt => return Err(failure),
            Err(failure) => {
                tracing::warn!("The key-value store was not compacted: {failure}");
                self.retry_at = Some(Instant::now() + RETRY);
                self.end(shared, &Err(failure));
            }
        }
        Ok(())
    }

    /// Ends the compaction in progress with `outcome`.
    pub fn end(&mut self, shared: &Shared, outcome: &Result<(), Failure>) {
        (self.phase, self.next_step) = (Phase::Idle, Some(Instant::now() + CHECK_INTERVAL));
        let mut usage = shared.usage.lock();
        usage.compaction = None;
        usage.compactions += u64::from(outcome.is_ok());
        drop(usage);
        self.waiting.drain(..).for_each(|done| done(outcome.clone()));
    }
}

/// Publishes and returns the size of the store's files. A simulated node does not measure them: the size depends on the
/// timing of real threads.
pub fn measure(store: &Store, shared: &Shared) -> u64 {
    if !quorate_base::runtime::chance::is_inline() {
        match store.disk_bytes() {
            Ok(bytes) => shared.usage.lock().disk_bytes = bytes,
            Err(failure) => tracing::warn!("The reported size of the key-value store is out of date: {failure}"),
        }
    }
    shared.usage.lock().disk_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_mass_deletion_is_compacted_once_it_is_over() {
        let mut policy = Policy::default();
        policy.observe(1_000 * MIB);
        let verdicts = [1_000, 600, 400, 100, 100].map(|live| policy.judge(live * MIB, 2_000 * MIB));
        assert_eq!(verdicts, [Verdict::Unneeded, Verdict::Unneeded, Verdict::Later, Verdict::Later, Verdict::Now]);
    }

    #[test]
    fn bloat_is_found_after_a_restart_but_not_compacted_over_and_over() {
        assert_eq!(Policy::default().judge(100 * MIB, 1_000 * MIB), Verdict::Now);
        let mut policy = Policy { compacted: 900 * MIB, ..Policy::default() };
        assert_eq!(policy.judge(100 * MIB, 1_000 * MIB), Verdict::Unneeded);
    }

    #[test]
    fn a_small_store_is_left_alone() {
        let mut policy = Policy::default();
        policy.observe(MIB);
        assert_eq!(policy.judge(0, 20 * MIB), Verdict::Unneeded);
    }
}
