//! Windows 10 and later, on NTFS. `unix.rs` says what each item does; the comments here say what differs.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::os::windows::fs::FileExt as _;
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use futures_util::future::select_ok;
use memmap2::MmapMut;
use tokio::net::{TcpSocket, TcpStream};
use winapi_util::{Handle, file::information};

use super::{FileIdentity, ForeignOwner};
use crate::runtime::disk::DiskSpace;

pub const CAVEAT: Option<&str> = Some(
    "On Windows, Quorate's servers are for development only: a power cut may lose acknowledged writes. Run production \
     servers on Linux.",
);

const ERROR_ACCESS_DENIED: i32 = 5;
const ERROR_SHARING_VIOLATION: i32 = 32;
const ERROR_DISK_FULL: i32 = 112;

/// How long a rename waits for others to close their files.
const RENAME_WAIT: Duration = Duration::from_secs(2);
const RENAME_POLL: Duration = Duration::from_millis(10);

/// Unix's positional I/O. Concurrent calls are safe, since each passes its offset to the system, but they move the
/// cursor.
pub trait FileExt {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize>;
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;
    fn read_exact_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(into, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        self.seek_write(bytes, offset)
    }

    fn read_exact_at(&self, mut into: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !into.is_empty() {
            let read = self.seek_read(into, offset)?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            (into, offset) = (&mut into[read..], offset + read as u64);
        }
        Ok(())
    }

    fn write_all_at(&self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = self.seek_write(bytes, offset)?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            (bytes, offset) = (&bytes[written..], offset + written as u64);
        }
        Ok(())
    }
}

pub fn inode(file: &File) -> io::Result<u64> {
    Ok(information(file)?.file_index())
}

pub fn identity(path: &Path) -> io::Result<FileIdentity> {
    let file = information(Handle::from_path_any(path)?)?;
    Ok(FileIdentity { device: file.volume_serial_number(), inode: file.file_index() })
}

/// NTFS leaves no holes in a file unless it is asked to.
pub fn allocated_bytes(file: &Metadata) -> u64 {
    file.len()
}

pub fn space(dir: &Path) -> io::Result<DiskSpace> {
    Ok(DiskSpace { free_bytes: fs2::available_space(dir)?, total_bytes: fs2::total_space(dir)? })
}

pub fn free_inodes(_dir: &Path) -> io::Result<Option<u64>> {
    Ok(None)
}

/// Files inherit their permissions from their directory, whoever creates them.
pub fn locked_out_of(_path: &Path) -> Option<ForeignOwner> {
    None
}

pub fn disk_full() -> io::Error {
    io::Error::from_raw_os_error(ERROR_DISK_FULL)
}

/// Inherits the permissions of its parent, which are private within a user's profile.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)
}

/// Inherits the permissions of its directory.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    File::create(path)
}

pub fn private_file() -> fs::OpenOptions {
    File::options()
}

pub fn make_private(_path: &Path) -> io::Result<()> {
    Ok(())
}

/// `FlushFileBuffers` needs write access.
pub fn open_to_sync(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}

/// Windows has no documented way to sync a directory, and raft-engine and fjall do not try; hence [`CAVEAT`].
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    dir.metadata().map(drop)
}

/// Waits for virus scanners, and for the threads of a storage engine that was just closed: their open files prevent it.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let in_use =
        |error: &io::Error| matches!(error.raw_os_error(), Some(ERROR_ACCESS_DENIED | ERROR_SHARING_VIOLATION));
    let begun = Instant::now();
    loop {
        match fs::rename(from, to) {
            Err(error) if in_use(&error) && begun.elapsed() < RENAME_WAIT => std::thread::sleep(RENAME_POLL),
            outcome => return outcome,
        }
    }
}

/// The open lock would prevent the rename. So does that of anybody who takes it meanwhile.
pub fn rename_locked(from: &Path, to: &Path, lock: File) -> io::Result<Option<File>> {
    drop(lock);
    rename(from, to).map(|()| None)
}

pub fn bypass_cache(_: &mut OpenOptions) -> io::Result<&mut OpenOptions> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Extending a file reserves its space anyway.
pub fn preallocate(_: &File, _offset: u64, _len: u64) -> io::Result<bool> {
    Ok(false)
}

pub fn use_huge_pages(_: &MmapMut) -> io::Result<()> {
    Ok(())
}

/// That is the default. SO_REUSEADDR would let a second server take the port of a live one.
pub fn allow_rebinding(_: &TcpSocket) -> io::Result<()> {
    Ok(())
}

/// Windows takes two seconds to report a closed port, and `localhost` means `::1` before `127.0.0.1`. So the addresses
/// of this machine are tried at the same time.
pub async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    if addresses.len() < 2 || !addresses.iter().all(|address| address.ip().is_loopback()) {
        return TcpStream::connect(addresses).await;
    }
    let attempts: Vec<_> = addresses.iter().copied().map(TcpStream::connect).map(Box::pin).collect();
    select_ok(attempts).await.map(|(stream, _others)| stream)
}

/// `Instant` reads `QueryPerformanceCounter`, which includes standby and hibernation.
pub fn time_with_suspensions() -> Duration {
    monotonic_time()
}

pub fn monotonic_time() -> Duration {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGAN.elapsed()
}

pub fn last_tick() -> Option<Duration> {
    None
}
