//! Tells the cluster when this node's address has changed.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_raft::raft_types::Member;
use tokio::time::{Instant, sleep};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::membership;
use crate::node::peers::Target;
use crate::node::peers::calls::Join;
use crate::node::peers::messages::Change;

/// How long a node with a new address waits for each server that it tells.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// Updates this node's address in the membership whenever it differs, until dropped. It also asks the configured
/// servers: the leader may not reach this node, which then knows of none.
pub async fn announce(core: &Arc<Core>, raft: &RaftNode) {
    // The leader of a partition takes the addresses from the servers' own membership.
    if core.config.is_partition() {
        return;
    }
    let id = *raft.node_id();
    let address = core.config.address();
    let change = Change::Readdress { id, member: Member::new(core.config.name.clone(), address.into()) };
    let mut metrics = raft.server_metrics();
    loop {
        let known = metrics.borrow_watched().membership_config.get_node(&id).cloned();
        if address.is_empty() || known.is_none_or(|known| known.address == address) {
            // The change may yet be lost with its leader.
            match metrics.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        let mut outcome = membership::change(core, change.clone(), Instant::now() + ANNOUNCE_TIMEOUT).await;
        for (_, peer) in core.config.peers() {
            if outcome.is_err() {
                outcome = core.network.ask::<Join>(Target::at(peer), change.clone(), ANNOUNCE_TIMEOUT).await;
            }
        }
        if let Err(failure) = outcome {
            let line = format!("The cluster does not know this node's new address {address} yet: {failure}");
            if let Some(line) = core.problems.said.line("address", line) {
                tracing::warn!("{line}");
            }
        }
        sleep(Duration::from_millis(core.config.retry_ms)).await;
    }
}
