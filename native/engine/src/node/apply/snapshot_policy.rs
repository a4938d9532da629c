//! Decides when a snapshot is worth its cost.
//!
//! A snapshot rewrites the whole state. Each one therefore waits for a proportional amount of log, or of deleted data,
//! which keeps the total work linear in the bytes written.

use std::time::Duration;

use quorate_session::config::{NodeConfig, SNAPSHOT_COMMANDS};
use tokio::time::Instant;

use crate::node::apply::shared::Progress;

/// This much log justifies a snapshot of a smaller state, however few the commands.
const LOG_BYTES: u64 = 256 << 20;
/// Up to that size, the log grows to this multiple of the last snapshot, so that snapshots take little of the CPU time.
const LOG_FACTOR: u64 = 4;
/// raft-engine indexes every retained entry in memory, at about 50 bytes each. Only unbatched writes to a large state
/// reach this number before the log has the snapshot's size.
const LOG_ENTRIES_MAX: u64 = 2_000_000;
/// A series of deletes counts as finished once the data has not shrunk for this long.
const DELETES_SETTLED: Duration = Duration::from_secs(2);

/// Whether to take a snapshot, with `logged` bytes in the log since the last.
pub fn is_due(config: &NodeConfig, progress: &Progress, logged: u64) -> bool {
    let commands = progress.index.saturating_sub(progress.snapshot_index);
    let entries = progress.next_log_index.saturating_sub(snapshot_end(progress));
    let many = commands >= config.snapshot_commands;
    let (least, enough) = if config.is_partition() {
        // A node has many partitions, so each log must stay small.
        (progress.snapshot_bytes / 2, config.log_bytes)
    } else {
        (progress.snapshot_bytes.max(LOG_BYTES.min(progress.snapshot_bytes.saturating_mul(LOG_FACTOR))), LOG_BYTES)
    };
    let fixed = config.snapshot_commands_fixed || config.snapshot_commands != SNAPSHOT_COMMANDS;
    let amortized = logged >= least || entries >= LOG_ENTRIES_MAX;
    (fixed && many && !config.is_partition()) || (amortized && (many || (commands > 0 && logged >= enough)))
}

fn snapshot_end(progress: &Progress) -> u64 {
    progress.snapshot_log_id.map_or(0, |log_id| log_id.index + 1)
}

/// Detects large deletes, after which the snapshot and the log hold data that is gone.
pub struct Shrinkage {
    /// Smaller gains are ignored.
    gain_min: u64,
    /// The most live data since space was last reclaimed.
    peak: u64,
    /// The least live data since it fell well below the peak, and when that was reached.
    low: Option<(u64, Instant)>,
}

impl Shrinkage {
    /// For a node that starts at `progress`.
    pub fn new(config: &NodeConfig, progress: &Progress) -> Shrinkage {
        // The deletes may precede a restart. The estimate is low because a snapshot also has a header for each record.
        Shrinkage { gain_min: config.log_bytes / 64, peak: progress.snapshot_bytes / 3, low: None }
    }

    /// Whether a third of the data has been deleted, and the deletes have ended.
    pub fn is_due(&mut self, progress: &Progress, now: Instant) -> bool {
        let installed = progress.next_log_index >= snapshot_end(progress);
        let Some(live) = progress.data_bytes.filter(|_| installed) else { return false };
        self.peak = self.peak.max(live);
        self.low = match self.low {
            _ if self.peak - live < self.gain_min.max(self.peak / 3) => None,
            Some((low, since)) if low <= live => Some((low, since)),
            _ => Some((live, now)),
        };
        self.low.is_some_and(|(_, since)| now - since >= DELETES_SETTLED)
    }

    /// Notes that the space was reclaimed as of `progress`.
    pub fn reclaimed(&mut self, progress: &Progress) {
        (self.peak, self.low) = (progress.data_bytes.unwrap_or(0), None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults() -> NodeConfig {
        NodeConfig::new("a", [("a".into(), String::new())].into(), "")
    }

    /// The number of snapshots, and of the records in all of them, while ten million records are loaded.
    fn load(config: &NodeConfig, record_bytes: u64, batch: u64) -> (u64, u64) {
        let mut progress = Progress::default();
        let mut snapshots = 0;
        let mut records = 0;
        for index in (0..=10_000_000).step_by(1_000) {
            let since = index - progress.snapshot_index;
            (progress.index, progress.next_log_index) = (index, since / batch);
            if is_due(config, &progress, since * record_bytes) {
                (progress.snapshot_index, progress.snapshot_bytes) = (index, index * record_bytes);
                (snapshots, records) = (snapshots + 1, records + index);
            }
        }
        (snapshots, records)
    }

    #[test]
    fn snapshot_work_is_linear_in_the_data_loaded() {
        for record_bytes in [20, 144, 100_000] {
            assert!((2_000_000..=20_000_000).contains(&load(&defaults(), record_bytes, 100).1));
            assert!((10_000_000..=30_000_000).contains(&load(&defaults().of_partition(1), record_bytes, 100).1));
        }
        let rare = NodeConfig { snapshot_commands: u64::MAX, ..defaults() };
        assert!((10_000_000..=20_000_000).contains(&load(&rare, 100_000, 100).1));
    }

    #[test]
    fn a_threshold_that_was_set_is_followed_even_if_it_equals_the_default() {
        assert_eq!(load(&NodeConfig { snapshot_commands: 50_000, ..defaults() }, 144, 100).0, 200);
        assert_eq!(load(&NodeConfig { snapshot_commands_fixed: true, ..defaults() }, 144, 100).0, 100);
    }

    #[test]
    fn a_small_state_waits_for_four_times_its_size_of_log_but_for_no_more_than_the_limit() {
        for (snapshot_mb, log_mb) in [(10, 40), (100, 256), (1_000, 1_000)] {
            let progress =
                Progress { index: SNAPSHOT_COMMANDS, snapshot_bytes: snapshot_mb << 20, ..Progress::default() };
            assert!(
                is_due(&defaults(), &progress, log_mb << 20) && !is_due(&defaults(), &progress, (log_mb << 20) - 1)
            );
        }
    }

    #[test]
    fn the_number_of_retained_entries_is_bounded() {
        let after = |index| Progress { index, next_log_index: index, snapshot_bytes: 1 << 40, ..Progress::default() };
        assert!(!is_due(&defaults(), &after(LOG_ENTRIES_MAX - 1), 1 << 30));
        assert!(is_due(&defaults(), &after(LOG_ENTRIES_MAX), 1 << 30));
    }

    /// The seconds at which space is reclaimed, given the live megabytes at each second.
    fn reclaims(snapshot_mb: u64, live_mb: &[u64]) -> Vec<u64> {
        let mut progress = Progress { snapshot_bytes: snapshot_mb << 20, ..Progress::default() };
        let mut shrinkage = Shrinkage::new(&defaults(), &progress);
        let start = Instant::now();
        let mut seconds = Vec::new();
        for (second, live) in (0..).zip(live_mb) {
            progress.data_bytes = Some(live << 20);
            if shrinkage.is_due(&progress, start + Duration::from_secs(second)) {
                shrinkage.reclaimed(&progress);
                seconds.push(second);
            }
        }
        seconds
    }

    #[test]
    fn space_is_reclaimed_once_after_large_deletes_have_ended() {
        assert_eq!(reclaims(0, &[100, 60, 40, 20, 10, 10, 11, 11, 11, 11, 11]), [6]);
        assert_eq!(reclaims(100, &[10; 8]), [2], "deleted before a restart");
        assert!(reclaims(100, &[40; 8]).is_empty(), "small records");
        assert!(reclaims(0, &[100, 80, 80, 80, 80]).is_empty(), "a small share");
        assert!(reclaims(0, &[3, 0, 0, 0, 0]).is_empty(), "a small gain");
        assert!(reclaims(0, &[100, 10, 90, 100, 100]).is_empty(), "refilled");
    }
}
