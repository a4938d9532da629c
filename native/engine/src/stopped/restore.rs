//! Puts a backup into an empty data directory; see [`super::recovery`].
//!
//! The recovery marker comes first and the root group's snapshot last, so a node refuses the directory at every step
//! between them ([`unfinished`]).

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quorate_base::datadir::{DataDir, LOCK, group_dir, order_recovery, ordered_in, unfinished};
use quorate_base::error::Failure;
use quorate_base::limits::PARTITIONS_MAX;
use quorate_base::meter::{Counter, Meter};
use quorate_base::revision;
use quorate_base::runtime::chance::{fill_random, wall_ms};
use quorate_base::runtime::disk::{Disk, OsDisk};
use quorate_base::runtime::free_space;
use quorate_raft::snapshot::{self, OpenSnapshot, SnapshotDir};
use quorate_session::partitions::group_name;

use crate::partitions::backup::{self, Contents};

const COPY_BYTES: usize = 1 << 20;
/// A data directory is opened under some name, even before its node has one.
const NOBODY: &str = "-";
const ROOT_GROUP: &str = "group-0";
/// At its first start the node builds its store, and writes a second snapshot.
const COPIES_AT_START: u64 = 2;

/// Prepares the directory `dir` for a node that bootstraps a new cluster from the snapshot file `backup`. It may exist,
/// but have no data other than that of an interrupted restore. Returns the index of its state. Fails with `Invalid`,
/// `Locked`, `Corrupt`, `Refused` (the backup has a newer format), `Io`; then there is no data in `dir`.
pub fn restore(backup: &Path, dir: &Path, revision: Option<u64>) -> Result<u64, Failure> {
    restore_metered(backup, dir, revision, &Meter::default())
}

/// [`restore`], with its progress on `meter`.
pub fn restore_metered(backup: &Path, dir: &Path, revision: Option<u64>, meter: &Meter) -> Result<u64, Failure> {
    check_target(dir)?;
    let head = snapshot::open_head(backup)?;
    let backup_bytes = head.file.len;
    let named = backup::contents(&head)?.map(|contents| contents.groups).unwrap_or_default();
    // After an interruption, they are what that restore has left.
    if ordered_in(dir)?.is_none() {
        named.iter().try_for_each(|name| check_target(&group_dir(dir, name)))?;
    }
    // A group may be restored before its node, whose directory must be private too.
    let is_group = dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"group-"));
    if let Some(node) = dir.parent().filter(|_| is_group) {
        OsDisk.create_dir(node).map_err(|error| Failure::io(format!("Making {}", node.display()), &error))?;
    }
    let created = [dir.to_owned(), dir.join(LOCK)].into_iter().find(|path| !path.exists());
    let data = DataDir::open(dir, NOBODY)?;
    // Again, now that nobody else can write to it.
    check_target(dir)?;
    let was_unfinished = data.recovery().is_some();
    let restored = order_recovery(dir, fresh_cluster()?, revision)
        .and_then(|()| remove_groups(dir, &named))
        .and_then(|()| check_room(dir, backup_bytes))
        .and_then(|()| fill(backup, &data, revision, meter));
    if restored.is_err() {
        // After an interruption, the marker must go on keeping the node from starting empty.
        let undone =
            remove_groups(dir, &named).and_then(|()| if was_unfinished { Ok(()) } else { unmark(data, created) });
        if let Err(failure) = undone {
            tracing::warn!("Cannot remove the unfinished copy in {}: {failure}", dir.display());
        }
    }
    restored
}

/// The directories that any restore may write. The root group's comes first: its snapshot makes the others count.
fn groups(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let partitions = (1..=PARTITIONS_MAX as u16).map(|number| group_dir(dir, &group_name(number)));
    [dir.join(ROOT_GROUP)].into_iter().chain(partitions)
}

fn check_target(dir: &Path) -> Result<(), Failure> {
    let has_data = match unfinished::awaits_first_start(dir) {
        true => snapshot::exists_in(&dir.join(ROOT_GROUP).join("snapshots"))?,
        false => groups(dir).chain(["node", "forming"].map(|name| dir.join(name))).any(|path| path.exists()),
    };
    if has_data {
        return Err(Failure::invalid(format!("{} has data already; restore into an empty directory.", dir.display())));
    }
    Ok(())
}

fn check_room(dir: &Path, backup_bytes: u64) -> Result<(), Failure> {
    free_space::check(dir, backup_bytes, "Restoring this backup").map_err(|lack| {
        let more = (COPIES_AT_START * backup_bytes).div_ceil(1 << 20);
        let message = format!("{lack} The server then needs about {more} MiB more, for its store and a snapshot.");
        Failure::new(lack.code, message)
    })
}

/// Leaves alone any named groups besides `named`, which were restored from backups of their own.
fn remove_groups(dir: &Path, named: &[String]) -> Result<(), Failure> {
    groups(dir)
        .chain(named.iter().map(|name| group_dir(dir, name)))
        .filter(|path| path.exists())
        .try_for_each(|path| remove(&path))
}

/// Removes the recovery marker, and what was `created` by opening `data`.
fn unmark(mut data: DataDir, created: Option<PathBuf>) -> Result<(), Failure> {
    data.recovered()?;
    let lock = data.path().join(LOCK);
    drop(data);
    let Some(created) = created else { return Ok(()) };
    let failed = |error| Failure::io(format!("Removing {}", created.display()), &error);
    fs::remove_file(&lock)
        .and_then(|()| if created == lock { Ok(()) } else { fs::remove_dir(&created) })
        .map_err(failed)
}

fn remove(dir: &Path) -> Result<(), Failure> {
    fs::remove_dir_all(dir).map_err(|error| Failure::io(format!("Removing {}", dir.display()), &error))
}

/// Checks `backup`, copies it into `data` and returns its index.
fn fill(backup: &Path, data: &DataDir, revision: Option<u64>, meter: &Meter) -> Result<u64, Failure> {
    let open = snapshot::open_metered(backup, meter)?;
    let contents = backup::contents(&open)?;
    let (index, of_groups) = match &contents {
        Some(contents) => backup::indexes(&open, contents)?,
        None => (open.index, Vec::new()),
    };
    revision::check_order(of_groups.into_iter().fold(index, u64::max), wall_ms(), revision)?;
    let counter = meter.begin("copy", open.file.len);
    match contents {
        Some(contents) => unpack(&open, &contents, data, revision, &counter)?,
        None => copy(backup, data, &counter)?,
    }
    Ok(index)
}

/// Gives the node of `data` all parts of `backup`.
fn unpack(
    backup: &OpenSnapshot,
    contents: &Contents,
    data: &DataDir,
    revision: Option<u64>,
    counter: &Counter,
) -> Result<(), Failure> {
    let mut payload = counter.wrap(backup.payload()?);
    for number in 1..=contents.routes.partitions() {
        unpack_group(&mut payload, &group_dir(data.path(), &group_name(number)), revision)?;
    }
    let root = backup::stage_part(&mut payload, &SnapshotDir::open(&data.snapshots_dir(0))?)?;
    for name in &contents.groups {
        unpack_group(&mut payload, &group_dir(data.path(), name), revision)?;
    }
    root.finish().map(drop)
}

/// Puts the next part of `payload` into `dir`, the data directory of a partition or a named group.
fn unpack_group(payload: &mut impl Read, dir: &Path, revision: Option<u64>) -> Result<(), Failure> {
    let replica = DataDir::open(dir, NOBODY)?;
    backup::unpack_part(payload, &SnapshotDir::open(&replica.snapshots_dir(0))?)?;
    order_recovery(replica.path(), fresh_cluster()?, revision)
}

fn copy(backup: &Path, data: &DataDir, counter: &Counter) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::io(format!("Reading {}", backup.display()), &error);
    let snapshots = SnapshotDir::open(&data.snapshots_dir(0))?;
    let mut incoming = snapshots.receive()?;
    let mut file = counter.wrap(File::open(backup).map_err(failed)?);
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        match file.read(&mut buffer).map_err(failed)? {
            0 => break,
            read => incoming.write_chunk(&buffer[..read])?,
        }
    }
    snapshots.adopt(incoming.finish()?).map(drop)
}

pub(super) fn fresh_cluster() -> Result<[u8; 16], Failure> {
    let mut cluster = [0; 16];
    fill_random(&mut cluster)?;
    Ok(cluster)
}
