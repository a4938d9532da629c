//! Gives purged log files back to the file system.
//!
//! raft-engine keeps them open for reuse, and has no call to delete them early. It never reads them again, so they are
//! unlinked and truncated here; `on_disk` substitutes a new file when raft-engine wants to reuse one.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_base::error::Failure;
use quorate_base::runtime::disk::{Disk, Open};

use super::files::append_seq;
use super::scan;

const OPEN_FILES_MAX: usize = 64;

/// Deletes the log files in `dir` before number `first_live`, oldest first. Fails with `Io`.
pub(super) fn delete_before(disk: &dyn Disk, dir: &Path, first_live: u64) -> Result<(), Failure> {
    let files = scan::list(dir)?;
    let mut dead = [files.stale, files.live].concat();
    dead.retain(|path| append_seq(path).is_some_and(|seq| seq < first_live));
    let deleted = dead.chunks(OPEN_FILES_MAX).try_for_each(|paths| delete(disk, dir, paths));
    deleted.map_err(|error| Failure::io(format!("Deleting purged log files in {}", dir.display()), &error))
}

/// The size of the log files in `dir`, without the one that is being written. Fails with `Io`.
pub fn closed_bytes(dir: &Path) -> Result<u64, Failure> {
    let mut files = scan::list(dir)?.live;
    files.pop();
    // A file may be released meanwhile.
    Ok(files.iter().filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum())
}

/// Deletes the files that the closed log in `dir` has filled for later use. Fails with `Io`.
pub fn delete_spare_files(dir: &Path) -> Result<(), Failure> {
    let delete = || {
        fs::read_dir(dir)?.try_for_each(|entry| {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "reserved") {
                fs::remove_file(path)
            } else {
                Ok(())
            }
        })
    };
    delete().map_err(|error| Failure::io(format!("Deleting spare log files in {}", dir.display()), &error))
}

fn delete(disk: &dyn Disk, dir: &Path, paths: &[PathBuf]) -> io::Result<()> {
    let files = paths.iter().map(|path| disk.open(path, Open::ReadWrite)).collect::<io::Result<Vec<_>>>()?;
    paths.iter().try_for_each(|path| disk.remove(path))?;
    // Otherwise a power cut could bring a name back with an empty file, which would count as damage.
    disk.sync_dir(dir)?;
    files.iter().try_for_each(|file| file.set_len(0))
}
