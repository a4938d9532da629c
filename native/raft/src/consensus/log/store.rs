//! Opening and closing a log store.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fs2::FileExt;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{LOG_READ_BYTES, LOG_READS_MAX};
use quorate_base::runtime::chance::is_inline;
use quorate_base::runtime::delays::Pace;
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::durable::{blocking, make_dir};
use quorate_base::runtime::histogram::Histogram;
use quorate_base::runtime::panics;
use quorate_base::runtime::worker::{Worker, apart};
use raft_engine::{Config, ReadableSize, RecoveryMode};
use tokio::sync::{mpsc, oneshot};

use super::files::{Ledger, append_seq};
use super::marks::{self, Marks};
use super::on_disk::{OnDisk, system_error};
use super::options::{LogOptions, LogStats};
use super::reader::{self, Engine, Request};
use super::state::{Operation, Shared, corrupt};
use super::sync_monitor::{SyncMonitor, Syncs};
use super::writer::Writer;
use super::{scan, state};
use crate::raft_types::{Entry, LogId, Vote};

/// Threads that read the log's files at open.
const RECOVERY_THREADS: usize = 2;

/// A Raft log on disk; see the module for how it works. Clones share the log; dropping the last one closes it.
#[derive(Clone)]
pub struct LogStore {
    pub(super) inner: Arc<Inner>,
}

/// Called with the log and each committed position.
type Listener = Box<dyn Fn(&LogStore, LogId) + Send + Sync>;

pub(super) struct Inner {
    pub dir: PathBuf,
    pub shared: Arc<Shared>,
    pub requests: Mutex<Option<mpsc::Sender<Request>>>,
    pub listener: OnceLock<Listener>,
    seen: Arc<SyncMonitor>,
    disk: Arc<dyn Disk>,
    /// The files as they were at open.
    found: Ledger,
    workers: Mutex<Vec<Worker>>,
    /// Reads files directly, for [`LogStore::read_now`]; `None` once closed.
    files: Mutex<Option<ReadFiles>>,
}

/// Reads the entries `first..end`: a prefix of them, or `None` when they are missing.
type ReadFiles = Arc<dyn Fn(u64, u64) -> Result<Option<Vec<Entry>>, Failure> + Send + Sync>;

/// The extent of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The newest vote.
    pub vote: Option<Vote>,
    /// Index of the first entry, when there is one.
    pub first: u64,
    /// The last entry; the purged one when there is none.
    pub last: Option<LogId>,
    /// The last entry that was purged.
    pub purged: Option<LogId>,
}

/// The result of opening.
struct Opened {
    engine: Arc<Engine>,
    writer: Writer,
    marks: Marks,
    seen: Arc<SyncMonitor>,
}

impl LogStore {
    /// Opens the log in `dir`, which is created when absent. A torn write at the end, which was never acknowledged,
    /// is truncated. Blocks while it reads the newest part of the log. Fails with `Locked` when another store has it
    /// open, with `Corrupt` when anything acknowledged is damaged or missing (naming file and offset where known),
    /// and with `Io`.
    pub fn open(dir: &Path, options: LogOptions) -> Result<LogStore, Failure> {
        LogStore::open_on(dir, options, Arc::new(OsDisk), Pace::default())
    }

    /// [`LogStore::open`] on `disk`, slowed down by `pace`. If this thread is inline, the store uses workers in the
    /// current runtime instead of threads.
    pub fn open_on(dir: &Path, options: LogOptions, disk: Arc<dyn Disk>, pace: Pace) -> Result<LogStore, Failure> {
        // With one thread, raft-engine is deterministic.
        let threads = if is_inline() { 1 } else { RECOVERY_THREADS };
        let Opened { engine, writer, marks, seen } = apart(|| prepare(dir, &options, &disk, threads))?;
        let (sender, requests) = mpsc::channel(LOG_READS_MAX);
        let inner = Inner {
            dir: dir.to_path_buf(),
            shared: writer.shared.clone(),
            requests: Mutex::new(Some(sender)),
            listener: OnceLock::new(),
            seen,
            disk,
            found: writer.ledger.clone(),
            workers: Mutex::new(Vec::new()),
            files: Mutex::new(None),
        };
        let store = LogStore { inner: Arc::new(inner) };
        let group = options.group;
        store.start(&format!("quorate-log-{}", options.name), writer.run(pace.clone()))?;
        apart(|| check_ends(&engine, group, &marks))?;
        let files = engine.clone();
        let files: ReadFiles =
            Arc::new(move |first, end| apart(|| reader::read(&files, group, first, end, LOG_READ_BYTES)));
        *store.inner.files.lock() = Some(files);
        store.start(&format!("quorate-logread-{}", options.name), reader::run(engine, group, requests, pace))?;
        Ok(store)
    }

    fn start(&self, name: &str, work: impl Future<Output = ()> + Send + 'static) -> Result<(), Failure> {
        let worker = Worker::start(name, work)?;
        self.inner.workers.lock().push(worker);
        Ok(())
    }

    /// Why this store no longer acknowledges anything; `None` while it is healthy. The failure is permanent: fix the
    /// cause and reopen the directory.
    pub fn health(&self) -> Option<Failure> {
        self.inner.shared.state.lock().failure.clone()
    }

    /// Whether the file that this open log writes to is no longer at its path, so that a restart would not find it.
    /// Blocks.
    pub fn is_deleted(&self) -> bool {
        let active = || self.inner.seen.active.lock().clone();
        let Some((path, identity)) = active() else { return false };
        let is_gone = match self.inner.disk.identity(&path) {
            Ok(found) => found != Some(identity),
            // A disk that fails otherwise fails the next write too.
            Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        };
        // The log may have moved on meanwhile, and released that file.
        is_gone && active() == Some((path, identity)) && !self.inner.shared.state.lock().closing
    }

    /// Changes [`LogOptions::cache_bytes`].
    pub fn limit_cache(&self, bytes: usize) {
        self.inner.shared.state.lock().limit_cache(bytes);
    }

    /// The longest sync since the last call, in microseconds.
    pub fn take_longest_sync_us(&self) -> u64 {
        self.inner.seen.take_longest()
    }

    /// How long the batch that is being written and synced has taken so far; zero without one.
    pub fn pending_sync(&self) -> Duration {
        self.inner.shared.writing.elapsed()
    }

    /// The durations of the syncs since the store was opened.
    pub fn sync_latency(&self) -> &Histogram {
        &self.inner.seen.latency
    }

    /// Statistics since the store was opened.
    pub fn stats(&self) -> LogStats {
        let Syncs { count: syncs, last_us: sync_last_us, mean_us: sync_mean_us, max_us: sync_max_us } =
            self.inner.seen.syncs();
        let (sync_recent_us, sync_pending_us) =
            (self.inner.seen.recent_median(), self.pending_sync().as_micros() as u64);
        let state = self.inner.shared.state.lock();
        let (batches, entries, bytes) = (state.batches, state.entries, state.bytes);
        LogStats {
            syncs,
            batches,
            entries,
            bytes,
            sync_last_us,
            sync_mean_us,
            sync_max_us,
            sync_recent_us,
            sync_pending_us,
        }
    }

    /// Roughly how many bytes followed the entry `index` when the store was opened, to within a file.
    pub fn bytes_found_after(&self, index: Option<u64>) -> u64 {
        self.inner.found.bytes_after(index)
    }

    /// Deletes the files that hold only purged entries, instead of keeping them for reuse. Fails with `Io`, `Closed`.
    pub async fn release_files(&self) -> Result<(), Failure> {
        let (disk, (done, released)) = (self.inner.disk.clone(), oneshot::channel());
        self.inner.shared.submit(|_| Ok(Operation::Release { disk, done })).await?;
        released.await.map_err(|_| Failure::closed())?
    }

    /// The vote, the first and the last entry (durable or not) and the last purged one, at this moment.
    pub fn extent(&self) -> Extent {
        let state = self.inner.shared.state.lock();
        let (marks, (first, _)) = (&state.marks, state.marks.range());
        Extent { vote: marks.vote, first, last: marks.tail, purged: marks.purged }
    }

    /// Calls `listener` with this log and each committed position, before the state machine gets the entries. It runs
    /// on the consensus thread and must not block. Only the first listener is registered.
    pub fn on_committed(&self, listener: impl Fn(&LogStore, LogId) + Send + Sync + 'static) {
        self.inner.listener.get_or_init(|| Box::new(listener));
    }

    /// The entries after index `after` (from the very first for `None`) to `last`, if all of them are in memory and
    /// have at most about [`LOG_READ_BYTES`]. Never blocks.
    pub fn recent(&self, after: Option<u64>, last: LogId) -> Option<Vec<Entry>> {
        let first = after.map_or(0, |after| after + 1);
        let entries = self.inner.shared.state.lock().plan(first, last.index + 1, LOG_READ_BYTES).hot;
        let whole = entries.first()?.log_id.index == first && entries.last()?.log_id == last;
        whole.then_some(entries)
    }

    /// A consistent view of the entries `first..end`, as far as the log has them. For inspecting a log: bypasses all
    /// queues and blocks on the disk. Fails with `Corrupt`, `Io`, `Closed`.
    pub fn read_now(&self, first: u64, end: u64) -> Result<Vec<Entry>, Failure> {
        let (mut entries, mut begun) = (Vec::new(), None);
        let mut next = first;
        loop {
            let plan = self.inner.shared.state.lock().plan(next, end, LOG_READ_BYTES);
            if *begun.get_or_insert(plan.epoch) != plan.epoch {
                // Truncated or purged meanwhile.
                (entries, begun, next) = (Vec::new(), None, first);
                continue;
            }
            let some = match plan.cold {
                None => plan.hot,
                Some((first, end)) => {
                    let files = self.inner.files.lock().clone().ok_or_else(Failure::closed)?;
                    let gone = || corrupt(format!("The log entries {first} to {} are missing.", end - 1));
                    files(first, end)?.ok_or_else(gone)?
                }
            };
            let Some(last) = some.last().map(|entry| entry.log_id.index) else { return Ok(entries) };
            entries.extend(some);
            next = last + 1;
            if next >= end {
                return Ok(entries);
            }
        }
    }

    /// Like [`LogStore::read_now`] for committed entries, but in bounded memory: it may return only the first of them.
    pub fn read_some_now(&self, first: u64, end: u64) -> Result<Vec<Entry>, Failure> {
        let plan = self.inner.shared.state.lock().plan(first, end, LOG_READ_BYTES);
        let Some((first, end)) = plan.cold else { return Ok(plan.hot) };
        let files = self.inner.files.lock().clone().ok_or_else(Failure::closed)?;
        Ok(files(first, end)?.unwrap_or_default())
    }

    /// Writes and answers all queued operations, ends the workers, and unlocks the directory. Everything after it
    /// fails with `Closed`. Blocks for about one sync, except with inline workers. May be called again. Never call it
    /// from a callback of the store.
    pub fn close(&self) {
        self.inner.close();
    }

    /// Like [`LogStore::close`], but does not block the thread.
    pub async fn closed(self) {
        if !is_inline() {
            let closing = blocking(move || {
                self.close();
                Ok(())
            });
            if let Err(failure) = closing.await {
                tracing::error!(target: "quorate::log", "The log did not close cleanly: {failure}");
            }
            return;
        }
        self.inner.end();
        let workers = std::mem::take(&mut *self.inner.workers.lock());
        for worker in workers {
            if let Worker::Task(task) = worker
                && task.await.is_err()
            {
                self.inner.died();
            }
        }
    }
}

impl Inner {
    fn end(&self) {
        self.shared.state.lock().closing = true;
        self.shared.room.close();
        self.shared.work.notify_one();
        self.requests.lock().take();
        self.files.lock().take();
    }

    fn close(&self) {
        self.end();
        for worker in self.workers.lock().drain(..) {
            if worker.join().is_err() {
                self.died();
            }
        }
    }

    fn died(&self) {
        tracing::error!(target: "quorate::log", "A worker of the log in {} panicked.", self.dir.display());
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

/// Checks and opens the log in `dir`; runs on its own thread, because raft-engine has a cache for each thread.
fn prepare(dir: &Path, options: &LogOptions, disk: &Arc<dyn Disk>, threads: usize) -> Result<Opened, Failure> {
    make_dir(disk.as_ref(), dir)
        .map_err(|error| Failure::io(format!("Creating the log directory {}", dir.display()), &error))?;
    check_unlocked(dir)?;
    let mut files = scan::list(dir)?;
    let (mut examined, bounds) = scan::verify(disk.as_ref(), &files.live, options.group, options.verify_bytes)?;
    scan::remove_empty(disk.as_ref(), &mut files.live, &mut examined)?;
    scan::write_again(disk.as_ref(), &examined)?;
    let seen = Arc::new(SyncMonitor::default());
    let engine = open_engine(dir, options, OnDisk { disk: disk.clone(), seen: seen.clone() }, threads)?;
    let marks = load_marks(&engine, dir, options.group, files.missing.as_deref())?;
    remove_stale(disk.as_ref(), &files.stale);
    let ledger = make_ledger(&files.live, &bounds, &marks, engine.last_index(options.group), options);
    let shared = Arc::new(Shared::new(marks.clone(), options.cache_bytes));
    let mut writer = Writer::new(engine.clone(), options.group, seen.clone(), shared, marks.clone(), ledger);
    writer.settle()?;
    seen.failure().map_or(Ok(()), Err)?;
    disk.sync_dir(dir).map_err(|error| Failure::io(format!("Syncing {}", dir.display()), &error))?;
    Ok(Opened { engine, writer, marks, seen })
}

/// raft-engine locks the directory itself; this check gives a clear error before anything is read.
fn check_unlocked(dir: &Path) -> Result<(), Failure> {
    let path = dir.join("LOCK");
    let lock = fs::OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let lock = lock.map_err(|error| Failure::io(format!("Opening {}", path.display()), &error))?;
    lock.try_lock_exclusive()
        .map_err(|_| Failure::new(Code::Locked, format!("The log in {} is already open.", dir.display())))
}

fn open_engine(dir: &Path, options: &LogOptions, files: OnDisk, threads: usize) -> Result<Arc<Engine>, Failure> {
    let path = dir
        .to_str()
        .ok_or_else(|| Failure::invalid(format!("The directory {} has a name that is not UTF-8.", dir.display())))?;
    let config = Config {
        dir: path.to_string(),
        recovery_mode: RecoveryMode::TolerateTailCorruption,
        recovery_threads: threads,
        batch_compression_threshold: ReadableSize(0),
        target_file_size: ReadableSize(options.file_bytes),
        purge_threshold: ReadableSize(options.purge_bytes.max(options.file_bytes)),
        enable_log_recycle: true,
        prefill_for_recycle: options.prefill_bytes > 0,
        // raft-engine uses 1.5 times the configured limit.
        prefill_limit: (options.prefill_bytes > 0).then_some(ReadableSize(options.prefill_bytes * 2 / 3)),
        ..Config::default()
    };
    let opened = panics::catch(|| Engine::open_with_file_system(config, Arc::new(files)));
    let opened =
        opened.map_err(|_| corrupt(format!("The log in {path} is damaged: entries are missing in the middle.")))?;
    opened.map(Arc::new).map_err(|error| match system_error(error) {
        Ok(error) => Failure::io(format!("Opening the log in {path}"), &error),
        Err(error @ raft_engine::Error::Other(_)) => {
            Failure::new(Code::Io, format!("Opening the log in {path}: {error}"))
        }
        Err(error) => corrupt(format!("The log in {path} is damaged: {error}.")),
    })
}

/// The marks, checked against the existing entries.
fn load_marks(engine: &Engine, dir: &Path, group: u64, missing: Option<&Path>) -> Result<Marks, Failure> {
    let span = engine.first_index(group).zip(engine.last_index(group));
    let dir = dir.display();
    let Some(data) = engine.get(group, marks::KEY) else {
        return match span {
            None => Ok(Marks::default()),
            Some(_) => {
                Err(corrupt(format!("The log in {dir} has entries, but the record that describes them is missing.")))
            }
        };
    };
    let marks = Marks::decode(&data);
    let marks = marks.map_err(|failure| corrupt(format!("The log in {dir} is damaged: {}", failure.message)))?;
    let (first, end) = marks.range();
    let whole = marks.is_empty() || span.is_some_and(|(from, to)| from <= first && to + 1 >= end);
    if whole {
        return Ok(marks);
    }
    let there = span.map_or("none".to_string(), |(from, to)| format!("{from} to {to}"));
    let missing = missing.map_or(String::new(), |path| format!(" {} is missing.", path.display()));
    Err(corrupt(format!(
        "The log in {dir} should contain the entries {first} to {}, but it contains {there}.{missing}",
        end - 1
    )))
}

/// Checks that the first and the last entry exist and match the marks.
fn check_ends(engine: &Engine, group: u64, marks: &Marks) -> Result<(), Failure> {
    let Some(tail) = marks.tail.filter(|_| !marks.is_empty()) else { return Ok(()) };
    for index in [marks.first, tail.index] {
        let entry = reader::read(engine, group, index, index + 1, 0)?.and_then(|mut entries| entries.pop());
        let found = entry.map(|entry| entry.log_id);
        if found.is_none() || (index == tail.index && found != Some(tail)) {
            let dir = engine.path();
            return Err(state::corrupt(format!(
                "The log in {dir} should end with {tail}, but it ends with {found:?}."
            )));
        }
    }
    Ok(())
}

/// Removes the files before a gap; the marks, already checked, show that they are obsolete.
fn remove_stale(disk: &dyn Disk, stale: &[PathBuf]) {
    for path in stale {
        if let Err(error) = disk.remove(path) {
            tracing::warn!(target: "quorate::log", "Cannot delete {}: {error}", path.display());
        }
    }
}

/// The highest index that each of the `live` files may hold: `bounds`, unless raft-engine has entries up to `last`
/// that lie beyond the tail and are not overwritten yet.
fn make_ledger(live: &[PathBuf], bounds: &[u64], marks: &Marks, last: Option<u64>, options: &LogOptions) -> Ledger {
    let first = live.first().and_then(|path| append_seq(path)).unwrap_or(1);
    let tail = marks.tail.map(|tail| tail.index);
    let most = tail.max(last);
    let highest = |bound: &u64| if most > tail { most } else { most.map(|most| most.min(*bound)) };
    let highest = if live.is_empty() { vec![most] } else { bounds.iter().take(live.len()).map(highest).collect() };
    Ledger::new(first, highest, options.file_bytes, options.purge_bytes)
}
