//! Recognizes a directory in which a restore or a recovery was interrupted. A node must not start on it: it would
//! bootstrap an empty cluster, or one with only some of its groups.

use std::path::Path;

use super::{GROUP, NODE, recovery_marker, replace};
use crate::error::Failure;
use crate::runtime::disk::{Disk, OsDisk};

/// Exists while a recovery marks the groups of a directory, one by one.
const RECOVERING: &str = "recovering";
/// The host writes this while it copies a backup from a stream, before the restore itself begins.
const RESTORING: &str = "restoring";

/// Whether `dir` has a marker, but has never run. Without a snapshot, its restore did not finish: that writes the
/// marker first and the snapshot last. Finished restores and recoveries have the same marker.
pub fn awaits_first_start(dir: &Path) -> bool {
    let has_run = dir.join(NODE).exists() || dir.join(format!("{GROUP}0")).join("log").exists();
    !has_run && [recovery_marker::FILE, RESTORING].iter().any(|name| dir.join(name).exists())
}

/// Fails with `Invalid` if a restore into `dir` was interrupted. `has_snapshot` is only called if it matters, and may
/// fail too.
pub fn check_restore(dir: &Path, has_snapshot: impl FnOnce() -> Result<bool, Failure>) -> Result<(), Failure> {
    if !awaits_first_start(dir) || has_snapshot()? {
        return Ok(());
    }
    let dir = dir.display();
    Err(Failure::invalid(format!(
        "The restore into {dir} was interrupted, or its copy of the backup is damaged. Repeat it: quorate restore \
         BACKUP {dir}. To start without the backup, delete the directory."
    )))
}

/// Fails with `Invalid` if a recovery of `dir` was interrupted.
pub fn check_recovery(dir: &Path) -> Result<(), Failure> {
    if !dir.join(RECOVERING).exists() {
        return Ok(());
    }
    let dir = dir.display();
    Err(Failure::invalid(format!("The recovery of {dir} was interrupted. Repeat it: quorate recover {dir} --force.")))
}

/// Runs `mark`, so that `dir` fails [`check_recovery`] until that has succeeded. Fails as it does, and with `Io`.
pub fn recovering(dir: &Path, mark: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    let path = dir.join(RECOVERING);
    replace(&OsDisk, &path, b"").map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))?;
    mark()?;
    let removed = OsDisk.remove(&path).and_then(|()| OsDisk.sync_dir(dir));
    removed.map_err(|error| Failure::io(format!("Removing {}", path.display()), &error))
}
