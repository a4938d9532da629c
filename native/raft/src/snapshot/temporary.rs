//! Temporary files, deleted unless they are kept.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::disk::{Disk, DiskFile, Open, write_all_at};

use super::SnapshotFile;

/// A temporary file that is deleted on drop, unless [`Temporary::keep`] was called.
pub(super) struct Temporary {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    file: Box<dyn DiskFile>,
    len: u64,
    kept: bool,
}

impl Temporary {
    /// Creates an empty file at `path`. Fails with `Io`.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Temporary, Failure> {
        let file = disk.open(&path, Open::CreateNew);
        let file = file.map_err(|error| Failure::io(format!("Making {}", path.display()), &error))?;
        Ok(Temporary { path, disk, file, len: 0, kept: false })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Adds `data`. Fails with `Io`.
    pub fn write(&mut self, data: &[u8]) -> Result<(), Failure> {
        let written = write_all_at(self.file.as_ref(), self.len, data);
        written.map_err(|error| Failure::io(format!("Writing {}", self.path.display()), &error))?;
        self.len += data.len() as u64;
        Ok(())
    }

    /// Makes the file durable. It is still deleted if a later step fails and drops this guard.
    pub fn sync(&self) -> Result<SnapshotFile, Failure> {
        let failed = |error: &io::Error| Failure::io(format!("Making {} durable", self.path.display()), error);
        if !planted::is(Defect::PurgeBeforeSnapshot) {
            self.file.sync().map_err(|error| failed(&error))?;
        }
        // Reopened, because the shared handle must be read-only.
        let file = File::open(&self.path).map_err(|error| failed(&error))?;
        Ok(SnapshotFile { path: self.path.clone(), file: Arc::new(file), len: self.len })
    }

    /// Gives the file its final name `to`, without making it durable. Fails with `Io`.
    pub fn rename(self, to: &Path) -> Result<(), Failure> {
        let renamed = self.disk.rename(&self.path, to);
        renamed
            .map_err(|error| Failure::io(format!("Renaming {} to {}", self.path.display(), to.display()), &error))?;
        self.keep();
        Ok(())
    }

    /// Keeps the file.
    pub fn keep(mut self) {
        self.kept = true;
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.kept {
            remove(self.disk.as_ref(), &self.path);
        }
    }
}

/// Deletes `path`; a failure is only logged.
pub(super) fn remove(disk: &dyn Disk, path: &Path) {
    match disk.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(target: "quorate::snapshot", "Cannot delete {}: {error}", path.display());
        }
        _ => {}
    }
}
