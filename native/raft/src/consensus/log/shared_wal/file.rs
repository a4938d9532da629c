//! A group's log files, whose syncs go through the shared WAL.

use std::io;
use std::path::{MAIN_SEPARATOR, Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_base::runtime::disk::{Disk, DiskFile, Open};

use super::{SharedWal, format};

/// Larger writes are synced in their own file, which is faster than writing them twice.
const PARTS_BYTES_MAX: usize = 128 << 10;

/// The disk of a group's log.
pub struct WalDisk(pub Arc<SharedWal>);

/// An open log file tracked by the shared WAL.
pub struct LogFile {
    pub path: PathBuf,
    file: Box<dyn DiskFile>,
    /// Linux reports a failed sync only once, and both the group and a checkpoint must learn of it.
    failed: Mutex<bool>,
}

impl LogFile {
    /// Syncs the file itself.
    pub fn sync(&self) -> io::Result<()> {
        let mut failed = self.failed.lock();
        if *failed {
            return Err(io::Error::other("an earlier sync of the file has failed"));
        }
        self.file.sync().inspect_err(|_| *failed = true)
    }
}

struct WalBackedFile {
    shared_wal: Arc<SharedWal>,
    log: Arc<LogFile>,
    /// Its path within the node's directory.
    name: String,
    unsynced: Mutex<Unsynced>,
}

#[derive(Default)]
struct Unsynced {
    /// What was appended since the last sync; `None` if there is more to sync than that.
    parts: Option<Vec<u8>>,
    /// Where the last write ended.
    end: u64,
}

impl Disk for WalDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        if how == Open::Direct {
            // Direct I/O would wait for the disk, which the shared WAL exists to avoid.
            return Err(io::ErrorKind::Unsupported.into());
        }
        let name = path.strip_prefix(&self.0.dir).ok().and_then(Path::to_str).filter(|_| how != Open::Read);
        let Some(name) = name else { return self.0.disk.open(path, how) };
        self.0.release(path)?;
        let log = Arc::new(LogFile { path: path.into(), file: self.0.disk.open(path, how)?, failed: false.into() });
        // Every system can open this form, so a directory from Windows can be recovered on Linux.
        let name = name.replace(MAIN_SEPARATOR, "/");
        Ok(Box::new(WalBackedFile { shared_wal: self.0.clone(), log, name, unsynced: Mutex::default() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.release(from)?;
        self.0.release(to)?;
        self.0.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.release(path)?;
        self.0.disk.remove(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.disk.create_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.disk.sync_dir(dir)
    }

    fn identity(&self, path: &Path) -> io::Result<Option<quorate_base::runtime::platform::FileIdentity>> {
        self.0.disk.identity(path)
    }
}

impl DiskFile for WalBackedFile {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.log.file.read_at(offset, into)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        let mut unsynced = self.unsynced.lock();
        let parts = unsynced.parts.take().filter(|parts| parts.len() + bytes.len() <= PARTS_BYTES_MAX);
        let appends = offset >= unsynced.end;
        if !appends {
            self.shared_wal.release(&self.log.path)?;
        }
        let written = self.log.file.write_at(offset, bytes)?;
        *unsynced = Unsynced { parts: parts.filter(|_| appends), end: offset + written as u64 };
        if let Some(parts) = &mut unsynced.parts {
            format::put_part(parts, &self.name, offset, &bytes[..written]);
        }
        Ok(written)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut unsynced = self.unsynced.lock();
        unsynced.parts = None;
        if len < unsynced.end {
            self.shared_wal.release(&self.log.path)?;
        }
        self.log.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.log.file.len()
    }

    fn sync(&self) -> io::Result<()> {
        let mut unsynced = self.unsynced.lock();
        match unsynced.parts.take() {
            Some(parts) if !parts.is_empty() => self.shared_wal.commit(self.log.clone(), parts)?,
            _ => self.log.sync()?,
        }
        unsynced.parts = Some(Vec::new());
        Ok(())
    }
}

impl Drop for WalBackedFile {
    fn drop(&mut self) {
        if let Err(error) = self.shared_wal.release(&self.log.path) {
            let path = self.log.path.display();
            tracing::warn!(target: "quorate::log", "The end of {path} stays in the node's shared WAL: {error}");
        }
    }
}
