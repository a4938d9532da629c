//! Deletes stores, and what they leave behind.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_base::error::Failure;
use quorate_base::runtime::platform::{self, sync_dir};

use super::directory::{self, Listing, Location};

/// The path of `dir` with `suffix` added to its name.
pub(super) fn beside(dir: &Path, suffix: &str) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

pub(super) fn parent(dir: &Path) -> &Path {
    dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Deletes the closed store in `dir`. It is renamed first, so that a crash leaves all of it or nothing that would be
/// opened. Fails with `Locked`, `Io`.
pub(super) fn delete(dir: &Path) -> Result<(), Failure> {
    let lock = directory::lock(dir)?;
    finish_deleting(dir)?;
    let io = |error| Failure::io(format!("Deleting {}", dir.display()), &error);
    let _lock = platform::rename_locked(dir, &beside(dir, ".deleted"), lock).map_err(io)?;
    sync_dir(parent(dir)).map_err(io)?;
    finish_deleting(dir)
}

/// Completes an interrupted [`delete`]. Fails with `Io`.
pub(super) fn finish_deleting(dir: &Path) -> Result<(), Failure> {
    let deleted = beside(dir, ".deleted");
    if deleted.exists() { remove(&deleted) } else { Ok(()) }
}

/// Deletes the unfinished and outdated generations of the closed store in `dir`. Fails with `Locked`, `Io`.
pub fn remove_unused(dir: &Path) -> Result<(), Failure> {
    finish_deleting(dir)?;
    let io = |error| Failure::io(format!("Listing {}", dir.display()), &error);
    if !dir.exists() || Listing::of(dir).map_err(io)?.leftovers.is_empty() {
        return Ok(());
    }
    let _lock = directory::lock(dir)?;
    // The process may have died before it had synced the commit.
    sync_dir(dir).map_err(io)?;
    Listing::of(dir).map_err(io)?.leftovers.iter().for_each(Location::discard);
    Ok(())
}

/// The stores that were set aside from `dir` as damaged, oldest first. Fails with `Io`.
pub fn set_aside_from(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let io = |error| Failure::io(format!("Listing {}", parent(dir).display()), &error);
    let start = format!("{}.corrupt-", dir.file_name().unwrap_or_default().to_string_lossy());
    let mut found = Vec::new();
    for item in fs::read_dir(parent(dir)).map_err(io)? {
        let item = item.map_err(io)?;
        let stamp = item.file_name().to_str().and_then(|name| name.strip_prefix(&start)?.parse::<u128>().ok());
        found.extend(stamp.map(|stamp| (stamp, item.path())));
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// Deletes the directory of a store that nobody will open again. Fails with `Io`.
pub fn remove(dir: &Path) -> Result<(), Failure> {
    let removed = release_space(dir).and_then(|()| fs::remove_dir_all(dir));
    removed.map_err(|error| Failure::io(format!("Deleting {}", dir.display()), &error))
}

/// Truncates the files of a database that cannot be closed: deleting an open file frees nothing.
fn release_space(dir: &Path) -> io::Result<()> {
    let Listing { current, leftovers } = Listing::of(dir)?;
    let mut open = current.iter().chain(&leftovers).filter_map(|location| super::sled::kept_file(&location.path()));
    open.try_for_each(|path| File::options().write(true).open(path)?.set_len(0))
}

/// Whether this process can never close, and so never reopen, the store in `dir`.
pub(super) fn is_stuck_open(dir: &Path) -> bool {
    let current = Listing::of(dir).ok().and_then(|listing| listing.current);
    current.is_some_and(|location| super::sled::kept_file(&location.path()).is_some())
}
