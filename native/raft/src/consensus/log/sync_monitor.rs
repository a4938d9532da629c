//! Monitors the log's files: sync latency, the active file, and sync failures.
//!
//! raft-engine panics when a sync fails. Here the failure is remembered and the sync reported as done. The writer
//! checks for failures after every batch and acknowledges nothing from the first one on. (A file whose fsync failed
//! is never trusted again: the kernel may have dropped the dirty pages; see Rebello et al., "Can Applications Recover
//! from fsync Failures?", USENIX ATC 2020.) Nothing is written after a failure either: after a power cut, a batch in
//! the next file would follow a gap.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::histogram::Histogram;
use quorate_base::runtime::platform::FileIdentity;

/// How many syncs count as recent.
const RECENT_SYNCS: usize = 15;

/// How many syncs there were, and how long they took.
#[derive(Clone, Copy, Debug)]
pub struct Syncs {
    pub count: u64,
    pub last_us: u64,
    pub mean_us: u64,
    pub max_us: u64,
}

/// Sync statistics and the first sync failure of one log.
#[derive(Debug, Default)]
pub(super) struct SyncMonitor {
    /// Number of the log file that was written last.
    current: AtomicU64,
    syncs: AtomicU64,
    total_us: AtomicU64,
    last_us: AtomicU64,
    max_us: AtomicU64,
    /// The longest sync since the last query.
    recent_us: AtomicU64,
    /// The durations of the last syncs, oldest first.
    latest_us: Mutex<VecDeque<u64>>,
    failure: Mutex<Option<Failure>>,
    pub latency: Histogram,
    /// The file that was opened for batches last, if the disk can identify it. It is never purged or reused.
    pub active: Mutex<Option<(PathBuf, FileIdentity)>>,
}

impl SyncMonitor {
    /// Number of the log file that was written last; 0 before the first write.
    pub fn current(&self) -> u64 {
        self.current.load(Ordering::Relaxed)
    }

    /// The syncs so far.
    pub fn syncs(&self) -> Syncs {
        let syncs = self.syncs.load(Ordering::Relaxed);
        let mean = self.total_us.load(Ordering::Relaxed) / syncs.max(1);
        Syncs {
            count: syncs,
            last_us: self.last_us.load(Ordering::Relaxed),
            mean_us: mean,
            max_us: self.max_us.load(Ordering::Relaxed),
        }
    }

    /// The median of the last syncs, in microseconds. Unlike the mean, it forgets a stall.
    pub fn recent_median(&self) -> u64 {
        let mut latest = Vec::from(self.latest_us.lock().clone());
        latest.sort_unstable();
        latest.get(latest.len() / 2).copied().unwrap_or(0)
    }

    fn note_latest(&self, took_us: u64) {
        let mut latest = self.latest_us.lock();
        if latest.len() == RECENT_SYNCS {
            latest.pop_front();
        }
        latest.push_back(took_us);
    }

    /// The longest sync since the last call, in microseconds.
    pub fn take_longest(&self) -> u64 {
        self.recent_us.swap(0, Ordering::Relaxed)
    }

    /// The first failed sync.
    pub fn failure(&self) -> Option<Failure> {
        self.failure.lock().clone()
    }

    /// Notes a write to log file number `seq`.
    pub fn writing(&self, seq: u64) {
        self.current.store(seq, Ordering::Relaxed);
    }

    /// Calls `sync`, and notes its duration and its failure.
    pub fn sync(&self, sync: impl Fn() -> io::Result<()>) {
        let begin = Instant::now();
        let mut outcome = sync();
        if planted::is(Defect::SyncErrorRetried) && outcome.is_err() {
            outcome = sync();
        }
        let took = begin.elapsed();
        self.latency.observe(took);
        let took_us = took.as_micros() as u64;
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.total_us.fetch_add(took_us, Ordering::Relaxed);
        self.last_us.store(took_us, Ordering::Relaxed);
        self.max_us.fetch_max(took_us, Ordering::Relaxed);
        self.recent_us.fetch_max(took_us, Ordering::Relaxed);
        self.note_latest(took_us);
        if let Err(error) = outcome {
            self.failure.lock().get_or_insert_with(|| Failure::io("Making the log durable failed", &error));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_sync_time_follows_the_disk_and_forgets_a_stall() {
        let monitor = SyncMonitor::default();
        for (took_us, times, median) in [(900, 100, 900), (60_000_000, 1, 900), (5_000, 8, 5_000), (700, 8, 700)] {
            (0..times).for_each(|_| monitor.note_latest(took_us));
            assert_eq!(monitor.recent_median(), median);
        }
    }
}
