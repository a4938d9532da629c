//! Bootstraps a new cluster from a backup, or from one surviving data directory after a permanent loss of quorum.
//!
//! Both leave a recovery marker that the node acts on at its next start (`node::tasks::recovery`), so they work for any
//! state machine. Their `revision` overrides the one that the node would derive from its clock.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BufMut;

use crate::base::codec::put_bytes;
use crate::base::error::{Code, Failure};
use crate::base::limits::PARTITIONS_MAX;
use crate::base::meter::{Counter, Meter};
use crate::base::revision;
use crate::consensus::log::{OfflineLog, shared_wal};
use crate::datadir::{DataDir, ReplicaDirs, group_dir, groups_in, order_recovery, ordered_in, stored_in};
use crate::partitions::{GROUP_PREFIX, RECOVERY_WARNING, backup, group_name};
use crate::raft_types::Payload;
use crate::runtime::chance::{fill_random, wall_ms};
use crate::runtime::disk::{Disk, OsDisk};
use crate::snapshot::{OpenSnapshot, SnapshotDir, open_metered};
use crate::stopped::offline::Offline;
pub use crate::stopped::partitions::Holdings;
use crate::stopped::splits;

const COPY_BYTES: usize = 1 << 20;
/// A data directory is opened under some name, even before its node has one.
const NOBODY: &str = "-";
const UNCHECKED_SPLITS: &str = "The server did not stop cleanly, so a dry run cannot tell whether it missed part of a \
                                split. The recovery itself checks that.";

/// The losses that a recovery refuses unless the operator accepts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// The partitions that the directory lacks. Each is unavailable until it is recovered by itself.
    pub missing_partitions: bool,
    /// The keys moved by a split of which the directory has only some steps.
    pub moved_keys: bool,
}

/// A preview of the data that a recovery would keep.
///
/// ```text
/// answer := name text · last u64 · committed u64 · time_ms u64 · count u32 · group text*
///           · count u32 · partition u16* · count u32 · (missing u16 · count u32 · server text*)* · warning text
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prospect {
    /// The server that the directory belongs to.
    pub name: String,
    /// Its last log entry.
    pub last: u64,
    /// The last entry known to be committed. Later ones are kept too, since they may have been acknowledged.
    pub committed: u64,
    /// When the last commands in its log were sent, in ms since 1970; 0 if the log has none.
    pub time_ms: u64,
    /// The named groups with data in the directory, which are also recovered.
    pub groups: Vec<String>,
    /// The store's partitions, if it has any.
    pub partitions: Holdings,
}

impl Prospect {
    fn of(dir: &Path, offline: &Offline, log: &OfflineLog) -> Result<Prospect, Failure> {
        let identity = offline.identity()?;
        let identity = identity.ok_or_else(|| {
            Failure::invalid(format!("{} contains no cluster data, so there is nothing to recover.", dir.display()))
        })?;
        let index = |log_id: Option<crate::raft_types::LogId>| log_id.map_or(0, |log_id| log_id.index);
        let (first, end) = log.range();
        let mut time_ms = 0;
        for index in (first..end).rev() {
            if let Payload::Normal(batch) = log.entry(index)?.0.payload {
                time_ms = batch.decode()?.time_ms;
                break;
            }
        }
        let (last, committed) = (index(log.last()), index(log.committed().max(log.purged())));
        let partitions = Holdings::of(dir, &identity.name, offline, log)?;
        let mut groups = bootstrapped_groups(dir)?;
        groups.retain(|group| !group.starts_with(GROUP_PREFIX));
        Ok(Prospect { name: identity.name, last, committed, time_ms, groups, partitions })
    }

    fn encode(&self, warning: &str) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, self.name.as_bytes());
        [self.last, self.committed, self.time_ms].into_iter().for_each(|number| out.put_u64_le(number));
        out.put_u32_le(self.groups.len() as u32);
        self.groups.iter().for_each(|group| put_bytes(&mut out, group.as_bytes()));
        let Holdings { present, missing } = &self.partitions;
        out.put_u32_le(present.len() as u32);
        present.iter().for_each(|number| out.put_u16_le(*number));
        out.put_u32_le(missing.len() as u32);
        for (number, servers) in missing {
            out.put_u16_le(*number);
            out.put_u32_le(servers.len() as u32);
            servers.iter().for_each(|server| put_bytes(&mut out, server.as_bytes()));
        }
        put_bytes(&mut out, warning.as_bytes());
        out
    }
}

/// The groups in `dir` that have been members of a cluster.
fn bootstrapped_groups(dir: &Path) -> Result<Vec<String>, Failure> {
    let mut bootstrapped = Vec::new();
    for group in groups_in(dir)? {
        if stored_in(&group_dir(dir, &group))?.is_some() {
            bootstrapped.push(group);
        }
    }
    Ok(bootstrapped)
}

/// The encoded preview of a recovery from `dir`; with `really`, also writes the recovery marker. Fails with `Invalid`,
/// `Corrupt`, `Io`.
pub fn recover(
    dir: &Path,
    offline: &Offline,
    log: &OfflineLog,
    really: bool,
    revision: Option<u64>,
) -> Result<Vec<u8>, Failure> {
    match really {
        true => recover_accepting(dir, offline, log, Losses::default(), revision),
        false => dry_run(dir, offline, log),
    }
}

/// Changes no file, so it cannot check logs that the shared WAL has yet to complete.
fn dry_run(dir: &Path, offline: &Offline, log: &OfflineLog) -> Result<Vec<u8>, Failure> {
    let prospect = Prospect::of(dir, offline, log)?;
    let present = &prospect.partitions.present;
    if present.is_empty() {
        return Ok(prospect.encode(RECOVERY_WARNING));
    }
    let finding = match shared_wal::check_complete(dir, dir).and_then(|()| splits::check(dir, offline, log, present)) {
        Ok(()) => return Ok(prospect.encode(RECOVERY_WARNING)),
        Err(failure) if failure.code == Code::Unavailable => UNCHECKED_SPLITS.to_owned(),
        Err(failure) => failure.message,
    };
    Ok(prospect.encode(&format!("{finding} {RECOVERY_WARNING}")))
}

/// A real [`recover`] that goes ahead despite the `accepted` losses.
pub fn recover_accepting(
    dir: &Path,
    offline: &Offline,
    log: &OfflineLog,
    accepted: Losses,
    revision: Option<u64>,
) -> Result<Vec<u8>, Failure> {
    complete_logs(dir, offline)?;
    let prospect = Prospect::of(dir, offline, log)?;
    if !accepted.missing_partitions {
        prospect.partitions.check_complete(dir)?;
    }
    if !accepted.moved_keys {
        splits::check(dir, offline, log, &prospect.partitions.present)?;
    }
    mark(dir, offline, &prospect, revision).map(|()| prospect.encode(RECOVERY_WARNING))
}

/// After a crash, the last entries of partitions may be only in the shared WAL. The checks must see them, and they must
/// never be written into a replica that was copied from another survivor.
fn complete_logs(dir: &Path, offline: &Offline) -> Result<(), Failure> {
    let (groups, mut copies) = (groups_in(dir)?, Vec::new());
    let partitioned = groups.iter().any(|name| name.starts_with(GROUP_PREFIX));
    let Some(server) = offline.identity()?.filter(|_| partitioned) else { return Ok(()) };
    for group in groups.iter().map(|name| group_dir(dir, name)) {
        // This server may have written to a copy that an earlier recovery has marked.
        if stored_in(&group)?.is_some_and(|(owner, _)| owner.name != server.name) && ordered_in(&group)?.is_none() {
            copies.push(group);
        }
    }
    shared_wal::drain(dir, &copies)
}

fn mark(dir: &Path, offline: &Offline, prospect: &Prospect, revision: Option<u64>) -> Result<(), Failure> {
    let partitions: Vec<String> = prospect.partitions.present.iter().map(|number| group_name(*number)).collect();
    // The exact index is known only once the log is applied; the node checks again then.
    let check = |offline: &Offline| {
        revision::check_order(offline.snapshots()?.last().map_or(0, |newest| newest.head.index), wall_ms(), revision)
    };
    check(offline)?;
    partitions.iter().try_for_each(|partition| check(&Offline::open(&group_dir(dir, partition))?))?;
    // A replica that the map does not know would get in the way of a later split.
    for name in groups_in(dir)?.into_iter().filter(|name| name.starts_with(GROUP_PREFIX) && !partitions.contains(name))
    {
        let unused = ReplicaDirs { disk: Arc::new(OsDisk), node: dir.to_owned(), name };
        unused.set_aside(&unused.current())?;
    }
    for group in prospect.groups.iter().chain(&partitions) {
        order_recovery(&group_dir(dir, group), fresh_cluster()?, revision)?;
    }
    order_recovery(dir, fresh_cluster()?, revision)
}

/// Prepares the directory `dir`, which may exist but not have data, for a node that bootstraps a new cluster from the
/// snapshot file `backup`. Returns the index of its state. Fails with `Invalid`, `Corrupt`, `Refused` (the backup has a
/// newer format), `Io`; then there is no data in `dir`.
pub fn restore(backup: &Path, dir: &Path, revision: Option<u64>) -> Result<u64, Failure> {
    restore_metered(backup, dir, revision, &Meter::default())
}

/// [`restore`], with its progress on `meter`.
pub fn restore_metered(backup: &Path, dir: &Path, revision: Option<u64>, meter: &Meter) -> Result<u64, Failure> {
    let partitions = (1..=PARTITIONS_MAX as u16).map(|number| group_dir(dir, &group_name(number)));
    let made: Vec<PathBuf> = partitions.chain([dir.join("group-0")]).collect();
    if ["node", "forming"].iter().any(|name| dir.join(name).exists()) || made.iter().any(|path| path.exists()) {
        return Err(Failure::invalid(format!("{} has data already; restore into an empty directory.", dir.display())));
    }
    let open = open_metered(backup, meter)?;
    let contents = backup::contents(&open)?;
    let index = contents.as_ref().map_or(Ok(open.index), |contents| backup::index(&open, contents))?;
    revision::check_order(index, wall_ms(), revision)?;
    // A group may be restored before its node, whose directory must be private too.
    let is_group = dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"group-"));
    if let Some(node) = dir.parent().filter(|_| is_group) {
        OsDisk.create_dir(node).map_err(|error| Failure::io(format!("Making {}", node.display()), &error))?;
    }
    let mut data = DataDir::open(dir, NOBODY)?;
    let counter = meter.begin("copy", open.file.len);
    let restored = match contents {
        Some(contents) => unpack(&open, contents.routes.partitions(), &data, revision, &counter),
        None => copy(backup, dir, &data, revision, &counter),
    };
    if restored.is_err()
        && let Err(failure) = clear(&made, &mut data)
    {
        tracing::warn!("Cannot remove the unfinished copy in {}: {failure}", dir.display());
    }
    restored.map(|()| index)
}

/// Removes the directories `made`, then the recovery marker in `data`.
fn clear(made: &[PathBuf], data: &mut DataDir) -> Result<(), Failure> {
    for path in made.iter().filter(|path| path.exists()) {
        std::fs::remove_dir_all(path).map_err(|error| Failure::io(format!("Removing {}", path.display()), &error))?;
    }
    data.recovered()
}

/// Gives the node of `data` all `partitions` of `backup`.
fn unpack(
    backup: &OpenSnapshot,
    partitions: u16,
    data: &DataDir,
    revision: Option<u64>,
    counter: &Counter,
) -> Result<(), Failure> {
    let (mut payload, own) = (counter.wrap(backup.payload()?), SnapshotDir::open(&data.snapshots_dir(0))?);
    // Marker first, state last, so that a crash cannot leave a node that starts with only some partitions.
    order_recovery(data.path(), fresh_cluster()?, revision)?;
    for number in 1..=partitions {
        let replica = DataDir::open(&group_dir(data.path(), &group_name(number)), NOBODY)?;
        backup::unpack_part(&mut payload, &SnapshotDir::open(&replica.snapshots_dir(0))?)?;
        order_recovery(replica.path(), fresh_cluster()?, revision)?;
    }
    backup::unpack_part(&mut payload, &own)
}

fn copy(backup: &Path, dir: &Path, data: &DataDir, revision: Option<u64>, counter: &Counter) -> Result<(), Failure> {
    let failed = |error| Failure::io(format!("Reading {}", backup.display()), &error);
    let snapshots = SnapshotDir::open(&data.snapshots_dir(0))?;
    let mut incoming = snapshots.receive()?;
    let (mut file, mut buffer) = (counter.wrap(File::open(backup).map_err(failed)?), vec![0; COPY_BYTES]);
    loop {
        match file.read(&mut buffer).map_err(failed)? {
            0 => break,
            read => incoming.write_chunk(&buffer[..read])?,
        }
    }
    let complete = incoming.finish()?;
    // Marker first: without it, a node would bring this state into whichever cluster it joins.
    order_recovery(dir, fresh_cluster()?, revision)?;
    snapshots.adopt(complete).map(drop)
}

fn fresh_cluster() -> Result<[u8; 16], Failure> {
    let mut cluster = [0; 16];
    fill_random(&mut cluster)?;
    Ok(cluster)
}
