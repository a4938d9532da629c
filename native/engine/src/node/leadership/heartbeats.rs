//! Sends the leader's heartbeats.
//!
//! openraft uses one setting for both their interval and their timeout, and refuses writes once no quorum has answered
//! in time. An idle leader would therefore never commit again if round trips took longer than the interval. So openraft
//! is given the timeout, and the interval is kept here.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_base::runtime::aligned;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;

/// Runs until dropped. A consensus core that stops is reported elsewhere.
pub async fn run(core: &Core, raft: &RaftNode) {
    let mut metrics = raft.server_metrics();
    loop {
        let leads = metrics.borrow_watched().state == ServerState::Leader;
        if leads && raft.trigger().heartbeat().await.is_ok() {
            aligned::tick(Duration::from_millis(core.config.heartbeat_ms)).await;
        } else if metrics.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
