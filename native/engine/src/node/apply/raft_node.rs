//! A running openraft node.

use std::ops::Deref;

use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use openraft::async_runtime::watch::RecvError;
use openraft::metrics::RaftServerMetrics;
use quorate_base::runtime::watch::{self, Receiver, Ref, Sender};
use quorate_raft::raft_types::TypeConfig;
use quorate_raft::raft_types::runtime::CoreWatch;

use super::adapter::MachineAdapter;

type Metrics = RaftServerMetrics<TypeConfig>;

/// openraft's handle, with server metrics that wake their watchers only when they matter.
#[derive(Clone)]
pub struct RaftNode {
    raft: Raft<TypeConfig, MachineAdapter>,
    changes: Receiver<()>,
}

impl RaftNode {
    /// Spawns a task that ends with the core of `raft`.
    pub fn new(raft: Raft<TypeConfig, MachineAdapter>) -> RaftNode {
        let (sender, changes) = watch::channel(());
        let mut metrics = raft.server_metrics();
        let known = without_contact(&metrics.borrow_and_update());
        tokio::spawn(signal_changes(metrics, known, sender));
        RaftNode { raft, changes }
    }

    /// The vote, the role and the membership. Unlike openraft's, these do not count each append as a change.
    pub fn server_metrics(&self) -> ServerMetrics {
        let mut changes = self.changes.clone();
        drop(changes.borrow_and_update());
        ServerMetrics { metrics: self.raft.server_metrics(), changes }
    }
}

impl Deref for RaftNode {
    type Target = Raft<TypeConfig, MachineAdapter>;

    fn deref(&self) -> &Self::Target {
        &self.raft
    }
}

fn without_contact(metrics: &Metrics) -> Metrics {
    Metrics { last_leader_contact: None, ..metrics.clone() }
}

async fn signal_changes(mut metrics: Receiver<Metrics>, mut known: Metrics, changes: Sender<()>) {
    while metrics.changed().await.is_ok() {
        let present = without_contact(&metrics.borrow());
        if present != known {
            known = present;
            changes.send_modify(|()| ());
        }
    }
}

/// See [`RaftNode::server_metrics`]. The values are always openraft's newest.
#[derive(Clone)]
pub struct ServerMetrics {
    metrics: Receiver<Metrics>,
    changes: Receiver<()>,
}

impl WatchReceiver<CoreWatch, Metrics> for ServerMetrics {
    async fn changed(&mut self) -> Result<(), RecvError> {
        self.changes.changed().await.map_err(|_| RecvError(()))
    }

    fn borrow_watched(&self) -> Ref<'_, Metrics> {
        self.metrics.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, Metrics> {
        drop(self.changes.borrow_and_update());
        self.metrics.borrow()
    }
}
