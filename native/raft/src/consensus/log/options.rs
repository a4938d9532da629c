//! Options and statistics of a log store.

use quorate_base::limits::LOG_CACHE_BYTES;
use quorate_base::runtime::free_space::VolumeSpace;

/// Default of `NodeConfig::log_bytes`.
pub const LOG_BYTES: u64 = 256 << 20;

/// More would delay the first start.
const PREFILL_BYTES_MAX: u64 = 48 << 20;
/// More would delay every start.
const VERIFY_BYTES_MAX: u64 = 256 << 20;

/// How a log store is laid out on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// Prefix of the thread names.
    pub name: String,
    /// The Raft group that the log belongs to.
    pub group: u64,
    /// Size in bytes at which a log file is closed and the next one begun. A batch is never split, so a file may
    /// exceed this by one batch.
    pub file_bytes: u64,
    /// Files are released for reuse only when all log files together exceed this size, in bytes. Up to 1.5 times this
    /// size is kept for reuse.
    pub purge_bytes: u64,
    /// Bytes of zero-filled files created at open. Writing into them does not change file-system metadata, which
    /// makes fdatasync cheaper. Files are only filled at open: doing it while the log is written costs the disk as
    /// much as it saves.
    pub prefill_bytes: u64,
    /// How many bytes of the log's newest part are checked against their checksums at open. Older data is checked
    /// when it is read.
    pub verify_bytes: u64,
    /// Bytes of recent entries that stay in memory.
    pub cache_bytes: usize,
}

impl LogOptions {
    /// The default layout: files of 32 MiB, reuse from 256 MiB on, 48 MiB prefilled and 256 MiB verified at open. With half of it, a
    /// cluster under full load deletes files that it soon needs again, and syncs new ones: a fifth fewer commands a second.
    pub fn new(name: impl Into<String>, group: u64) -> LogOptions {
        LogOptions::sized(name, group, LOG_BYTES)
    }

    /// The default layout scaled so that reuse begins at `bytes`.
    pub fn sized(name: impl Into<String>, group: u64, bytes: u64) -> LogOptions {
        LogOptions {
            name: name.into(),
            group,
            file_bytes: bytes / 8,
            purge_bytes: bytes,
            prefill_bytes: (bytes / 8 * 3).min(PREFILL_BYTES_MAX),
            verify_bytes: (bytes * 2).min(VERIFY_BYTES_MAX),
            cache_bytes: LOG_CACHE_BYTES,
        }
    }

    /// This layout for a disk with `room`. A tiny one gets smaller files, because only whole files are given back, and
    /// a nearly full one gets no spare files.
    pub fn fitted(self, room: Option<VolumeSpace>) -> LogOptions {
        let Some(room) = room else { return self };
        let tiny = LogOptions::sized("", 0, room.total / 4);
        let prefill_bytes = self.prefill_bytes.min(tiny.prefill_bytes);
        LogOptions {
            file_bytes: self.file_bytes.min(tiny.file_bytes),
            purge_bytes: self.purge_bytes.min(tiny.purge_bytes),
            prefill_bytes: if room.fits(4 * prefill_bytes) { prefill_bytes } else { 0 },
            ..self
        }
    }
}

/// Statistics of a log store since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Syncs of log files, including those at a change of files.
    pub syncs: u64,
    /// Batches written, each with one write and one sync.
    pub batches: u64,
    /// Entries made durable.
    pub entries: u64,
    /// Bytes written to the log files.
    pub bytes: u64,
    /// Duration of the last sync, in microseconds.
    pub sync_last_us: u64,
    /// Mean duration of a sync, in microseconds.
    pub sync_mean_us: u64,
    /// Longest sync, in microseconds.
    pub sync_max_us: u64,
    /// Median of the last few syncs, in microseconds.
    pub sync_recent_us: u64,
    /// Age of the batch that is being written and synced, in microseconds; 0 without one.
    pub sync_pending_us: u64,
}
