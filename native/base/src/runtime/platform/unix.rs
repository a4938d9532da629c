//! Linux and macOS.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::net::SocketAddr;
pub use std::os::unix::fs::FileExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use memmap2::MmapMut;
use rustix::time::{ClockId, clock_gettime};
use tokio::net::{TcpSocket, TcpStream};

use super::{FileIdentity, ForeignOwner};
use crate::runtime::disk::DiskSpace;

/// What a node has to say about running on this system.
pub const CAVEAT: Option<&str> = None;

/// The number of `file` within its file system.
pub fn inode(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.ino())
}

/// The device and the inode of the file or directory at `path`.
pub fn identity(path: &Path) -> io::Result<FileIdentity> {
    path.metadata().map(|file| FileIdentity { device: file.dev(), inode: file.ino() })
}

/// The space that a file takes on the disk.
pub fn allocated_bytes(file: &Metadata) -> u64 {
    file.blocks() * 512
}

/// The available and the total bytes of the file system that holds `dir`.
pub fn space(dir: &Path) -> io::Result<DiskSpace> {
    let stats = rustix::fs::statvfs(dir)?;
    Ok(DiskSpace {
        free_bytes: stats.f_bavail.saturating_mul(stats.f_frsize),
        total_bytes: stats.f_blocks.saturating_mul(stats.f_frsize),
    })
}

/// How many more files that file system can hold. Those without a limit, such as btrfs, report a total of 0.
pub fn free_inodes(dir: &Path) -> io::Result<Option<u64>> {
    let stats = rustix::fs::statvfs(dir)?;
    Ok((stats.f_files > 0).then_some(stats.f_favail))
}

/// The owner of `path` and this process's user, if they differ and the process may not read and write it.
pub fn locked_out_of(path: &Path) -> Option<ForeignOwner> {
    let owner = path.metadata().ok()?.uid();
    let user = rustix::process::geteuid().as_raw();
    let access = rustix::fs::access(path, rustix::fs::Access::READ_OK | rustix::fs::Access::WRITE_OK);
    (owner != user && access == Err(rustix::io::Errno::ACCESS)).then_some(ForeignOwner { owner, user })
}

/// The system's error for a full disk.
pub fn disk_full() -> io::Error {
    rustix::io::Errno::NOSPC.into()
}

/// Creates `dir`, accessible only to its owner, unless it exists.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Creates a file that only its owner can read, or truncates an existing one.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    private_file().write(true).create(true).truncate(true).open(path)
}

/// Options under which a new file is accessible only to its owner.
pub fn private_file() -> OpenOptions {
    let mut options = File::options();
    options.mode(0o600);
    options
}

/// Takes all rights to the file or directory at `path` from everyone but its owner.
pub fn make_private(path: &Path) -> io::Result<()> {
    const OTHERS: u32 = 0o077;
    match path.metadata()?.mode() {
        mode if mode & OTHERS == 0 => Ok(()),
        mode => fs::set_permissions(path, fs::Permissions::from_mode(mode & !OTHERS)),
    }
}

/// Opens an existing file in order to sync it.
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Makes the names in `dir` durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Renames a file or a directory, replacing an existing file.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Renames the directory that contains `lock`. Returns the lock if it is still held.
pub fn rename_locked(from: &Path, to: &Path, lock: File) -> io::Result<Option<File>> {
    rename(from, to).map(|()| Some(lock))
}

/// Makes `options` bypass the page cache. Fails with `Unsupported`.
///
/// The kernel writes cached changes of the same range first, and drops the range from the cache (`iomap_dio_rw`). So
/// reads and writes through other descriptors see direct writes, and the reverse.
#[cfg(target_os = "linux")]
pub fn bypass_cache(options: &mut OpenOptions) -> io::Result<&mut OpenOptions> {
    Ok(options.custom_flags(rustix::fs::OFlags::DIRECT.bits().cast_signed()))
}

/// Fails with `Unsupported`: only Linux bypasses the page cache.
#[cfg(not(target_os = "linux"))]
pub fn bypass_cache(_: &mut OpenOptions) -> io::Result<&mut OpenOptions> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Reserves `len` bytes at `offset`, extending the file. False if the file system cannot.
#[cfg(target_os = "linux")]
pub fn preallocate(file: &File, offset: u64, len: u64) -> io::Result<bool> {
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), offset, len) {
        Err(rustix::io::Errno::OPNOTSUPP) => Ok(false),
        outcome => Ok(outcome.map(|()| true)?),
    }
}

/// Returns false: only Linux reserves space.
#[cfg(not(target_os = "linux"))]
pub fn preallocate(_: &File, _offset: u64, _len: u64) -> io::Result<bool> {
    Ok(false)
}

/// Asks for huge pages behind `map`, where the system has them.
#[cfg(target_os = "linux")]
pub fn use_huge_pages(map: &MmapMut) -> io::Result<()> {
    map.advise(memmap2::Advice::HugePage)
}

/// Does nothing: only Linux is asked for huge pages.
#[cfg(not(target_os = "linux"))]
pub fn use_huge_pages(_: &MmapMut) -> io::Result<()> {
    Ok(())
}

/// Lets a restarted server listen while its old connections are in TIME_WAIT. Two live listeners still exclude each
/// other.
pub fn allow_rebinding(socket: &TcpSocket) -> io::Result<()> {
    socket.set_reuseaddr(true)
}

/// Connects to the first of `addresses` that accepts.
pub async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    TcpStream::connect(addresses).await
}

/// A clock that continues while the machine is suspended: on macOS, unlike Linux, that is `CLOCK_MONOTONIC`
/// (clock_gettime(3)).
pub fn time_with_suspensions() -> Duration {
    #[cfg(target_os = "linux")]
    return read(ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    return read(ClockId::Monotonic);
}

/// The monotonic clock, which on Linux stops while the machine is suspended.
pub fn monotonic_time() -> Duration {
    read(ClockId::Monotonic)
}

/// The monotonic clock at the kernel's last tick. Only Linux has that.
#[inline]
pub fn last_tick() -> Option<Duration> {
    #[cfg(target_os = "linux")]
    return Some(read(ClockId::MonotonicCoarse));
    #[cfg(not(target_os = "linux"))]
    return None;
}

#[inline]
fn read(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
