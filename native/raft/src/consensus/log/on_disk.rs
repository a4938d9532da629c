//! raft-engine's file system over a [`Disk`], real or simulated. Its own one would sync with fsync(2) on macOS, which leaves data in
//! the disk's cache (its env/log_fd/unix.rs); the standard library uses F_FULLFSYNC.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::planted::{self, Defect};
use quorate_base::runtime::disk::{Disk, DiskFile, Open};
use quorate_base::runtime::platform;
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};

use super::direct::Direct;
use super::files::append_seq;
use super::scan::FILE_HEADER;
use super::sync_monitor::SyncMonitor;

/// The most bytes of one write to a spare file; raft-engine writes the rest with further ones. Linux caches a file in folios as
/// large as the write that made them, up to 2 MiB, and ext4 visits every block of a folio when it syncs a part
/// (`mpage_process_page_bufs`). After raft-engine's writes of 16 MiB, each sync of a small batch takes a quarter longer.
const FILL_BYTES_MAX: usize = 64 << 10;

/// By this word in an error raft-engine knows a full disk (`is_no_space_err`). It then goes on in the next file, which may be a spare
/// one and need no more room; and it gives up spare files that it could not fill.
const FULL: &str = "nospace";

/// See the module.
pub(super) struct OnDisk {
    pub disk: Arc<dyn Disk>,
    pub seen: Arc<SyncMonitor>,
}

pub(super) struct OpenFile {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    /// Its number in the log; `None` for a spare file.
    seq: Option<u64>,
    seen: Arc<SyncMonitor>,
}

/// A position in a file, for reading and writing.
pub(super) struct Cursor {
    open: Arc<OpenFile>,
    at: u64,
    /// For a writer: the file is at least this long.
    len: u64,
    /// For a writer of batches, where the disk has direct writes.
    direct: Option<Direct>,
}

impl OnDisk {
    fn open_file(&self, path: &Path, how: Open) -> io::Result<OpenFile> {
        Ok(OpenFile {
            file: self.disk.open(path, how)?,
            path: path.into(),
            seq: append_seq(path),
            seen: self.seen.clone(),
        })
    }
}

impl FileSystem for OnDisk {
    type Handle = OpenFile;
    type Reader = Cursor;
    type Writer = Cursor;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<OpenFile> {
        self.open_file(path.as_ref(), Open::Create)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<OpenFile> {
        self.open_file(path.as_ref(), if permission == Permission::ReadOnly { Open::Read } else { Open::ReadWrite })
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        match self.disk.remove(path.as_ref()) {
            // See `release`.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn reuse<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        match self.disk.rename(from.as_ref(), to.as_ref()) {
            // See `release`. An empty spare file would be of no use.
            Err(error) if error.kind() == io::ErrorKind::NotFound => match append_seq(to.as_ref()) {
                Some(_) => self.create(to).map(drop),
                None => Ok(()),
            },
            renamed => renamed,
        }
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.disk.rename(from.as_ref(), to.as_ref())
    }

    fn new_reader(&self, open: Arc<OpenFile>) -> io::Result<Cursor> {
        Ok(Cursor { open, at: 0, len: 0, direct: None })
    }

    fn new_writer(&self, open: Arc<OpenFile>) -> io::Result<Cursor> {
        let direct = match open.seq.map(|_| self.disk.open(&open.path, Open::Direct)) {
            Some(Err(error)) if is_not_direct(&error) => None,
            file => file.transpose()?.map(Direct::new),
        };
        if open.seq.is_some() {
            *self.seen.active.lock() = self.disk.identity(&open.path)?.map(|identity| (open.path.clone(), identity));
        }
        Ok(Cursor { len: open.file.len()?, direct, open, at: 0 })
    }
}

impl Handle for OpenFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.file.set_len(offset as u64)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.file.len().map(|len| len as usize)
    }

    /// Never fails; see [`SyncMonitor`].
    fn sync(&self) -> io::Result<()> {
        self.seen.sync(|| self.file.sync());
        Ok(())
    }
}

impl Cursor {
    /// The header goes through the cache, and alone: it is written while a power cut may still bring back the former name of a reused file,
    /// and the zeros of a direct write would then be damage within the log.
    fn write_some(&mut self, data: &[u8]) -> io::Result<usize> {
        let cached = self.open.file.as_ref();
        if let Some(direct) = self.direct.as_mut().filter(|_| self.at >= FILE_HEADER as u64) {
            match direct.write(cached, self.len, self.at, data) {
                Ok(0) => {}
                Err(error) if is_not_direct(&error) => self.direct = None,
                outcome => return outcome,
            }
        }
        cached.write_at(self.at, data)
    }
}

impl Read for Cursor {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.open.file.read_at(self.at, out)?;
        self.at += read as u64;
        Ok(read)
    }
}

impl Write for Cursor {
    fn write(&mut self, mut data: &[u8]) -> io::Result<usize> {
        let OpenFile { seq, seen, .. } = self.open.as_ref();
        if let Some(failure) = seen.failure() {
            return Err(io::Error::other(failure.message));
        }
        match seq {
            Some(seq) => seen.writing(*seq),
            None => data = &data[..data.len().min(FILL_BYTES_MAX)],
        }
        let written = match self.write_some(data) {
            Err(error) if is_full(&error) && planted::is(Defect::FullDiskSwallowed) => data.len(),
            Err(error) if is_full(&error) => return Err(io::Error::new(error.kind(), FULL)),
            written => written?,
        };
        self.at += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Cursor {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        let at = match position {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::Current(by) => self.at.checked_add_signed(by),
            SeekFrom::End(by) => self.open.file.len()?.checked_add_signed(by),
        };
        self.at = at.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "seek before the start of the file"))?;
        Ok(self.at)
    }
}

impl WriteExt for Cursor {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.open.truncate(offset)?;
        (self.at, self.len) = (offset as u64, offset as u64);
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.open.file.allocate(offset as u64, size as u64)?;
        self.len = self.len.max((offset + size) as u64);
        Ok(())
    }
}

/// See [`Open::Direct`].
fn is_not_direct(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Unsupported | io::ErrorKind::InvalidInput)
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The system's error behind one of raft-engine, if there is one. It asks to try again only after a full disk (`SinglePipe::append`).
/// Its other errors may be shown: in the pinned version they hold paths, offsets and checksums, but no entries.
pub(super) fn system_error(error: raft_engine::Error) -> Result<io::Error, raft_engine::Error> {
    match error {
        raft_engine::Error::Io(error) if !is_full(&error) => Ok(error),
        raft_engine::Error::Io(_) | raft_engine::Error::TryAgain(_) => Ok(platform::disk_full()),
        other => Err(other),
    }
}
