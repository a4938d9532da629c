//! Bootstraps a new cluster from a backup, or from one surviving data directory after a permanent loss of quorum.
//!
//! Both leave a recovery marker that the node acts on at its next start (`node::bootstrap::recovery`), so they work for
//! any state machine. Their `revision` overrides the one that the node would derive from its clock.

use std::path::Path;
use std::sync::Arc;

use bytes::BufMut;
use quorate_base::codec::put_bytes;
use quorate_base::datadir::{ReplicaDirs, group_dir, groups_in, order_recovery, ordered_in, stored_in, unfinished};
use quorate_base::error::{Code, Failure};
use quorate_base::revision;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::disk::OsDisk;
use quorate_raft::consensus::log::{OfflineLog, shared_wal};
use quorate_raft::raft_types::Payload;
use quorate_session::partitions::{GROUP_PREFIX, RECOVERY_WARNING, group_name};

use crate::stopped::offline::Offline;
pub use crate::stopped::partitions::Holdings;
use crate::stopped::restore::fresh_cluster;
pub use crate::stopped::restore::{restore, restore_metered};
use crate::stopped::splits;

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
        let index = |log_id: Option<quorate_raft::raft_types::LogId>| log_id.map_or(0, |log_id| log_id.index);
        let (first, end) = log.range();
        let mut time_ms = 0;
        for index in (first..end).rev() {
            if let Payload::Normal(batch) = log.entry(index)?.0.payload {
                time_ms = batch.decode()?.time_ms;
                break;
            }
        }
        let last = index(log.last());
        let committed = index(log.committed().max(log.purged()));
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
    let groups = groups_in(dir)?;
    let mut copies = Vec::new();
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
    unfinished::recovering(dir, || {
        // A replica that the map does not know would get in the way of a later split.
        let is_unused = |name: &String| name.starts_with(GROUP_PREFIX) && !partitions.contains(name);
        for name in groups_in(dir)?.into_iter().filter(is_unused) {
            let unused = ReplicaDirs { disk: Arc::new(OsDisk), node: dir.to_owned(), name };
            unused.set_aside(&unused.current())?;
        }
        for group in prospect.groups.iter().chain(&partitions) {
            order_recovery(&group_dir(dir, group), fresh_cluster()?, revision)?;
        }
        order_recovery(dir, fresh_cluster()?, revision)
    })
}
