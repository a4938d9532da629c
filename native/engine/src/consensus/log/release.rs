//! Gives purged log files back to the file system.
//!
//! raft-engine keeps them open for reuse, and has no call to delete them early. It never reads them again, so they are
//! unlinked and truncated here; `on_disk` substitutes a new file when raft-engine wants to reuse one.

use std::io;
use std::path::Path;

use super::files::append_seq;
use super::scan;
use crate::base::error::Failure;
use crate::runtime::disk::{Disk, Open};

/// Deletes the log files in `dir` before number `first_live`, oldest first. Fails with `Io`.
pub(super) fn delete_before(disk: &dyn Disk, dir: &Path, first_live: u64) -> Result<(), Failure> {
    let files = scan::list(dir)?;
    let is_dead = |path: &Path| append_seq(path).is_some_and(|seq| seq < first_live);
    for path in files.stale.iter().chain(&files.live).filter(|path| is_dead(path)) {
        delete(disk, dir, path).map_err(|error| Failure::io(format!("Deleting {}", path.display()), &error))?;
    }
    Ok(())
}

fn delete(disk: &dyn Disk, dir: &Path, path: &Path) -> io::Result<()> {
    let file = disk.open(path, Open::ReadWrite)?;
    disk.remove(path)?;
    // Otherwise a power cut could bring the name back with an empty file, which would count as damage.
    disk.sync_dir(dir)?;
    file.set_len(0)
}
