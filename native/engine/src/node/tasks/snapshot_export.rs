//! Exports a group's snapshot in chunks to the server that writes a backup.

use std::sync::Arc;

use openraft::ReadPolicy;
use tokio::time::timeout;

use crate::base::error::{Code, Failure};
use crate::base::machine::Outcome;
use crate::node::core::Core;
use crate::node::state::exports::Exports;
use crate::node::state::messages::encode;
use crate::node::tasks::reads;
use crate::partitions::backup::{self, Head};
use crate::runtime::chance::random_u64;
use crate::runtime::durable::blocking;

/// Opens a snapshot with everything that `group` has committed; returns the export id and a [`Head`], encoded. Fails
/// with `Unavailable`, `NotLeader`, `Overloaded`, and as a snapshot does.
pub async fn begin(exports: &Exports, group: Arc<Core>) -> Outcome {
    check_state(&group)?;
    let confirmed = timeout(group.call_timeout(), reads::barrier(&group, ReadPolicy::ReadIndex)).await;
    confirmed.map_err(|_| Failure::new(Code::Unavailable, "No majority answered in time."))??;
    // A snapshot that was begun is finished, even if the caller gives up.
    let taken = tokio::spawn(async move { group.snapshots.newest(&group.raft()?).await });
    let (snapshot, id) = (taken.await.map_err(|_| Failure::closed())??, random_u64()?);
    exports.keep(id, 0, snapshot.payload()?)?;
    encode(&(id, Head::of(snapshot)))
}

/// Rejects a diverged state, which a restore would spread to every server.
fn check_state(group: &Core) -> Result<(), Failure> {
    let me = group.identity.read().node;
    if !group.applier.divergence.diverged().iter().any(|one| one.certain && one.node == me) {
        return Ok(());
    }
    let message =
        format!("Its state on {} differs from the majority's; first move it to other servers.", group.config.name);
    Err(Failure::new(Code::Unavailable, message))
}

/// The chunk of export `id` at `offset`; an empty chunk marks the end. Fails with `Unavailable`, `Overloaded`,
/// `Corrupt`, `Io`.
pub async fn piece(exports: &Exports, id: u64, offset: u64) -> Outcome {
    let mut state = exports.take(id, offset)?;
    let (piece, state) = blocking(move || backup::cut_piece(&mut state).map(|piece| (piece, state))).await?;
    if !piece.is_empty() {
        exports.keep(id, offset + piece.len() as u64, state)?;
    }
    Ok(piece.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::NodeConfig;
    use crate::node::state::divergence::Diverged;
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
        let put = crate::kv::op::Txn::put("k", "v").encode().unwrap();
        runtime.block_on(node.write(put.into(), std::time::Duration::from_secs(30))).unwrap();
        let exported = |node_id: u64| {
            let diverged = Diverged { node: node_id, server: "a".into(), from: 0, to: 1, certain: true };
            *node.core().applier.divergence.diverged.lock() = vec![diverged];
            runtime.block_on(begin(&Exports::default(), node.core().clone()))
        };
        let me = node.inspect().node;
        // The node's own verdict replaces this one every second.
        let refusal = (0..3).find_map(|_| exported(me).err()).unwrap();
        assert!(refusal.message.starts_with("Its state on a differs"), "{refusal}");
        exported(me ^ 1).unwrap();
    }
}
