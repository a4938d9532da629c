//! Helpers for durable files: durable directory names, and threads that may block on the disk.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, ready};
use tokio::sync::oneshot;

use crate::error::Failure;
use crate::runtime::chance::is_inline;
use crate::runtime::disk::Disk;
use crate::runtime::panics::task_failure;
use crate::runtime::platform;

/// Creates `dir` and its missing parents, and makes their names durable up to two levels above `dir`, even if they
/// existed: a log is lost if its directory is gone after a power cut. Fails with the operating system's error.
pub fn make_dir(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.create_dir(dir)?;
    let device = platform::identity(dir)?.device;
    for above in dir.ancestors().skip(1).take(3) {
        let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
        // Beyond the mount point nothing was created, and the file system may not support fsync.
        if platform::identity(above).is_ok_and(|other| other.device != device) {
            break;
        }
        match disk.sync_dir(above) {
            // This node did not create a directory that it cannot even read.
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Runs `work` and waits for it up to `patience`. After that it continues in the background, and `None` is returned.
/// On an inline thread it runs in place.
pub fn wait_at_most<T: Send + 'static>(patience: Duration, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    if is_inline() {
        return Some(work());
    }
    let (done, wait) = mpsc::sync_channel(1);
    // The caller may have stopped waiting.
    std::thread::spawn(move || drop(done.send(work())));
    wait.recv_timeout(patience).ok()
}

/// Starts `work` at once where it may block on the disk: on a suitable thread, or in place when this thread is
/// inline. Fails as `work` does, and with `Internal` when it panics.
pub fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> BoxFuture<'static, Result<T, Failure>> {
    if is_inline() {
        let done = catch_unwind(AssertUnwindSafe(work));
        return ready(done.unwrap_or_else(|_| Err(Failure::internal("A disk operation panicked.")))).boxed();
    }
    let (done, mut result) = oneshot::channel();
    // One type for all work: tokio's code for a task is compiled once for each.
    let work: Box<dyn FnOnce() + Send> = Box::new(move || drop(done.send(work())));
    let working = tokio::task::spawn_blocking(work);
    async move {
        working
            .await
            .map_err(|error| Failure::internal(format!("A disk operation failed: {}.", task_failure(error))))?;
        result.try_recv().map_err(|_| Failure::internal("A disk operation ended without a result."))?
    }
    .boxed()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;
    use crate::runtime::disk::OsDisk;

    #[test]
    fn new_directories_are_private_and_existing_ones_keep_their_mode() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        make_dir(&OsDisk, root.path()).unwrap();
        make_dir(&OsDisk, &root.path().join("parent/data")).unwrap();
        fs::create_dir(root.path().join("usual")).unwrap();
        let [usual, modes @ ..] =
            ["usual", "", "parent", "parent/data"].map(|dir| root.path().join(dir).metadata().unwrap().mode() & 0o777);
        assert_eq!(modes, [0o755, usual, 0o700]);
    }

    /// procfs has no fsync, like squashfs and autofs.
    #[cfg(target_os = "linux")]
    #[test]
    fn directories_on_other_file_systems_are_not_synced() {
        let root = tempfile::tempdir().unwrap();
        let open = fs::File::open(root.path()).unwrap();
        let below_procfs = format!("/proc/self/fd/{}/data", std::os::fd::AsRawFd::as_raw_fd(&open));
        make_dir(&OsDisk, Path::new(&below_procfs)).unwrap();
        assert!(root.path().join("data").is_dir());
    }
}
