//! The operating system's disk, with hooks for fault injection.

use std::io;
use std::path::{Path, PathBuf};

use quorate_base::runtime::disk::{Disk, DiskFile, DiskSpace, Open, OsDisk};

/// Each hook performs the real operation unless it is overridden.
pub trait Hooks: Clone + Send + Sync + 'static {
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        OsDisk.open(path, how)
    }

    /// Whether the hooks below apply to this file.
    fn intercepts(&self, _path: &Path, _how: Open) -> bool {
        true
    }

    fn write_at(&self, file: &dyn DiskFile, _path: &Path, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        file.write_at(offset, bytes)
    }

    fn sync(&self, file: &dyn DiskFile, _path: &Path) -> io::Result<()> {
        file.sync()
    }

    /// By default the disk has no known size.
    fn space(&self) -> Option<DiskSpace> {
        None
    }
}

pub struct HookedDisk<H>(pub H);

struct HookedFile<H> {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    hooks: H,
}

impl<H: Hooks> Disk for HookedDisk<H> {
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        let file = self.0.open(path, how)?;
        if !self.0.intercepts(path, how) {
            return Ok(file);
        }
        Ok(Box::new(HookedFile { file, path: path.into(), hooks: self.0.clone() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        OsDisk.create_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        OsDisk.sync_dir(dir)
    }

    fn space(&self, _dir: &Path) -> io::Result<Option<DiskSpace>> {
        Ok(self.0.space())
    }
}

impl<H: Hooks> DiskFile for HookedFile<H> {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, into)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        self.hooks.write_at(self.file.as_ref(), &self.path, offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync(&self) -> io::Result<()> {
        self.hooks.sync(self.file.as_ref(), &self.path)
    }
}
