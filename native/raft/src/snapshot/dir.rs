//! The directory of snapshots: keeps the current one and replaces it atomically.
//!
//! Of older ones only the header stays, as a *mark*: with its bookkeeping the log can be read from there on
//! (`node::apply::history`). With [`SnapshotDir::keeping`] and [`SnapshotDir::retain`] some stay whole, to
//! show former states. So does the state before the first command, which newer code may be unable to recreate.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::meter::Meter;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::durable::make_dir;
use quorate_base::runtime::free_space;

use super::scratch::{Scratch, remove_tree};
use super::temporary::{Temporary, remove};
use super::{OpenSnapshot, SnapshotFile, format};
use crate::raft_types::{LogId, SnapshotMeta};

const SUFFIX: &str = ".snap";
const TEMPORARY: &str = ".tmp";
const SET_ASIDE: &str = ".corrupt";
const MARK: &str = ".mark";
/// How many marks, or older snapshots, there are at most.
const OLDER_MAX: usize = 8;
/// How long a snapshot that had no room is remembered. The leader sends it again sooner.
const LACK_MEMORY: Duration = Duration::from_secs(20);

/// The snapshots of one group. Clones share them.
#[derive(Clone)]
pub struct SnapshotDir {
    inner: Arc<Inner>,
}

struct Inner {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    /// Numbers temporary files.
    next: AtomicU64,
    /// For how many commands before the current snapshot there must be an older one.
    history: AtomicU64,
    /// The last log entry that `history` does not need.
    purgeable: AtomicU64,
    /// See [`SnapshotDir::retain`]; the maximum for none.
    retained: AtomicU64,
    /// The first log entry that each [`Scratch`] needs.
    scratches: Mutex<Vec<Weak<AtomicU64>>>,
    /// Index of the first entry in the log: marks are of no use before it.
    log_begins: AtomicU64,
    state: Mutex<State>,
    meter: Meter,
    /// Why, and when, a snapshot that the replica needs was last abandoned for lack of room.
    lack: Mutex<Option<(Failure, Instant)>>,
}

/// An older snapshot, or what is left of one.
#[derive(Clone, Debug)]
pub struct Older {
    /// What its header says.
    pub head: OpenSnapshot,
    /// Whether the state is there, too.
    pub whole: bool,
}

#[derive(Default)]
struct State {
    /// The current snapshot; `None` until it was looked for.
    current: Option<Option<OpenSnapshot>>,
    /// Files that were received but not adopted, with weak handles that tell whether they are still in use.
    received: Vec<(PathBuf, Weak<File>)>,
}

/// What stays besides the current snapshot.
struct Kept {
    older: Vec<Older>,
    /// The [`OpenSnapshot::next_log_index`] from which they keep their states.
    whole_from: u64,
    /// The state before the first command, if it would otherwise be reduced to a mark.
    initial: Option<Older>,
    /// See [`Inner::purgeable`].
    purgeable: u64,
}

impl SnapshotDir {
    /// Opens the directory at `path`, creates it when absent, and deletes unfinished snapshots. Fails with `Io`.
    pub fn open(path: &Path) -> Result<SnapshotDir, Failure> {
        SnapshotDir::open_on(Arc::new(OsDisk), path)
    }

    /// [`SnapshotDir::open`] on `disk`.
    pub fn open_on(disk: Arc<dyn Disk>, path: &Path) -> Result<SnapshotDir, Failure> {
        let failed = |error: io::Error| Failure::io(format!("Opening the snapshots in {}", path.display()), &error);
        make_dir(disk.as_ref(), path).map_err(failed)?;
        for left_over in list(path, TEMPORARY).map_err(failed)? {
            if left_over.is_dir() { remove_tree(&left_over) } else { remove(disk.as_ref(), &left_over) }
        }
        let inner = Inner {
            path: path.to_path_buf(),
            disk,
            next: AtomicU64::new(1),
            history: AtomicU64::new(0),
            purgeable: AtomicU64::new(u64::MAX),
            retained: AtomicU64::new(u64::MAX),
            scratches: Mutex::default(),
            log_begins: AtomicU64::new(0),
            state: Mutex::default(),
            meter: Meter::default(),
            lack: Mutex::default(),
        };
        Ok(SnapshotDir { inner: Arc::new(inner) })
    }

    /// Keeps older snapshots from now on, so that there is one for each of the last `commands`.
    pub fn keeping(self, commands: u64) -> SnapshotDir {
        self.inner.history.store(commands, Ordering::Relaxed);
        if commands > 0 {
            self.inner.purgeable.store(self.kept(true).map_or(0, |kept| kept.purgeable), Ordering::Relaxed);
        }
        self
    }

    /// Keeps the snapshots whose [`OpenSnapshot::next_log_index`] is `from` or more, and the log since; 0 keeps the
    /// whole log. Deletes those that no longer have a use.
    pub fn retain(&self, from: Option<u64>) {
        let state = self.inner.state.lock();
        self.inner.retained.store(from.unwrap_or(u64::MAX), Ordering::Relaxed);
        if let Some(Some(current)) = &state.current {
            self.tidy(&current.file.path, true);
        }
    }

    /// The last log entry that can be purged without losing history that must be kept; 0 if none can.
    pub fn purgeable(&self) -> u64 {
        let needed = match self.inner.retained.load(Ordering::Relaxed) {
            u64::MAX => u64::MAX,
            // The last entry of a snapshot has its time.
            from => from.saturating_sub(1),
        };
        let scratches = self.inner.scratches.lock();
        let firsts = scratches.iter().filter_map(Weak::upgrade).map(|first| first.load(Ordering::Relaxed));
        let limit = firsts.chain([needed]).filter(|first| *first < u64::MAX).map(|first| first.saturating_sub(1));
        limit.fold(self.inner.purgeable.load(Ordering::Relaxed), u64::min)
    }

    /// A temporary directory for a former state. At first it needs the whole log.
    pub fn scratch(&self) -> Scratch {
        let (number, first_needed) = (self.inner.next.fetch_add(1, Ordering::Relaxed), Arc::default());
        let mut scratches = self.inner.scratches.lock();
        scratches.retain(|scratch| scratch.strong_count() > 0);
        scratches.push(Arc::downgrade(&first_needed));
        Scratch { path: self.inner.path.join(format!("export-{number}{TEMPORARY}")), first_needed }
    }

    /// Whether a [`Scratch`] exists.
    pub fn has_scratch(&self) -> bool {
        self.inner.scratches.lock().iter().any(|scratch| scratch.strong_count() > 0)
    }

    /// The progress of the snapshot that is being taken.
    pub fn meter(&self) -> &Meter {
        &self.inner.meter
    }

    /// The log begins with the entry `first`.
    pub fn log_begins(&self, first: u64) {
        self.inner.log_begins.store(first, Ordering::Relaxed);
    }

    /// All snapshots and marks, oldest first; damaged ones are left out. Fails with `Io` when the directory cannot be read.
    pub fn older(&self) -> Result<Vec<Older>, Failure> {
        all_heads(&self.inner.path)
    }

    /// The newest intact snapshot. The first call reads and checks the whole file. A damaged file is set aside
    /// (`.corrupt`) and logged, and the next older one is used. Fails with `Refused` when the newest one has a newer
    /// format, and with `Io`.
    pub fn latest(&self) -> Result<Option<OpenSnapshot>, Failure> {
        self.current(&mut self.inner.state.lock())
    }

    /// Makes a received snapshot the current one, durably, and deletes older ones. If the current one is as new or
    /// newer, it stays, and `snapshot` is only readable through the return value. Fails with `Io`.
    pub fn adopt(&self, snapshot: OpenSnapshot) -> Result<OpenSnapshot, Failure> {
        let received = snapshot.file.path.clone();
        let adopted = self.install(snapshot)?;
        self.inner.state.lock().received.retain(|(path, _)| *path != received);
        Ok(adopted)
    }

    /// [`SnapshotDir::adopt`] for the file of a received snapshot. Can also fail with `Corrupt`.
    pub fn adopt_file(&self, file: SnapshotFile) -> Result<OpenSnapshot, Failure> {
        self.adopt(format::open(file)?)
    }

    /// Like [`SnapshotDir::adopt`], for a node whose own snapshots have a wrong state: also replaces one that is as
    /// new. Fails with `Io`.
    pub fn replace(&self, snapshot: OpenSnapshot) -> Result<OpenSnapshot, Failure> {
        let received = snapshot.file.path.clone();
        let replaced = self.put_in_place(snapshot, false, |current, new| current > new)?;
        self.inner.state.lock().received.retain(|(path, _)| *path != received);
        Ok(replaced)
    }

    /// Deletes every snapshot and mark. The caller must have the state elsewhere. Fails with `Io`.
    pub fn delete_all(&self) -> Result<(), Failure> {
        let (Inner { path, disk, .. }, mut state) = (self.inner.as_ref(), self.inner.state.lock());
        let failed = |error| Failure::io(format!("Deleting the snapshots in {}", path.display()), &error);
        // This closes the current one, whose space is not free before.
        state.current = None;
        for suffix in [MARK, SUFFIX] {
            list(path, suffix).and_then(|files| files.iter().try_for_each(|file| disk.remove(file))).map_err(failed)?;
        }
        disk.sync_dir(path).map_err(failed)
    }

    /// Fails with `Io` unless `bytes` more fit on the disk; see [`free_space::check`].
    pub fn check_room(&self, bytes: u64, doing: &str) -> Result<(), Failure> {
        free_space::check(&self.inner.path, bytes, doing)
    }

    /// [`SnapshotDir::check_room`] for a snapshot without which the replica is stuck.
    pub fn require_room(&self, bytes: u64, doing: &str) -> Result<(), Failure> {
        self.check_room(bytes, doing).inspect_err(|lack| *self.inner.lack.lock() = Some((lack.clone(), Instant::now())))
    }

    /// [`SnapshotDir::require_room`] for the next `bytes` of an incoming snapshot.
    pub(super) fn check_room_to_receive(&self, bytes: u64) -> Result<(), Failure> {
        self.require_room(bytes, "Receiving the next part of a snapshot")
    }

    /// The recent failure of [`SnapshotDir::require_room`], if any.
    pub fn lack_of_room(&self) -> Option<Failure> {
        self.inner.lack.lock().clone().filter(|(_, at)| at.elapsed() < LACK_MEMORY).map(|(lack, _)| lack)
    }

    /// Creates a temporary file for a snapshot. Fails with `Io`.
    pub(super) fn temporary(&self, what: &str) -> Result<Temporary, Failure> {
        let number = self.inner.next.fetch_add(1, Ordering::Relaxed);
        Temporary::new(self.inner.disk.clone(), self.inner.path.join(format!("{what}-{number}{TEMPORARY}")))
    }

    /// Registers a complete temporary file: it stays while somebody has it open.
    pub(super) fn received(&self, file: &SnapshotFile) {
        self.inner.state.lock().received.push((file.path.clone(), Arc::downgrade(&file.file)));
    }

    pub(super) fn remove_unwanted(&self) {
        self.inner.state.lock().received.retain(|(path, handle)| {
            let wanted = handle.strong_count() > 0;
            if !wanted {
                remove(self.inner.disk.as_ref(), path);
            }
            wanted
        });
    }

    /// Renames a complete, durable file into place, unless the current snapshot is as new.
    pub(super) fn install(&self, snapshot: OpenSnapshot) -> Result<OpenSnapshot, Failure> {
        self.put_in_place(snapshot, true, |current, new| current >= new)
    }

    /// Like [`SnapshotDir::install`], unless `stays` is true for the current snapshot. `right` tells whether older ones have the right
    /// state.
    fn put_in_place(
        &self,
        mut snapshot: OpenSnapshot,
        right: bool,
        stays: fn(Option<LogId>, Option<LogId>) -> bool,
    ) -> Result<OpenSnapshot, Failure> {
        let mut state = self.inner.state.lock();
        if let Some(current) = self.current(&mut state)?
            && stays(current.meta.last_log_id, snapshot.meta.last_log_id)
        {
            if snapshot.file.path != current.file.path {
                remove(self.inner.disk.as_ref(), &snapshot.file.path);
            }
            return Ok(snapshot);
        }
        let path = self.inner.path.join(name(&snapshot.meta));
        let failed = |error: io::Error| Failure::io(format!("Putting {} in place", path.display()), &error);
        self.inner.disk.rename(&snapshot.file.path, &path).map_err(failed)?;
        if !planted::is(Defect::RenameNotSynced) {
            self.inner.disk.sync_dir(&self.inner.path).map_err(failed)?;
        }
        snapshot.file.path = path;
        state.current = Some(Some(snapshot.clone()));
        *self.inner.lack.lock() = None;
        self.tidy(&snapshot.file.path, right);
        Ok(snapshot)
    }

    /// What to keep besides the current snapshot. `right` tells whether older ones have the right state.
    fn kept(&self, right: bool) -> Result<Kept, Failure> {
        let (history, begins) =
            (self.inner.history.load(Ordering::Relaxed), self.inner.log_begins.load(Ordering::Relaxed));
        let mut older = self.older()?;
        let newest = older.pop().map_or(0, |newest| newest.head.index);
        older.retain(|older| older.head.next_log_index() >= begins);
        let mut whole_from = if right { self.inner.retained.load(Ordering::Relaxed) } else { u64::MAX };
        let mut purgeable = if history == 0 { u64::MAX } else { 0 };
        if right && history > 0 {
            let horizon = newest.saturating_sub(history);
            if let Some(base) = older.iter().rfind(|older| older.whole && older.head.index <= horizon) {
                purgeable = base.head.meta.last_log_id.map_or(0, |log_id| log_id.index);
                let first = base.head.next_log_index().min(whole_from);
                older.retain(|older| older.head.next_log_index() >= first);
            }
            whole_from = 0;
        }
        let mut whole = older.split_off(older.partition_point(|older| older.head.next_log_index() < whole_from));
        let initial = older.iter().rfind(|older| older.head.index == 0).filter(|older| right && older.whole).cloned();
        thin(&mut older);
        thin(&mut whole);
        older.append(&mut whole);
        Ok(Kept { older, whole_from, initial, purgeable })
    }

    /// Deletes what is neither `current` nor [`SnapshotDir::kept`].
    fn tidy(&self, current: &Path, right: bool) {
        let kept = match self.kept(right) {
            Ok(kept) => kept,
            // The next snapshot deletes the old ones.
            Err(failure) => return tracing::warn!(target: "quorate::snapshot", "{failure}"),
        };
        self.inner.purgeable.store(kept.purgeable, Ordering::Relaxed);
        // Listed before there are new marks.
        let all = [SUFFIX, MARK].map(|suffix| list(&self.inner.path, suffix).unwrap_or_default()).concat();
        for path in all {
            let older = kept.older.iter().find(|older| older.head.file.path == path);
            let stays = |older: &Older| !older.whole || older.head.next_log_index() >= kept.whole_from;
            let is_initial = kept.initial.as_ref().is_some_and(|initial| initial.head.file.path == path);
            if path == current || is_initial || older.is_some_and(stays) {
                continue;
            }
            if let Some(older) = older
                && let Err(failure) = self.mark(&older.head.file)
            {
                tracing::warn!(target: "quorate::snapshot", "The history before the current snapshot cannot be read: {failure}");
            }
            remove(self.inner.disk.as_ref(), &path);
        }
    }

    /// Writes the mark of a snapshot. It need not be durable: a damaged one is not used.
    fn mark(&self, snapshot: &SnapshotFile) -> Result<(), Failure> {
        let mut mark = self.temporary("mark")?;
        mark.write(&format::header_bytes(snapshot)?)?;
        mark.rename(&snapshot.path.with_extension(&MARK[1..]))
    }

    fn current(&self, state: &mut State) -> Result<Option<OpenSnapshot>, Failure> {
        if let Some(known) = &state.current {
            return Ok(known.clone());
        }
        let found = self.find()?;
        state.current = Some(found.clone());
        Ok(found)
    }

    fn find(&self) -> Result<Option<OpenSnapshot>, Failure> {
        let path = self.inner.path.display();
        let all = list(&self.inner.path, SUFFIX).map_err(|error| Failure::io(format!("Listing {path}"), &error))?;
        for path in all.into_iter().rev() {
            match open_whole(&path) {
                Ok(snapshot) => return Ok(Some(snapshot)),
                Err(failure) if failure.code == Code::Corrupt => set_aside(self.inner.disk.as_ref(), &path, &failure)?,
                Err(failure) => return Err(failure),
            }
        }
        Ok(None)
    }
}

/// Drops those that are closest to their neighbours, until there are [`OLDER_MAX`]. The first one stays.
fn thin(older: &mut Vec<Older>) {
    while older.len() > OLDER_MAX {
        let gap = |at: &usize| older[at + 1].head.index - older[at - 1].head.index;
        let Some(closest) = (1..older.len() - 1).min_by_key(gap) else { return };
        older.remove(closest);
    }
}

/// The headers of all snapshots and marks in `dir`, oldest first; damaged ones are left out. Fails with `Io`.
pub fn all_heads(dir: &Path) -> Result<Vec<Older>, Failure> {
    let failed = |error: io::Error| Failure::io(format!("Listing {}", dir.display()), &error);
    let mut all = Vec::new();
    for (suffix, whole) in [(MARK, false), (SUFFIX, true)] {
        let paths = list(dir, suffix).map_err(failed)?;
        let heads = paths.iter().filter_map(|path| format::open(open_file(path).ok()?).ok());
        all.extend(heads.map(|head| Older { head, whole }));
    }
    all.sort_by_key(|older| older.head.meta.last_log_id);
    Ok(all)
}

/// A snapshot file, with its content or its error.
pub type Checked = (PathBuf, Result<OpenSnapshot, Failure>);

/// Reads and checks every snapshot in `dir`, oldest first, without changing anything. Fails with `Io` when the
/// directory cannot be listed; a missing directory has no snapshots.
pub fn check_all(dir: &Path, meter: &Meter) -> Result<Vec<Checked>, Failure> {
    let all = match list(dir, SUFFIX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        all => all.map_err(|error| Failure::io(format!("Listing {}", dir.display()), &error))?,
    };
    let check = |path: PathBuf| {
        let checked = open_metered(&path, meter).and_then(|open| check_name(&path, open));
        (path, checked)
    };
    Ok(all.into_iter().map(check).collect())
}

fn check_name(path: &Path, open: OpenSnapshot) -> Result<OpenSnapshot, Failure> {
    let expected = name(&open.meta);
    if path.file_name().is_some_and(|found| *found == *expected) {
        return Ok(open);
    }
    Err(Failure::new(
        Code::Corrupt,
        format!("{} contains the snapshot {expected}: the file was renamed.", path.display()),
    ))
}

fn open_file(path: &Path) -> Result<SnapshotFile, Failure> {
    let failed = |error: io::Error| Failure::io(format!("Opening {}", path.display()), &error);
    let file = File::open(path).map_err(failed)?;
    let len = file.metadata().map_err(failed)?.len();
    Ok(SnapshotFile { path: path.to_path_buf(), file: Arc::new(file), len })
}

/// Whether `dir` has a snapshot, intact or not. Fails with `Io`.
pub fn exists_in(dir: &Path) -> Result<bool, Failure> {
    match list(dir, SUFFIX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        all => Ok(!all.map_err(|error| Failure::io(format!("Listing {}", dir.display()), &error))?.is_empty()),
    }
}

/// Opens the snapshot at `path` and checks only its header. Fails as [`open_whole`] does.
pub fn open_head(path: &Path) -> Result<OpenSnapshot, Failure> {
    format::open(open_file(path)?)
}

/// Opens the snapshot at `path` and checks all of it. Fails with `Corrupt`, `Refused` (a newer format) and `Io`.
pub fn open_whole(path: &Path) -> Result<OpenSnapshot, Failure> {
    open_metered(path, &Meter::default())
}

/// [`open_whole`], with its progress on `meter`.
pub fn open_metered(path: &Path, meter: &Meter) -> Result<OpenSnapshot, Failure> {
    let file = open_file(path)?;
    format::verify(&file, meter)?;
    format::open(file)
}

fn set_aside(disk: &dyn Disk, path: &Path, failure: &Failure) -> Result<(), Failure> {
    let mut aside = path.as_os_str().to_owned();
    aside.push(SET_ASIDE);
    disk.rename(path, Path::new(&aside))
        .map_err(|error| Failure::io(format!("Setting {} aside", path.display()), &error))?;
    let aside = PathBuf::from(aside);
    tracing::error!(
        target: "quorate::snapshot",
        "{failure} The file was set aside as {}. The node rebuilds the state from an older snapshot or from another member.",
        aside.display()
    );
    Ok(())
}

/// The name of a snapshot; names sort by age.
fn name(meta: &SnapshotMeta) -> String {
    let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
    format!("{index:020}-{term}{SUFFIX}")
}

fn list(dir: &Path, suffix: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.to_str().is_some_and(|path| path.ends_with(suffix)) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}
