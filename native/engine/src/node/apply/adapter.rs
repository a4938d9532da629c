//! openraft's view of the state machine. "Applied" here means handed to the applying thread: openraft's worker never waits
//! for a machine, so a slow or stuck one can hold up nothing but itself.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use quorate_base::error::Failure;
use quorate_base::limits::LOG_READ_BYTES;
use quorate_base::runtime::delays::Stage;
use quorate_base::runtime::durable::blocking;
use quorate_raft::consensus::Snapshot;
use quorate_raft::raft_types::{Done, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use quorate_raft::snapshot::{OpenSnapshot, SnapshotDir, SnapshotFile};

use crate::node::apply::apply_queue::{Work, entry_bytes};
use crate::node::apply::freezing::{self, Frozen};
use crate::node::apply::shared::Shared;
use crate::node::monitoring::state::problems::Problem;

/// Hands committed entries to the applying thread, and snapshots to and from the directory.
pub struct MachineAdapter {
    shared: Arc<Shared>,
    snapshots: SnapshotDir,
}

impl MachineAdapter {
    /// An adapter over the machine behind `shared`.
    pub fn new(shared: Arc<Shared>, snapshots: SnapshotDir) -> MachineAdapter {
        MachineAdapter { shared, snapshots }
    }
}

impl RaftStateMachine<TypeConfig> for MachineAdapter {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.shared.queued_state())
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            bytes += entry_bytes(&entry);
            batch.push(entry);
            if bytes >= LOG_READ_BYTES {
                self.shared.hand_over(std::mem::take(&mut batch));
                bytes = 0;
            }
            if let Some(responder) = responder {
                responder.send(Done);
            }
        }
        // Most of them were handed over when they were committed.
        self.shared.hand_over(batch);
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        match latest(&self.snapshots).await {
            Ok(Some(open)) => Some(Builder::Latest(Some(open))),
            Ok(None) => None,
            Err(failure) => {
                self.shared.problems.set(Problem::Snapshot, failure);
                None
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder::Fresh(freezing::begin(&self.shared), self.snapshots.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> Result<(), io::Error> {
        self.shared.pace.pass(Stage::Snapshot).await;
        let snapshots = self.snapshots.clone();
        let adopted = blocking(move || snapshots.adopt_file(snapshot)).await?;
        self.shared.reset_queued(meta.last_log_id, meta.last_membership.clone());
        self.shared.divergence.own.note_copy(adopted.index);
        self.shared.queue.push(Work::Install(adopted));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(latest(&self.snapshots).await?.map(|open| Snapshot { meta: open.meta, snapshot: open.file }))
    }
}

/// Reports the newest snapshot file. openraft stops the node when a build fails. So files are written before openraft is asked
/// to look ([`crate::node::apply::snapshots`]), and a full disk costs a snapshot, not the node. Only when openraft insists is
/// one written here.
pub enum Builder {
    /// The existing file.
    Latest(Option<OpenSnapshot>),
    /// A new one, of the state as of the call that made the builder.
    Fresh(Frozen, SnapshotDir),
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let open = match self {
            Builder::Latest(open) => {
                open.take().ok_or_else(|| Failure::internal("A snapshot builder was used twice."))?
            }
            Builder::Fresh(frozen, directory) => freezing::finish(frozen, directory.clone()).await?,
        };
        Ok(Snapshot { meta: open.meta, snapshot: open.file })
    }
}

async fn latest(snapshots: &SnapshotDir) -> Result<Option<OpenSnapshot>, Failure> {
    let snapshots = snapshots.clone();
    blocking(move || snapshots.latest()).await
}

#[cfg(test)]
mod tests;
