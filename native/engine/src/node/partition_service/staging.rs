//! One server's part in recovering a partition: it describes its replica, and stages the data of the new group. Staged
//! data has no effect until the map names that group.

use std::io::Read;
use std::path::Path;

use quorate_base::cluster_id::ClusterId;
use quorate_base::cluster_version::BASELINE;
use quorate_base::datadir::ReplicaDirs;
use quorate_base::error::{Code, Failure};
use quorate_base::revision;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::durable::blocking;
use quorate_raft::consensus::log::OfflineLog;
use quorate_raft::raft_types::{LeaderId, LogId, SnapshotMeta};
use quorate_raft::snapshot::{SnapshotDir, open_whole};
use quorate_session::partitions::{Routes, Survivor, group_name};
use quorate_store::kv;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::node::apply::bookkeeping::Books;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::partitions::backup;

/// The group that a recovery creates.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct NewGroup {
    pub partition: u16,
    pub cluster: ClusterId,
    /// The highest revision that the partition is known to have reached.
    pub reached: u64,
    /// The operator's choice of its first revision.
    pub revision: Option<u64>,
}

/// The data that another server can ask this one to stage.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Source {
    Replica,
    FormerReplica,
    Empty,
    /// None after all: what was staged is discarded.
    Withdrawn,
}

/// The directories of partition `number` on this server.
pub fn directories(core: &Core, number: u16) -> ReplicaDirs {
    ReplicaDirs { disk: core.shared_wal.disk(), node: core.config.data_dir.clone(), name: group_name(number) }
}

/// The damage that keeps `replica` from running.
pub fn damage(replica: &Core) -> Option<Failure> {
    let mut problems =
        [Problem::Bootstrap, Problem::Consensus].into_iter().filter_map(|part| replica.problems.of(part));
    problems.find(|failure| failure.code == Code::Corrupt)
}

/// Whether this server leads the group `cluster` of partition `number`, and the data that it has. Fails with `Io`,
/// `Corrupt`.
pub async fn inspect(
    core: &Core,
    number: u16,
    cluster: Option<ClusterId>,
) -> Result<(bool, Option<Survivor>), Failure> {
    let at = |last: LogId| {
        let server = core.config.name.clone();
        Survivor { server, term: last.leader_id.term, last_entry: last.index, ..Survivor::default() }
    };
    if let Some(replica) = core.groups.get(&group_name(number))
        && replica.cluster() == cluster
        && damage(&replica).is_none()
        && let Some(last) = last_entry(&replica)
    {
        let revision = replica.applier.progress.borrow().index;
        let keys = replica.reader.as_ref().map_or(0, |reader| reader.entries());
        return Ok((replica.leads(), Some(Survivor { revision, keys, ..at(last) })));
    }
    let directories = directories(core, number);
    let former = blocking(move || {
        let Some((_, dir)) = directories.former()? else { return Ok(None) };
        OfflineLog::read(&dir.join("group-0/log"), 0).map(|log| log.last().max(log.purged()))
    });
    Ok((false, former.await?.map(|last| Survivor { outdated: true, ..at(last) })))
}

fn last_entry(replica: &Core) -> Option<LogId> {
    let logged = replica.applier.log.lock().as_ref().and_then(|log| log.extent().last);
    logged.max(replica.applier.last_queued())
}

/// Stages `group` from `source`. Fails with `Invalid`, `Io`.
pub async fn stage(core: &Core, group: NewGroup, source: Source) -> Result<(), Failure> {
    if matches!(source, Source::Withdrawn) {
        let directories = directories(core, group.partition);
        return blocking(move || directories.discard(&directories.staged(group.cluster))).await;
    }
    stage_with(core, group, move |directories| match source {
        Source::Replica | Source::Withdrawn => Ok(()),
        Source::FormerReplica => {
            let gone = || Failure::invalid("The outdated replica is gone; list the survivors again.");
            directories.rename(&directories.former()?.ok_or_else(gone)?.1, &directories.staged(group.cluster))
        }
        Source::Empty => write(directories, group, 0, &mut kv::empty_snapshot(0).as_slice()),
    })
    .await
}

/// Stages `group` from the backup `file`, which may be older than the partition. Fails with `Invalid`, `Corrupt`,
/// `Refused`, `Io`.
pub async fn stage_backup(core: &Core, group: NewGroup, file: &Path) -> Result<(), Failure> {
    let file = file.to_owned();
    let routes = core.routes();
    stage_with(core, group, move |directories| {
        let open = open_whole(&file)?;
        let (index, mut state): (u64, Box<dyn Read>) = match backup::contents(&open)? {
            Some(saved) => {
                let part = holder(&saved.routes, &routes, group.partition)?;
                let (head, state) = backup::part(&open, &saved, part)?;
                (head.index, Box::new(state))
            }
            None => (open.index, Box::new(open.payload()?)),
        };
        revision::check_order(index, wall_ms(), group.revision)?;
        write(directories, group, index, &mut state)
    })
    .await
}

/// The group that had the keys of partition `number` under the `saved` routes.
fn holder(saved: &Routes, current: &Routes, number: u16) -> Result<u16, Failure> {
    let ranges = current.between(b"", None).iter().filter(|range| range.owner == number);
    let mut owners = ranges.flat_map(|range| saved.between(&range.from, range.to.as_deref())).map(|range| range.owner);
    owners.next().filter(|first| owners.all(|owner| owner == *first)).ok_or_else(|| {
        Failure::invalid(format!("This backup has a split key inside partition {number}; use a backup of this store."))
    })
}

async fn stage_with(
    core: &Core,
    group: NewGroup,
    fill: impl FnOnce(&ReplicaDirs) -> Result<(), Failure> + Send + 'static,
) -> Result<(), Failure> {
    revision::check_order(group.reached, wall_ms(), group.revision)?;
    let directories = directories(core, group.partition);
    // A caller that has stopped waiting never proposes the group.
    let (caller, _waiting) = oneshot::channel::<()>();
    blocking(move || {
        let staged = fill(&directories).and_then(|()| directories.stage(group.cluster, group.revision));
        if (staged.is_err() || caller.is_closed())
            && let Err(failure) = directories.discard(&directories.staged(group.cluster))
        {
            tracing::warn!("Cannot remove the files of a failed recovery: {failure}");
        }
        staged
    })
    .await
}

/// Writes `state` as the snapshot of a group without a past. Its bootstrap drops the keys of other partitions.
fn write(directories: &ReplicaDirs, group: NewGroup, index: u64, state: &mut dyn Read) -> Result<(), Failure> {
    let last_log_id = Some(LogId { leader_id: LeaderId { term: 1, node_id: 0 }, index: 1 });
    let mut books = Books::default();
    (books.applied.log_id, books.applied.index) = (last_log_id, index);
    books.raise(BASELINE)?;
    let path = directories.staged(group.cluster).join("group-0/snapshots");
    let meta = SnapshotMeta { last_log_id, ..SnapshotMeta::default() };
    let mut writer = SnapshotDir::open_on(directories.disk.clone(), &path)?.create(&meta, index, &books.to_notes()?)?;
    // Parsed, not copied: the backup of another kind of state machine must fail before the map changes.
    kv::renumber_snapshot(state, index, &mut writer)?;
    writer.finish().map(drop)
}
