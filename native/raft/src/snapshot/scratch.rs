//! Temporary directories in which former states are rebuilt.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

/// A temporary directory, deleted on drop or else at the next start. While it exists, it can keep the log from being
/// purged.
pub struct Scratch {
    pub(super) path: PathBuf,
    pub(super) first_needed: Arc<AtomicU64>,
}

impl Scratch {
    /// Where it is. Its user creates it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Lets the log be purged before the entry `index`.
    pub fn needs_log_from(&self, index: u64) {
        self.first_needed.store(index, Ordering::Relaxed);
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove_tree(&self.path);
    }
}

/// Deletes the directory `path`; a failure is only logged.
pub(super) fn remove_tree(path: &Path) {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(target: "quorate::snapshot", "Cannot delete {}: {error}", path.display());
        }
        _ => {}
    }
}
