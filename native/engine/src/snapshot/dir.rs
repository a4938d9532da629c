//! The directory of snapshots: keeps the current one and replaces it atomically.
//!
//! Of older ones only the header stays, as a *mark*: with its bookkeeping the log can be read from there on
//! ([`crate::node::apply::history`]). With [`SnapshotDir::keeping`] some stay whole, to show former states.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::temporary::{Temporary, remove};
use super::{OpenSnapshot, SnapshotFile, format};
use crate::base::error::{Code, Failure};
use crate::base::meter::Meter;
use crate::base::planted::{self, Defect};
use crate::raft_types::{LogId, SnapshotMeta};
use crate::runtime::disk::{Disk, OsDisk};
use crate::runtime::durable::make_dir;

const SUFFIX: &str = ".snap";
const TEMPORARY: &str = ".tmp";
const SET_ASIDE: &str = ".corrupt";
const MARK: &str = ".mark";
/// How many marks, or older snapshots, there are at most.
const OLDER_MAX: usize = 8;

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
    /// Index of the first entry in the log: marks are of no use before it.
    log_begins: AtomicU64,
    state: Mutex<State>,
    meter: Meter,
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
    /// The last log entry that can be purged without losing history that must be kept.
    purgeable: u64,
}

/// What stays besides the current snapshot.
struct Kept {
    older: Vec<Older>,
    /// Whether the older ones keep their states.
    whole: bool,
    /// See [`SnapshotDir::purgeable`].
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
            remove(disk.as_ref(), &left_over);
        }
        let state = Mutex::new(State { purgeable: u64::MAX, ..State::default() });
        let (history, log_begins, meter) = (AtomicU64::new(0), AtomicU64::new(0), Meter::default());
        let inner =
            Inner { path: path.to_path_buf(), disk, next: AtomicU64::new(1), history, log_begins, state, meter };
        Ok(SnapshotDir { inner: Arc::new(inner) })
    }

    /// Keeps older snapshots from now on, so that there is one for each of the last `commands`.
    pub fn keeping(self, commands: u64) -> SnapshotDir {
        self.inner.history.store(commands, Ordering::Relaxed);
        if commands > 0 {
            self.inner.state.lock().purgeable = self.kept(true).map_or(0, |kept| kept.purgeable);
        }
        self
    }

    /// The last log entry that can be purged without losing history that must be kept.
    pub fn purgeable(&self) -> u64 {
        self.inner.state.lock().purgeable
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
        match self.kept(right) {
            Ok(kept) => {
                state.purgeable = kept.purgeable;
                self.tidy(&snapshot.file.path, &kept);
            }
            // The next snapshot deletes the old ones.
            Err(failure) => tracing::warn!(target: "quorate::snapshot", "{failure}"),
        }
        Ok(snapshot)
    }

    /// What to keep besides the current snapshot. `right` tells whether older ones have the right state.
    fn kept(&self, right: bool) -> Result<Kept, Failure> {
        let (history, begins) =
            (self.inner.history.load(Ordering::Relaxed), self.inner.log_begins.load(Ordering::Relaxed));
        let mut older = self.older()?;
        let newest = older.pop().map_or(0, |newest| newest.head.index);
        older.retain(|older| older.head.next_log_index() >= begins);
        let whole = right && history > 0;
        let mut purgeable = if history == 0 { u64::MAX } else { 0 };
        if whole {
            let horizon = newest.saturating_sub(history);
            let base = older.iter().rposition(|older| older.whole && older.head.index <= horizon);
            if let Some(base) = base {
                purgeable = older[base].head.meta.last_log_id.map_or(0, |log_id| log_id.index);
                older.drain(..base);
            }
        }
        thin(&mut older);
        Ok(Kept { older, whole, purgeable })
    }

    /// Deletes what is neither `current` nor `result_cache`.
    fn tidy(&self, current: &Path, kept: &Kept) {
        // Listed before there are new marks.
        let all = [SUFFIX, MARK].map(|suffix| list(&self.inner.path, suffix).unwrap_or_default()).concat();
        for path in all {
            let older = kept.older.iter().find(|older| older.head.file.path == path);
            if path == current || older.is_some_and(|older| kept.whole || !older.whole) {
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
