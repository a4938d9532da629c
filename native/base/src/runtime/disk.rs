//! Abstracts everything that must survive a power cut: opening, writing, syncing and renaming files. [`OsDisk`] is
//! the operating system; a simulated disk can lose unsynced data. Directories and whole files are always read through
//! the operating system, so a simulated disk keeps its current state in real files.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::runtime::platform::{self, FileIdentity};

/// What direct writes are aligned to, in bytes: the largest sector of disks in use.
pub const BLOCK_BYTES: usize = 4 << 10;

/// The size of a file system.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// Available to unprivileged processes.
    pub free_bytes: u64,
    /// The capacity.
    pub total_bytes: u64,
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// Reading an existing file.
    Read,
    /// Reading and writing an existing file.
    ReadWrite,
    /// Reading and writing a file that is truncated, or created when absent.
    Create,
    /// Reading and writing a new file; fails if it exists.
    CreateNew,
    /// Writing an existing file past the page cache. Offset, length and address of each write are multiples of [`BLOCK_BYTES`]. It still
    /// needs a sync. Fails with `Unsupported` or `InvalidInput`, at once or at a write, where the file system has no such writes.
    Direct,
}

/// An open file. All calls take an offset in bytes; there is no cursor. Every call fails with the operating system's
/// error.
pub trait DiskFile: Send + Sync {
    /// Reads at `offset` into `into`; returns the number of bytes, 0 at the end of the file.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize>;
    /// Writes at `offset`; returns the number of bytes written, which may be fewer than given.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<usize>;
    /// Truncates the file, or extends it with zeros, to `len` bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Extends the file with zeros, if it ends before the `len` bytes at `offset`. Where it can, it reserves room for them.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        extend(self, offset + len)
    }
    /// The current length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// True when the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|len| len == 0)
    }
    /// Makes contents and length durable (fdatasync); the file's name is durable only after [`Disk::sync_dir`].
    fn sync(&self) -> io::Result<()>;
}

/// A file system. Every call fails with the operating system's error.
pub trait Disk: Send + Sync + 'static {
    /// Opens the file at `path`, or creates it, accessible only to its owner.
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>>;
    /// Renames the file at `from` to `to`, replacing an existing one. Durable after [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes the file at `path`. Durable after [`Disk::sync_dir`].
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Creates `dir`, accessible only to its owner, and its missing parents. Existing directories keep their mode.
    /// Durable after [`Disk::sync_dir`] of the parent directory.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Which file is at `path`, if this disk can tell.
    fn identity(&self, _path: &Path) -> io::Result<Option<FileIdentity>> {
        Ok(None)
    }
    /// The size of the file system that holds `dir`, if it has a known one.
    fn space(&self, _dir: &Path) -> io::Result<Option<DiskSpace>> {
        Ok(None)
    }
    /// How many more files that file system can hold, if it has a known limit.
    fn free_inodes(&self, _dir: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

fn extend(file: &(impl DiskFile + ?Sized), len: u64) -> io::Result<()> {
    if file.len()? < len { file.set_len(len) } else { Ok(()) }
}

/// Fills `into` from `offset`. Fails as [`DiskFile::read_at`] does, and when the file ends before.
pub fn read_exact_at(file: &dyn DiskFile, mut offset: u64, mut into: &mut [u8]) -> io::Result<()> {
    while !into.is_empty() {
        match file.read_at(offset, into) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                offset += read as u64;
                into = &mut into[read..];
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes all of `bytes` at `offset`. Fails as [`DiskFile::write_at`] does, and when that writes nothing.
pub fn write_all_at(file: &dyn DiskFile, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write_at(offset, bytes) {
            Ok(0) => return Err(io::Error::new(io::ErrorKind::WriteZero, "the disk accepted no bytes")),
            Ok(written) => {
                offset += written as u64;
                bytes = &bytes[written..];
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The operating system's files.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        let mut options = platform::private_file();
        options.read(true).write(how != Open::Read);
        match how {
            Open::Read | Open::ReadWrite => &mut options,
            Open::Create => options.create(true).truncate(true),
            Open::CreateNew => options.create_new(true),
            Open::Direct => platform::bypass_cache(&mut options)?,
        };
        Ok(Box::new(options.open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        platform::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        // Private parents would lock out a user who is later given `dir`.
        dir.parent().map_or(Ok(()), fs::create_dir_all)?;
        platform::create_private_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        platform::sync_dir(dir)
    }

    fn identity(&self, path: &Path) -> io::Result<Option<FileIdentity>> {
        platform::identity(path).map(Some)
    }

    /// Some network and user-space file systems report no size.
    fn space(&self, dir: &Path) -> io::Result<Option<DiskSpace>> {
        let DiskSpace { free_bytes: free, total_bytes: total } = platform::space(dir)?;
        let space = DiskSpace { free_bytes: free.min(i64::MAX as u64), total_bytes: total.min(i64::MAX as u64) };
        Ok(Some(space).filter(|space| space.total_bytes > 0))
    }

    fn free_inodes(&self, dir: &Path) -> io::Result<Option<u64>> {
        platform::free_inodes(dir)
    }
}

impl DiskFile for File {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        platform::FileExt::read_at(self, into, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        platform::FileExt::write_at(self, bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        if platform::preallocate(self, offset, len)? { Ok(()) } else { extend(self, offset + len) }
    }

    fn len(&self) -> io::Result<u64> {
        self.metadata().map(|metadata| metadata.len())
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
