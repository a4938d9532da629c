//! The shared write-ahead log (WAL): group commit for the logs of all groups of a node.
//!
//! Each group writes its own log files. Instead of syncing them, it queues the written bytes for the shared WAL. The
//! first thread to find the WAL idle writes the whole queue as one block and syncs once. When the WAL is full, a
//! checkpoint syncs the log files and resets it. After a crash it is replayed before any log is opened.
//!
//! An idle group therefore pins no WAL space, and a closed group's directory is self-contained. The cost is that small
//! batches are written twice. The node's own log bypasses the shared WAL.

mod file;
mod format;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_base::datadir;
use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::random_u64;
use quorate_base::runtime::disk::{Disk, DiskFile, Open, OsDisk, write_all_at};

use self::file::{LogFile, WalDisk};
use self::format::{Contents, SECTOR};
use super::state::corrupt;

/// The shared WAL's name in the node's data directory.
const NAME: &str = "groups-journal";
/// The WAL's size, which bounds how much a checkpoint must sync while all groups wait.
const BYTES_MAX: u64 = 16 << 20;
/// It is filled in writes of this size, for the reason in `on_disk`.
const FILL_BYTES: u64 = 64 << 10;

/// The shared WAL of one node.
pub struct SharedWal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: u64,
    queue: Mutex<CommitQueue>,
    wal: Mutex<WalFile>,
    syncs: AtomicU64,
}

/// The writes queued for the next block: at most one per group, since its log blocks meanwhile.
#[derive(Default)]
struct CommitQueue {
    waiting: Vec<(Arc<LogFile>, Vec<u8>)>,
    block: Arc<Block>,
    writing: bool,
}

/// What the writers of one block wait for.
#[derive(Default)]
struct Block {
    outcome: OnceLock<Result<(), String>>,
    /// Wakes one of them to write the block, and the others once it is written.
    wake: Condvar,
}

#[derive(Default)]
struct WalFile {
    /// `None` before it is opened, and after a failure.
    file: Option<Box<dyn DiskFile>>,
    generation: u64,
    end: u64,
    /// The files with data in the WAL.
    covered: BTreeMap<PathBuf, Arc<LogFile>>,
}

impl SharedWal {
    /// For the node with the data directory `dir` and a log of `log_bytes`. Touches no file.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, log_bytes: u64) -> SharedWal {
        let bytes = (log_bytes / 8).min(BYTES_MAX).next_multiple_of(FILL_BYTES);
        let queue = Mutex::default();
        let wal = Mutex::default();
        let syncs = AtomicU64::new(0);
        SharedWal { disk, dir: dir.to_owned(), bytes, queue, wal, syncs }
    }

    /// The underlying disk.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// The disk for the log of a group. Blocks, and fails, as [`SharedWal::ready`].
    pub fn for_log(self: &Arc<SharedWal>) -> Result<Arc<dyn Disk>, Failure> {
        self.ready()?;
        Ok(Arc::new(WalDisk(self.clone())))
    }

    /// How many blocks were synced.
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Whether the node ever had groups.
    pub fn exists(&self) -> bool {
        self.dir.join(NAME).exists()
    }

    /// Opens the shared WAL, unless it is open and sound, and completes the log files from it. Fails with `Corrupt`,
    /// `Io`.
    pub fn ready(&self) -> Result<(), Failure> {
        let mut wal = self.wal.lock();
        if wal.file.is_some() {
            return Ok(());
        }
        let path = self.dir.join(NAME);
        let failed = |error| Failure::io(format!("Opening {}", path.display()), &error);
        if let Some(contents) = read(&self.dir)?.filter(|_| !planted::is(Defect::JournalNotReplayed)) {
            self.replay(&contents).map_err(failed)?;
        }
        let generation = random_u64()?;
        let file = Some(self.create(&path, generation).map_err(failed)?);
        *wal = WalFile { file, generation, end: SECTOR as u64, covered: BTreeMap::new() };
        Ok(())
    }

    fn replay(&self, contents: &Contents) -> io::Result<()> {
        for (name, parts) in contents {
            let file = match self.disk.open(&self.dir.join(name), Open::ReadWrite) {
                // Its group was deleted; if only the file was, the group's log notices that.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                opened => opened?,
            };
            parts.iter().try_for_each(|(offset, bytes)| write_all_at(file.as_ref(), *offset, bytes))?;
            file.sync()?;
        }
        Ok(())
    }

    /// Replaces the WAL with an empty one, preallocated so that syncs change no metadata.
    fn create(&self, path: &Path, generation: u64) -> io::Result<Box<dyn DiskFile>> {
        let temporary = path.with_extension("tmp");
        let zeros = vec![0; FILL_BYTES as usize];
        let file = self.disk.open(&temporary, Open::Create)?;
        (0..self.bytes).step_by(zeros.len()).try_for_each(|at| write_all_at(file.as_ref(), at, &zeros))?;
        write_all_at(file.as_ref(), 0, &format::header(generation, self.bytes))?;
        file.sync()?;
        self.disk.rename(&temporary, path)?;
        self.disk.sync_dir(&self.dir)?;
        self.disk.open(path, Open::ReadWrite)
    }

    /// Makes `parts` of `file` durable, together with those of other files.
    fn commit(&self, file: Arc<LogFile>, parts: Vec<u8>) -> io::Result<()> {
        let mut queue = self.queue.lock();
        queue.waiting.push((file, parts));
        let block = queue.block.clone();
        let Block { outcome, wake } = &*block;
        while queue.writing && outcome.get().is_none() {
            wake.wait(&mut queue);
        }
        if outcome.get().is_none() {
            let waiting =
                std::mem::replace(&mut *queue, CommitQueue { writing: true, ..CommitQueue::default() }).waiting;
            let written = MutexGuard::unlocked(&mut queue, || self.guarded(|wal| self.append(wal, waiting)));
            outcome.get_or_init(|| written.map_err(|error| error.to_string()));
            queue.writing = false;
            queue.block.wake.notify_one();
            wake.notify_all();
        }
        outcome.wait().clone().map_err(io::Error::other)
    }

    fn append(&self, wal: &mut WalFile, waiting: Vec<(Arc<LogFile>, Vec<u8>)>) -> io::Result<()> {
        let block = format::block(wal.generation, wal.end, waiting.iter().map(|(_, parts)| parts.as_slice()));
        wal.covered.extend(waiting.into_iter().map(|(file, _)| (file.path.clone(), file)));
        if wal.end + block.len() as u64 > self.bytes {
            return self.checkpoint(wal);
        }
        self.syncs.fetch_add(1, Ordering::Relaxed);
        wal.write(wal.end, &block)
    }

    /// Ensures that the WAL holds no data for `path`: replaying it after a crash would undo later changes to the file.
    fn release(&self, path: &Path) -> io::Result<()> {
        self.guarded(|wal| if wal.covered.contains_key(path) { self.checkpoint(wal) } else { Ok(()) })
    }

    fn checkpoint(&self, wal: &mut WalFile) -> io::Result<()> {
        if !planted::is(Defect::CheckpointWithoutSync) {
            wal.covered.values().try_for_each(|file| file.sync())?;
        }
        wal.generation = wal.generation.wrapping_add(1);
        wal.write(0, &format::header(wal.generation, self.bytes))?;
        wal.covered.clear();
        Ok(())
    }

    /// After a failure the shared WAL stays as it is on disk, and all logs fail until one is opened again.
    fn guarded(&self, work: impl FnOnce(&mut WalFile) -> io::Result<()>) -> io::Result<()> {
        let mut wal = self.wal.lock();
        work(&mut wal).inspect_err(|_| wal.file = None)
    }
}

impl WalFile {
    fn write(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let file =
            self.file.as_deref().ok_or_else(|| io::Error::other("the shared WAL of the node's groups has failed"))?;
        write_all_at(file, at, bytes)?;
        self.end = at + bytes.len() as u64;
        file.sync()
    }
}

/// Reads the WAL in the data directory `dir`; `None` if it is absent and not needed. Fails with `Corrupt`, `Io`.
fn read(dir: &Path) -> Result<Option<Contents>, Failure> {
    let path = dir.join(NAME);
    let damaged = |offset| corrupt(format!("{} is damaged at offset {offset}.", path.display()));
    match std::fs::read(&path) {
        Ok(data) => return format::parse(data.into()).map(Some).map_err(damaged),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(Failure::io(format!("Reading {}", path.display()), &error)),
    }
    for group in datadir::groups_in(dir)? {
        let dir = datadir::group_dir(dir, &group);
        if datadir::stored_in(&dir)?.is_some_and(|(_, noted)| !noted.closed) && datadir::ordered_in(&dir)?.is_none() {
            return Err(corrupt(format!("{} is missing, and the group \"{group}\" was not closed.", path.display())));
        }
    }
    Ok(None)
}

/// Completes the log files of the stopped node at `dir` from its WAL, and empties the WAL. Skips the `replaced`
/// directories, whose files only share their names with those that the node wrote. Fails with `Corrupt`, `Io`.
pub fn drain(dir: &Path, replaced: &[PathBuf]) -> Result<(), Failure> {
    let Some(mut contents) = read(dir)?.filter(|contents| !contents.is_empty()) else { return Ok(()) };
    contents.retain(|name, _| !replaced.iter().any(|group| dir.join(name).starts_with(group)));
    // The node resizes it when it starts.
    let wal = SharedWal::new(Arc::new(OsDisk), dir, FILL_BYTES);
    let path = dir.join(NAME);
    let failed = |error| Failure::io(format!("Replaying {}", path.display()), &error);
    wal.replay(&contents).map_err(failed)?;
    wal.create(&path, random_u64()?).map(drop).map_err(failed)
}

/// Checks, read-only, that the log files below `within` contain everything in the WAL of `dir`. Fails with
/// `Unavailable` if they do not, and with `Corrupt`, `Io`.
pub fn check_complete(dir: &Path, within: &Path) -> Result<(), Failure> {
    for (name, parts) in read(dir)?.unwrap_or_default() {
        let path = dir.join(name);
        if !path.starts_with(within) || !path.exists() {
            continue;
        }
        let data = std::fs::read(&path).map_err(|error| Failure::io(format!("Reading {}", path.display()), &error))?;
        if !parts.iter().all(|(at, bytes)| data.get(*at as usize..).is_some_and(|there| there.starts_with(bytes))) {
            let path = path.display();
            let dir = dir.display();
            let message =
                format!("The end of {path} is still in the node's shared WAL: start and stop the node of {dir} once.");
            return Err(Failure::new(quorate_base::error::Code::Unavailable, message));
        }
    }
    Ok(())
}
