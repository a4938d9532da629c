//! Exports a group's snapshot in chunks to the server that writes a backup.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ReadPolicy;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::free_space::VolumeSpace;
use quorate_base::runtime::pipe::{PipeWriter, pipe};
use quorate_raft::snapshot::OpenSnapshot;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::node::apply::apply_queue::FrozenState;
use crate::node::apply::freezing;
use crate::node::backup::state::exports::{Export, Exports, View};
use crate::node::core::Core;
use crate::node::peers::messages::encode;
use crate::node::reads;
use crate::partitions::backup::{self, Head};

/// What a group's leader does for a point-in-time backup, in this order.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Checks that it has a quorum and has applied its log.
    Check,
    /// Pauses proposals for at most this long, and freezes the state after those in flight.
    Freeze { pause_ms: u16 },
    /// Fails unless that state is still the newest, and resumes proposals.
    Confirm,
    /// Writes the state to a file for [`piece`], and returns its [`Head`].
    Write,
    /// Postpones the export's expiry.
    Renew,
    /// Abandons the export.
    Close,
}

/// Takes `step` for export `id`. `group` is this server's replica, which a written export no longer needs. Fails with
/// `Unavailable`, `NotLeader`, `Overloaded`, and as a snapshot does.
pub async fn step(exports: &Exports, group: Result<Arc<Core>, Failure>, id: u64, step: Step) -> Outcome {
    match step {
        Step::Check => check_leader(&group?).await?,
        Step::Freeze { pause_ms } => {
            let group = group?;
            let limit = Duration::from_millis(pause_ms.into());
            let view = timeout(limit + group.call_timeout(), freeze(&group, limit)).await;
            let slow = |_| Failure::new(Code::Unavailable, "Its writes in flight did not finish in time.");
            exports.keep(id, Export::View(Box::new(view.map_err(slow)??)))?;
        }
        Step::Confirm => confirm(exports, &group?, id).await?,
        Step::Write => {
            let group = group?;
            let view = exports.take_view(id, group.identity.read().run)?;
            if must_stream(&group).await? {
                let View { head, state, .. } = *view;
                keep_piped(exports, id, move |mut pipe| state.write_to(&mut pipe))?;
                return encode(&head);
            }
            // A snapshot that was begun is finished, even if the caller gives up.
            let snapshot = tokio::spawn(write(group, *view)).await.map_err(|_| Failure::closed())??;
            exports.keep(id, Export::File(Box::new(snapshot.payload()?), 0))?;
            return encode(&Head::of(snapshot));
        }
        Step::Renew => exports.renew(id),
        Step::Close => drop(exports.remove(id)),
    }
    Ok(Bytes::new())
}

async fn check_leader(group: &Arc<Core>) -> Result<(), Failure> {
    if !group.leads() {
        return Err(Failure::not_leader());
    }
    check_state(group)?;
    reads::barrier(group, ReadPolicy::ReadIndex).await
}

async fn freeze(group: &Arc<Core>, limit: Duration) -> Result<View, Failure> {
    let pause = Some(group.gate.pause(limit, group.pending.clone()));
    // This request queues behind the proposals that the consensus core has yet to log.
    let last = group.raft()?.with_raft_state(|state| state.log_ids.last().map(|last| last.index)).await;
    let last = last.map_err(|_| Failure::closed())?;
    drop(group.applier.progress.subscribe().wait_for(|progress| Some(progress.next_log_index) > last).await);
    let FrozenState { meta, index, notes, view } = freezing::begin(&group.applier).view().await?;
    Ok(View { head: Head { meta, index, notes }, state: view, run: group.identity.read().run, pause })
}

async fn confirm(exports: &Exports, group: &Arc<Core>, id: u64) -> Result<(), Failure> {
    let mut view = exports.take_view(id, group.identity.read().run)?;
    let committed = reads::read_index(group, ReadPolicy::ReadIndex).await?;
    let stale = view.head.meta.last_log_id.is_none_or(|frozen| frozen.index < committed);
    if stale && !planted::is(Defect::StaleViewConfirmed) {
        return Err(Failure::new(Code::Unavailable, "It changed before all other partitions had paused."));
    }
    view.pause = None;
    exports.keep(id, Export::View(view))
}

/// The file also becomes the group's snapshot, so that it takes no extra disk space.
async fn write(group: Arc<Core>, view: View) -> Result<OpenSnapshot, Failure> {
    let Head { meta, index, notes } = view.head;
    let frozen = FrozenState { meta, index, notes, view: view.state };
    let snapshot = freezing::write_exactly(&group.applier, frozen, group.snapshots.directory()).await?;
    if snapshot.meta.last_log_id > group.applier.progress.borrow().snapshot_log_id {
        group.applier.has_snapshot(&snapshot);
        group.raft()?.trigger().snapshot().await.map_err(|_| Failure::closed())?;
    }
    Ok(snapshot)
}

/// Whether this server's directory is gone, or the files of a store's backup would make it short of space. It then
/// streams its state instead, which keeps a frozen view for as long as the receiver takes.
pub async fn must_stream(core: &Core) -> Result<bool, Failure> {
    if core.is_log_deleted() {
        let host = core.host.clone();
        return blocking(move || host.map_or(Ok(()), |host| host.create_scratch())).await.map(|()| true);
    }
    if !core.is_store() {
        return Ok(false);
    }
    let bytes = match core.space.assessment() {
        // The snapshots of all groups, and the file that joins them.
        Some(latest) if core.links().is_some() || core.config.is_partition() => 2 * latest.sample.data_bytes,
        _ => core.applier.progress.borrow().data_bytes.unwrap_or(0),
    };
    let dir = core.config.data_dir.clone();
    let reserve = core.space.reserve_bytes();
    blocking(move || Ok(VolumeSpace::at(&dir).is_some_and(|room| !room.fits(bytes + reserve)))).await
}

/// Keeps what `write` produces as export `id`. Its thread ends with the export. Fails with `Io`, `Overloaded`.
pub fn keep_piped(
    exports: &Exports,
    id: u64,
    write: impl FnOnce(PipeWriter) -> Result<(), Failure> + Send + 'static,
) -> Result<(), Failure> {
    let (writer, reader) = pipe();
    let started = std::thread::Builder::new().name("quorate-backup".into()).spawn(move || {
        let outcome = write(writer.clone());
        writer.end(outcome);
    });
    started.map_err(|error| Failure::io("Starting the thread of a backup", &error))?;
    exports.keep(id, Export::File(Box::new(reader), 0))
}

/// Rejects a diverged state, which a restore would spread to every server.
pub fn check_state(group: &Core) -> Result<(), Failure> {
    let me = group.identity.read().node;
    if !group.applier.divergence.diverged().iter().any(|one| one.certain && one.node == me) {
        return Ok(());
    }
    let message = format!(
        "The state of {} differs from the majority's. Rebuild it first, or let another server provide it.",
        group.config.name
    );
    Err(Failure::new(Code::Unavailable, message))
}

/// The chunk of export `id` at `offset`; an empty chunk marks the end. Fails with `Unavailable`, `Overloaded`,
/// `Corrupt`, `Io`.
pub async fn piece(exports: &Exports, id: u64, offset: u64) -> Outcome {
    let mut state = exports.take_file(id, offset)?;
    let (piece, state) = blocking(move || backup::cut_piece(&mut state).map(|piece| (piece, state))).await?;
    if !piece.is_empty() {
        exports.keep(id, Export::File(state, offset + piece.len() as u64))?;
    }
    Ok(piece.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::NodeConfig;
    use crate::node::repair::state::divergence::Diverged;
    use crate::node::{LeaderEvent, Node, Observer};

    struct Silent;

    impl Observer for Silent {
        fn completed(&self, _outcomes: Vec<(u64, Outcome)>) {}
        fn leader(&self, _event: &LeaderEvent) {}
    }

    #[test]
    fn a_state_that_differs_from_the_majority_gets_into_no_backup() {
        let root = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("a", [("a".into(), String::new())].into(), root.path());
        let node = Node::start(config, Arc::new(Silent)).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let put = quorate_store::kv::op::Txn::put("k", "v").encode().unwrap();
        runtime.block_on(node.write(put.into(), std::time::Duration::from_secs(30))).unwrap();
        let exported = |node_id: u64| {
            let diverged = Diverged { node: node_id, server: "a".into(), from: 0, to: 1, certain: true };
            *node.core().applier.divergence.diverged.lock() = vec![diverged];
            runtime.block_on(step(&Exports::default(), Ok(node.core().clone()), 1, Step::Check))
        };
        let me = node.inspect().node;
        // The node's own verdict replaces this one every second.
        let refusal = (0..3).find_map(|_| exported(me).err()).unwrap();
        assert!(refusal.message.starts_with("The state of a differs"), "{refusal}");
        exported(me ^ 1).unwrap();
    }
}
