//! Moves the user-visible index ahead when a cluster is restored or recovered, before consensus starts.
//!
//! The jump is an ordinary snapshot with a higher index, at the first log entry of the new cluster. The log is purged
//! up to there, so every replica, of any release, installs the snapshot and never numbers the old entries itself.
//! Installing also tells watches that they are compacted. After a crash or a failure all steps can be repeated.

use std::io;
use std::sync::Arc;

use openraft::storage::{RaftLogReader, RaftLogStorage};
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_base::revision;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::durable::blocking;
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::{Entry, LogId, Payload, SnapshotMeta};
use quorate_raft::snapshot::{OpenSnapshot, SnapshotDir};
use quorate_session::partitions::Piece;
use quorate_session::partitions::map::Map;
use quorate_session::partitions::splits::Phase;
use quorate_store::kv;
use quorate_store::kv::op::KeyRange;

use crate::node::apply::apply_queue::Work;
use crate::node::apply::bookkeeping::Books;
use crate::node::apply::freezing;
use crate::node::apply::shared::Shared;
use crate::node::apply::until_closed::UntilClosed;

/// What is being recovered.
#[derive(Clone)]
pub enum Subject {
    /// A state machine whose snapshots are opaque.
    Machine,
    /// A key-value store, or the root group of a partitioned one.
    Store,
    /// A partition, with the map and the cluster version of its root group.
    Partition { number: u16, map: Arc<Map>, version: u16 },
}

impl Subject {
    /// Removes what applied only to the former cluster.
    fn renew(&self, books: &mut Books) -> Result<(), Failure> {
        books.placed.forget_servers();
        // Their epoch may be ahead of a recovered root group's log.
        books.placed.users = Arc::default();
        let Subject::Partition { version, .. } = self else { return Ok(()) };
        books.raise(*version)?;
        if books.cluster_version() >= 2 {
            // Running clients hold incarnations that only the lost entries had issued.
            books.clients.restart_above(books.applied.index);
        }
        Ok(())
    }

    fn rewrite(&self, former: &OpenSnapshot, books: &Books, out: &mut dyn io::Write) -> Result<(), Failure> {
        match self {
            Subject::Machine => io::copy(&mut former.payload()?, out)
                .map(drop)
                .map_err(|error| Failure::io("Copying a snapshot", &error)),
            Subject::Partition { number, map, .. } if books.cluster_version() >= 2 => {
                kv::reshape_snapshot(|| former.payload(), books.applied.index, &shape(map, *number), out)
            }
            _ => kv::renumber_snapshot(&mut former.payload()?, books.applied.index, out),
        }
    }
}

fn shape(map: &Map, number: u16) -> kv::Shape {
    let routes = map.routes();
    let range = |piece: &Piece| KeyRange { from: piece.from.clone(), to: piece.to.clone() };
    let splits = routes.splits().iter().filter(|split| split.parent == number);
    let plan = map.splits.current.as_ref().filter(|plan| plan.parent == number && plan.phase != Phase::Purging);
    kv::Shape {
        owned: routes.between(b"", None).iter().filter(|piece| piece.owner == number).map(range).collect(),
        seals: splits.map(|split| (split.ranges.iter().map(range).collect(), split.sealed)).collect(),
        attempt: plan.map(|plan| plan.id),
    }
}

/// Returns the new index once the machine has it. `last` is the former cluster's last entry in `log`; the new
/// membership follows it. Fails as [`revision::after_recovery`], and with `Io`, `Corrupt`, `StateMachine`, `Closed`.
pub async fn run(
    shared: &Shared,
    directory: SnapshotDir,
    log: &mut LogStore,
    last: LogId,
    chosen: Option<u64>,
    subject: &Subject,
) -> Result<u64, Failure> {
    let queued = shared.last_queued();
    if let Some(installed) = queued.filter(|queued| *queued > last) {
        // Only the purge of an earlier attempt failed.
        purge_durably(log, installed).await.map_err(|error| Failure::io("Writing the log", &error))?;
        return Ok(shared.progress.borrow().index);
    }
    let read = log.try_get_log_entries(last.index + 1..=last.index + 1).await;
    let bootstrap = read.map_err(|error| Failure::io("Reading the log", &error))?.pop();
    let Some(Entry { log_id, payload: Payload::Membership(membership) }) = bootstrap else {
        return Err(Failure::internal("The log lacks the membership of the new cluster."));
    };
    let former = state_at(shared, directory.clone(), log, last).await?;
    let reuses = planted::is(Defect::PartitionReusesRevisions) && matches!(subject, Subject::Partition { .. });
    let index = if reuses { former.index } else { revision::after_recovery(former.index, wall_ms(), chosen)? };
    let mut books = Books::from_notes(&former.notes)?;
    (books.applied.log_id, books.applied.index) = (Some(log_id), index);
    books.enter_membership(log_id, membership);
    books.belong_to(*shared.lineage.own.lock());
    subject.renew(&mut books)?;
    let meta = SnapshotMeta { last_log_id: Some(log_id), last_membership: books.membership.clone() };
    let notes = books.to_notes()?;
    let queue = shared.queue.clone();
    let subject = subject.clone();
    let membership = books.membership.clone();
    let placed = books.placed.clone();
    let write = move || {
        let mut writer = UntilClosed { stream: directory.create(&meta, index, &notes)?, queue };
        subject.rewrite(&former, &books, &mut writer)?;
        writer.stream.finish()
    };
    let snapshot = blocking(write).await?;

    shared.reset_queued(Some(log_id), membership);
    shared.queue.push(Work::Install(snapshot));
    applied(shared, log_id).await?;
    // The applying thread publishes only higher versions.
    shared.placed.send_modify(|known| *known = placed);
    purge_durably(log, log_id).await.map_err(|error| Failure::io("Writing the log", &error))?;
    Ok(index)
}

/// A snapshot of the state after the entry `last`.
async fn state_at(
    shared: &Shared,
    directory: SnapshotDir,
    log: &LogStore,
    last: LogId,
) -> Result<OpenSnapshot, Failure> {
    let snapshots = directory.clone();
    let newest = blocking(move || snapshots.latest()).await?;
    if let Some(snapshot) = newest.filter(|snapshot| snapshot.meta.last_log_id == Some(last)) {
        return Ok(snapshot);
    }
    let queued = shared.last_queued();
    if log.extent().purged > queued {
        let message = "Entries are missing between the newest snapshot and the log, so the state cannot be rebuilt. \
                       Recover from another server, or restore a backup.";
        return Err(Failure::new(Code::Corrupt, message));
    }
    shared.queue.push(Work::Range(queued.map_or(0, |queued| queued.index + 1), last.index));
    let state = freezing::finish(&mut freezing::begin(shared), directory).await?;
    if state.meta.last_log_id != Some(last) {
        return Err(Failure::new(Code::StateMachine, "The state machine has not applied the whole log."));
    }
    Ok(state)
}

async fn applied(shared: &Shared, log_id: LogId) -> Result<(), Failure> {
    let mut progress = shared.progress.subscribe();
    progress.wait_for(|progress| progress.next_log_index > log_id.index).await.map(drop).map_err(|_| Failure::closed())
}

async fn purge_durably(log: &mut LogStore, upto: LogId) -> io::Result<()> {
    log.purge(upto).await?;
    // A purge is only queued. Saving the vote waits for everything before it.
    let vote = log.read_vote().await?.ok_or_else(|| io::Error::other("the log has no vote"))?;
    log.save_vote(&vote).await
}
