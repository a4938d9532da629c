//! What a member knows of its cluster's last backup; see `backup::last_backup`.

use std::path::Path;

use parking_lot::Mutex;
use quorate_base::datadir::BackupRecord;
use tokio::sync::Notify;

/// The record in memory and on disk.
pub struct LastBackup {
    /// The latest that this member has heard of.
    pub known: Mutex<Option<BackupRecord>>,
    /// The one in its file. Locked while that is written.
    pub saved: Mutex<Option<BackupRecord>>,
    /// Notified when `known` changes.
    pub changed: Notify,
}

impl LastBackup {
    /// Starts from the data directory `dir`. An unreadable record is logged and ignored.
    pub fn load(dir: &Path) -> LastBackup {
        let record = BackupRecord::load(dir).inspect_err(|failure| tracing::warn!("{failure}")).unwrap_or_default();
        LastBackup { known: Mutex::new(record), saved: Mutex::new(record), changed: Notify::new() }
    }
}
