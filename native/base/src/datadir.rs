//! The data directory of a node: locked by one process, and identifies the node.
//!
//! ```text
//! DATA_DIR/LOCK                 locked while a node has the directory
//! DATA_DIR/node                 who the node is, and what the directory says of itself, as text; no such file: an empty directory
//! DATA_DIR/forming              what the node promised while its cluster was being formed
//! DATA_DIR/lives                which start of each other member was met last, as text
//! DATA_DIR/last-backup          when the cluster was last backed up, as text
//! DATA_DIR/foreign-peers        the configured servers that belong to other clusters, as text
//! DATA_DIR/recovery             the node is to found a new cluster from what is here, see `order`
//! DATA_DIR/recovering           a recovery has begun to mark the groups, see `unfinished`
//! DATA_DIR/group-N/log/         the log
//! DATA_DIR/group-N/log-aside-N/ the log of a former identity, which could not be trusted any more; may be deleted
//! DATA_DIR/group-N/snapshots/   snapshots
//! DATA_DIR/group-N/state/       applied state; may be deleted, it is rebuilt
//! DATA_DIR/group-NAME/          a named group: a whole data directory of its own
//! DATA_DIR/groups-journal       the newest part of the logs of those, see `consensus::log::shared_wal`
//! ```
//!
//! These files are replaced atomically: written to a temporary file, fsynced, renamed, the directory fsynced.

mod copies;
pub mod fetch_marker;
mod foreign_peers;
mod incarnations;
mod last_backup;
mod metadata;
pub mod ownership;
mod privacy;
mod recovery_marker;
mod replica;
mod size;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod text;
pub mod unfinished;
mod verdicts;

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fs2::FileExt;

use crate::cluster_version::CLUSTER_VERSION;
use crate::error::details::Details;
use crate::error::{Code, Failure};
use crate::planted::{self, Defect};
use crate::runtime::disk::{Disk, Open, OsDisk, write_all_at};
use crate::runtime::durable::{make_dir, wait_at_most};

pub use self::size::allocated_in;
pub use self::size::bytes_in;
pub use copies::confirm_copy;
pub use foreign_peers::ForeignRecord;
pub use incarnations::{Comparison, Incarnation, Incarnations};
pub use last_backup::BackupRecord;
pub use metadata::{FileId, Metadata};
pub use recovery_marker::{order_recovery, ordered_in, ordered_revision};
pub use replica::ReplicaDirs;

/// What the names of the partitions' groups begin with.
pub const GROUP_PREFIX: &str = "partition-";

/// Format of the first release. A directory's format is higher by its cluster version
/// (`node::membership::cluster_version`), so that releases that do not know that version refuse to open it.
const FORMAT: u32 = 2;
const FORMAT_MAX: u32 = FORMAT + CLUSTER_VERSION as u32;
pub const LOCK: &str = "LOCK";
/// Name prefix for the directory of a group: a number, or a name, which begins with a letter.
const GROUP: &str = "group-";
const NODE: &str = "node";
const FORMING: &str = "forming";
const INCARNATIONS: &str = "lives";
/// Name prefix for the log of an abandoned identity; a number follows.
const LOG_ASIDE: &str = "log-aside-";
/// Maximum time that closing waits for a disk that does not respond.
const CLOSE_PATIENCE: Duration = Duration::from_secs(1);
/// What users should do about a damaged directory.
pub const WAY_OUT: &str = "Move the data directory away and start the node empty: a cluster member then rejoins and copies \
                           everything from the others. If there are no others, restore a backup.";

/// The identity of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The cluster it belongs to.
    pub cluster: [u8; 16],
    /// Its Raft id.
    pub node: u64,
    /// The name that users know it by.
    pub name: String,
    /// How often it was started, including this time.
    pub incarnation: u64,
}

/// A data directory, locked.
pub struct DataDir {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    /// `None` once unlocked.
    lock: Option<File>,
    /// Where the directory is at present.
    place: FileId,
    identity: Option<NodeIdentity>,
    /// The facts in the node file.
    noted: Metadata,
    /// The kind of state machine to record at the next write.
    machine: Option<String>,
    /// The cluster that the node is to found.
    recovery: Option<[u8; 16]>,
}

impl fmt::Debug for DataDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataDir").field("path", &self.path).field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl DataDir {
    /// Opens the directory at `path` for the node `name`, creates it when absent, and locks it until
    /// [`DataDir::unlock`] or drop. Fails with `Locked` when another node in this or another process has it; with
    /// `Invalid` when it belongs to a node of another name; with `Corrupt` when the node file is damaged or has a
    /// newer format; and with `Io`.
    pub fn open(path: &Path, name: &str) -> Result<DataDir, Failure> {
        DataDir::open_on(Arc::new(OsDisk), path, name)
    }

    /// [`DataDir::open`] on `disk`; only the lock is the operating system's.
    pub fn open_on(disk: Arc<dyn Disk>, path: &Path, name: &str) -> Result<DataDir, Failure> {
        make_dir(disk.as_ref(), path)
            .map_err(|error| Failure::io(format!("Creating the data directory {}", path.display()), &error))?;
        let lock = lock(path)?;
        let place = FileId::of(&lock).map_err(|error| Failure::io(format!("Looking at {}", path.display()), &error))?;
        let (identity, noted) = stored_in(path)?.unzip();
        let noted = noted.unwrap_or_default();
        let recovery = ordered_in(path)?;
        // A cluster may be recovered under other names.
        if let Some(stored) = identity.as_ref().filter(|stored| stored.name != name && recovery.is_none()) {
            return Err(Details::WrongOwner { directory: &path.to_string_lossy(), owner: &stored.name, name }.into());
        }
        let machine = noted.machine.clone();
        Ok(DataDir { path: path.to_path_buf(), disk, lock: Some(lock), place, identity, noted, machine, recovery })
    }

    /// The id of the cluster that this node is to found from what is in the directory, see [`order_recovery`].
    pub fn recovery(&self) -> Option<[u8; 16]> {
        self.recovery
    }

    /// The cluster is founded. Fails with `Closed` after [`DataDir::unlock`], and `Io`.
    pub fn recovered(&mut self) -> Result<(), Failure> {
        self.remove(recovery_marker::FILE)?;
        self.recovery = None;
        Ok(())
    }

    /// The kind of state machine that last used the directory, if known.
    pub fn machine(&self) -> Option<&str> {
        self.noted.machine.as_deref()
    }

    /// Whether the directory is a copy: the node was last started elsewhere. False again after the next write.
    pub fn is_copy(&self) -> bool {
        self.noted.place.is_some_and(|noted| !noted.is(self.place))
    }

    /// Whether the node was shut down cleanly after its last start, as far as is known.
    pub fn was_closed(&self) -> bool {
        self.noted.closed
    }

    /// Whether the operator has confirmed this copy, see [`confirm_copy`].
    pub fn is_confirmed(&self) -> bool {
        self.noted.confirmed.is_some_and(|confirmed| confirmed.is(self.place))
    }

    /// Whether the directory was a copy that could not be proved up to date, so that its node took a new id.
    pub fn has_rejoined(&self) -> bool {
        self.noted.rejoined
    }

    /// The lives of others that [`save_incarnations`] stored; none, with a warning in the log, when they cannot be read.
    pub fn incarnations(&self) -> Incarnations {
        incarnations_in(&self.path).unwrap_or_else(|failure| {
            tracing::warn!("{failure}");
            Incarnations::default()
        })
    }

    /// Renames the log of `group`, durably, and returns its new path; `None` when there is none. Fails with `Closed`
    /// after [`DataDir::unlock`], and `Io`.
    pub fn set_log_aside(&mut self, group: u64) -> Result<Option<PathBuf>, Failure> {
        self.writable()?;
        let (log, above) = (self.log_dir(group), self.group(group));
        if !log.exists() {
            return Ok(None);
        }
        let free = (1..).map(|number| above.join(format!("{LOG_ASIDE}{number}"))).find(|path| !path.exists());
        let aside = free.ok_or_else(|| Failure::internal("No free name is left for the log that is set aside."))?;
        let moved = self.disk.rename(&log, &aside).and_then(|()| self.disk.sync_dir(&above));
        moved.map_err(|error| Failure::io(format!("Moving {} to {}", log.display(), aside.display()), &error))?;
        Ok(Some(aside))
    }

    /// Sets the kind of state machine, a noun, to be stored with the next write.
    pub fn note_machine(&mut self, machine: &str) {
        self.machine = Some(machine.to_owned());
    }

    /// Keeps other users out of all that the node has created here. Some file systems have no modes, or give the
    /// directory to a group, so a failure is only logged.
    pub fn make_private(&self) {
        if let Err(error) = privacy::restrict(&self.path) {
            let path = self.path.display();
            tracing::warn!(
                "Cannot make the directories in {path} private: {error}. Give them to this process's user, or keep \
                 other users out of {path} itself."
            );
        }
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Who the node is; `None` in an empty directory.
    pub fn identity(&self) -> Option<&NodeIdentity> {
        self.identity.as_ref()
    }

    /// Stores the node's identity durably. Fails with `Invalid` when the name contains control characters, `Closed`
    /// after [`DataDir::unlock`], and `Io`.
    pub fn save_identity(&mut self, identity: &NodeIdentity) -> Result<(), Failure> {
        if identity.name.chars().any(char::is_control) {
            return Err(Failure::invalid(format!("The name {:?} contains control characters.", identity.name)));
        }
        self.store(identity, self.noted.format)
    }

    /// Records durably that the cluster has this version. Fails as [`DataDir::save_identity`] does.
    pub fn raise(&mut self, cluster_version: u16) -> Result<(), Failure> {
        let format = FORMAT + u32::from(cluster_version);
        match self.identity.clone().filter(|_| format > self.noted.format) {
            Some(identity) => self.store(&identity, format),
            None => Ok(()),
        }
    }

    fn store(&mut self, identity: &NodeIdentity, format: u32) -> Result<(), Failure> {
        let rejoined = match &self.identity {
            Some(former) if former.cluster != identity.cluster => false,
            Some(former) if self.is_copy() && former.node != identity.node => true,
            _ => self.noted.rejoined,
        };
        let (machine, place) = (self.machine.clone(), Some(self.place));
        let noted = Metadata { format, machine, place, closed: false, confirmed: None, rejoined };
        self.replace(NODE, print(identity, &noted).as_bytes())?;
        self.identity = Some(identity.clone());
        self.noted = noted;
        Ok(())
    }

    /// Counts one more start, durably, and returns its number. Fails with `Invalid` in an empty directory, and as
    /// [`DataDir::save_identity`] does.
    pub fn next_incarnation(&mut self) -> Result<u64, Failure> {
        let mut identity = self.identity.clone().ok_or_else(|| {
            Failure::invalid(format!("The data directory {} does not belong to a node yet.", self.path.display()))
        })?;
        identity.incarnation += 1;
        self.save_identity(&identity)?;
        Ok(identity.incarnation)
    }

    /// What [`DataDir::save_forming`] stored. Fails with `Corrupt` or `Io`.
    pub fn load_forming(&self) -> Result<Option<Vec<u8>>, Failure> {
        forming_in(&self.path)
    }

    /// Stores `forming`, or removes it, durably. Fails with `Closed` after [`DataDir::unlock`], and `Io`.
    pub fn save_forming(&mut self, forming: Option<&[u8]>) -> Result<(), Failure> {
        match forming {
            Some(content) => self.replace(FORMING, &[&crc32fast::hash(content).to_le_bytes(), content].concat()),
            None => self.remove(FORMING),
        }
    }

    /// The log directory of `group`.
    pub fn log_dir(&self, group: u64) -> PathBuf {
        self.group(group).join("log")
    }

    /// The snapshot directory of `group`.
    pub fn snapshots_dir(&self, group: u64) -> PathBuf {
        self.group(group).join("snapshots")
    }

    /// The directory for the applied state of `group`.
    pub fn state_dir(&self, group: u64) -> PathBuf {
        self.group(group).join("state")
    }

    /// [`DataDir::unlock`], which in the same write also does what [`DataDir::raise`] may not have got to yet.
    pub fn unlock_at(&mut self, cluster_version: u16) {
        self.noted.format = self.noted.format.max(FORMAT + u32::from(cluster_version));
        self.unlock();
    }

    /// Records a clean shutdown and unlocks the directory. Nothing can be saved afterwards. May be called again.
    pub fn unlock(&mut self) {
        let Some(lock) = self.lock.take() else { return };
        // A directory that this node never made its own stays unchanged.
        let Some(identity) = self.identity.clone().filter(|_| self.noted.place == Some(self.place)) else { return };
        self.noted.closed = true;
        self.noted.rejoined =
            self.noted.rejoined && (self.path.join(FORMING).exists() || copies::has_copied_group(&self.path));
        let (disk, path, content) = (self.disk.clone(), self.path.join(NODE), print(&identity, &self.noted));
        // The lock is released after the write, so that nobody else opens the directory meanwhile.
        let noted = wait_at_most(CLOSE_PATIENCE, move || {
            let written = replace(disk.as_ref(), &path, content.as_bytes());
            drop(lock);
            written
        });
        match noted {
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::warn!("Cannot record the clean shutdown in the data directory: {error}."),
            None => tracing::warn!("Recording the clean shutdown in the data directory timed out."),
        }
    }

    /// The directory with the log, the snapshots and the state of `group`.
    pub fn group(&self, group: u64) -> PathBuf {
        self.path.join(format!("{GROUP}{group}"))
    }

    fn writable(&self) -> Result<(), Failure> {
        self.lock.as_ref().map_or_else(|| Err(Failure::closed()), |_| Ok(()))
    }

    fn replace(&self, name: &str, content: &[u8]) -> Result<(), Failure> {
        self.writable()?;
        let path = self.path.join(name);
        replace(self.disk.as_ref(), &path, content)
            .map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
    }

    fn remove(&self, name: &str) -> Result<(), Failure> {
        self.writable()?;
        let path = self.path.join(name);
        match self.disk.remove(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            outcome => outcome
                .and_then(|()| self.disk.sync_dir(&self.path))
                .map_err(|error| Failure::io(format!("Removing {}", path.display()), &error)),
        }
    }
}

/// The data directory of the named group `name` of the node with the data directory `node`.
pub fn group_dir(node: &Path, name: &str) -> PathBuf {
    node.join(format!("{GROUP}{name}"))
}

/// Deletes the data directory `dir` of a closed group; false if there is none. It is renamed first, so that a crash leaves all of it or
/// nothing that would be opened. Fails with `Io`.
pub fn delete(disk: &dyn Disk, dir: &Path) -> Result<bool, Failure> {
    let (Some(above), Some(name)) = (dir.parent(), dir.file_name()) else { return Ok(false) };
    let aside = above.join(format!("deleted-{}", name.display()));
    // An earlier attempt may have ended before the new name was durable.
    let clear = || if aside.exists() { disk.sync_dir(above).and_then(|()| fs::remove_dir_all(&aside)) } else { Ok(()) };
    let delete = || {
        clear()?;
        if !dir.exists() {
            return Ok(false);
        }
        disk.rename(dir, &aside)?;
        clear().map(|()| true)
    };
    delete().map_err(|error| Failure::io(format!("Deleting {}", dir.display()), &error))
}

/// The names of the groups that have data in `dir`, the data directory of a node. Fails with `Io`.
pub fn groups_in(dir: &Path) -> Result<Vec<String>, Failure> {
    let failed = |error| Failure::io(format!("Reading {}", dir.display()), &error);
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        names.extend(
            name.strip_prefix(GROUP)
                .filter(|name| name.starts_with(|c: char| c.is_ascii_lowercase()))
                .map(str::to_owned),
        );
    }
    names.sort();
    Ok(names)
}

/// Locks a data directory for reading, so that no node can open it; creates no file. `None` when there is no LOCK
/// file, hence no node. Fails with `Locked` and with `Io`.
pub fn hold(dir: &Path) -> Result<Option<File>, Failure> {
    let path = dir.join(LOCK);
    match File::open(&path) {
        Ok(file) => lock_file(dir, file).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::io(format!("Opening {}", path.display()), &error)),
    }
}

/// The identity and the other facts in the node file of `dir`, without opening the directory. Fails with `Corrupt`
/// and with `Io`.
pub fn stored_in(dir: &Path) -> Result<Option<(NodeIdentity, Metadata)>, Failure> {
    let path = dir.join(NODE);
    read(&path)?.map(|data| parse(&path, &data)).transpose()
}

/// Like [`DataDir::load_forming`], without opening the directory. Fails with `Corrupt` and with `Io`.
pub fn forming_in(dir: &Path) -> Result<Option<Vec<u8>>, Failure> {
    let path = dir.join(FORMING);
    let Some(data) = read(&path)? else { return Ok(None) };
    let content = data
        .split_first_chunk::<4>()
        .filter(|(stored, content)| u32::from_le_bytes(**stored) == crc32fast::hash(content));
    match content {
        Some((_, content)) => Ok(Some(content.to_vec())),
        None => Err(Failure::new(Code::Corrupt, format!("{} is damaged. {WAY_OUT}", path.display()))),
    }
}

/// The lives that [`save_incarnations`] stored in `dir`. Fails with `Corrupt` and with `Io`.
pub fn incarnations_in(dir: &Path) -> Result<Incarnations, Failure> {
    let path = dir.join(INCARNATIONS);
    let Some(data) = read(&path)? else { return Ok(Incarnations::default()) };
    let damaged =
        || Failure::new(Code::Corrupt, format!("{} is damaged. Delete it; the node writes a new one.", path.display()));
    Incarnations::parse(&data).ok_or_else(damaged)
}

/// Stores `lives` in the data directory at `dir`, durably. Calls must not overlap. Fails with `Io`.
pub fn save_incarnations(disk: &dyn Disk, dir: &Path, incarnations: &Incarnations) -> Result<(), Failure> {
    let path = dir.join(INCARNATIONS);
    replace(disk, &path, incarnations.print().as_bytes())
        .map_err(|error| Failure::io(format!("Writing {}", path.display()), &error))
}

fn lock(dir: &Path) -> Result<File, Failure> {
    let path = dir.join(LOCK);
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    lock_file(dir, file.map_err(|error| Failure::io(format!("Opening {}", path.display()), &error))?)
}

fn lock_file(dir: &Path, file: File) -> Result<File, Failure> {
    match file.try_lock_exclusive() {
        Ok(()) => Ok(file),
        Err(error) if error.kind() == fs2::lock_contended_error().kind() => Err(Failure::new(
            Code::Locked,
            format!("The data directory {} is in use by another node in this or another process.", dir.display()),
        )),
        Err(error) => Err(Failure::io(format!("Locking {}", dir.join(LOCK).display()), &error)),
    }
}

fn replace(disk: &dyn Disk, path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let file = disk.open(&temporary, Open::Create)?;
    write_all_at(file.as_ref(), 0, content)?;
    file.sync()?;
    disk.rename(&temporary, path)?;
    if planted::is(Defect::RenameNotSynced) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, Failure> {
    match fs::read(path) {
        Ok(data) => Ok(Some(data)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::io(format!("Reading {}", path.display()), &error)),
    }
}

/// The node file: lines with a word and a value.
fn print(identity: &NodeIdentity, noted: &Metadata) -> String {
    let cluster: String = identity.cluster.iter().map(|byte| format!("{byte:02x}")).collect();
    let NodeIdentity { node, name, incarnation, .. } = identity;
    let format = noted.format.max(FORMAT);
    let mut content =
        format!("quorate-node {format}\ncluster {cluster}\nnode {node:016x}\nname {name}\nincarnation {incarnation}\n");
    noted.print(&mut content);
    text::seal(&content)
}

fn parse(path: &Path, data: &[u8]) -> Result<(NodeIdentity, Metadata), Failure> {
    let text = std::str::from_utf8(data).ok();
    let format = text.and_then(|text| text.lines().next()?.strip_prefix("quorate-node ")?.parse::<u32>().ok());
    if let Some(format) = format.filter(|format| *format > FORMAT_MAX) {
        let message = format!(
            "{} has format {format}, this version of Quorate knows {FORMAT_MAX}: use a newer one.",
            path.display()
        );
        return Err(Failure::new(Code::Corrupt, message));
    }
    text.and_then(fields)
        .map(|(identity, noted)| (identity, Metadata { format: format.unwrap_or_default(), ..noted }))
        .ok_or_else(|| Failure::new(Code::Corrupt, format!("{} is damaged. {WAY_OUT}", path.display())))
}

fn fields(text: &str) -> Option<(NodeIdentity, Metadata)> {
    let mut lines = text::unseal(text)?.lines().skip(1);
    let mut field = |word: &str| lines.next()?.strip_prefix(word)?.strip_prefix(' ');
    let cluster = u128::from_str_radix(field("cluster")?, 16).ok()?.to_be_bytes();
    let node = u64::from_str_radix(field("node")?, 16).ok()?;
    let name = field("name")?.to_string();
    let identity = NodeIdentity { cluster, node, name, incarnation: field("incarnation")?.parse().ok()? };
    Some((identity, Metadata::read(lines)))
}
