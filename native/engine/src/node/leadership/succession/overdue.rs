//! Ends a transfer that its successor does not complete.
//!
//! openraft never cancels one: the leader refuses every request until an election ends its term. So the leader first
//! falls silent, which frees the others to elect one of them. If they do not, it stands itself.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use tokio::time::sleep;

use super::{fall_silent, name_of};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::check_quorum::{leads_others, led_term, until};
use crate::node::leadership::state::health::Transfer;
use crate::node::monitoring::state::event_log::Kind;
use crate::node::monitoring::state::problems::Problem;

/// Follows each transfer until its term ends, also if its caller has stopped waiting. Runs until dropped.
pub async fn run(core: &Core, raft: &RaftNode) {
    loop {
        let transfer = core.health.next_transfer().await;
        let _undo = Undo(core, raft);
        tokio::select! {
            biased;
            () = until(raft, || led_term(raft) != Some(transfer.term)) => {}
            () = end(core, raft, transfer) => {}
        }
    }
}

/// Withdraws what [`end`] has set.
struct Undo<'a>(&'a Core, &'a RaftNode);

impl Drop for Undo<'_> {
    fn drop(&mut self) {
        self.0.problems.clear(Problem::Transfer);
        self.1.runtime_config().elect(false);
    }
}

/// Never returns.
async fn end(core: &Core, raft: &RaftNode, transfer: Transfer) {
    let Transfer { term, successor } = transfer;
    let name = name_of(raft, successor);
    // The successor has this long to catch up.
    sleep(Duration::from_millis(core.config.election_timeout_ms)).await;
    let message = format!(
        "This server has handed its leadership to {name}, which has not taken over. It refuses requests until the \
         next election, which needs a majority of the voters."
    );
    core.problems.set(Problem::Transfer, Failure::new(Code::Unavailable, message));
    // The reason for the transfer may still hold, so the other voters get their chance first, if there are any.
    fall_silent(core, raft, term, until(raft, || !leads_others(raft))).await;
    if !is_voter(raft) || planted::is(Defect::FailedTransferPersists) {
        return std::future::pending().await;
    }
    let line = format!("{} stands for election, because {name} has not taken over its leadership.", core.config.name);
    tracing::warn!("{}{line}", core.config.of_group());
    core.diagnostics.events.note(Kind::Election, term, line);
    // Followers grant no vote while appends renew their promises.
    let _silent = core.silence.begin();
    // A blocked core may have missed the first request, and would then lead on in silence. One that has stopped is
    // reported by its own watch.
    drop(raft.trigger().transfer_leader(successor).await);
    // openraft ignores `Trigger::elect` on a leader. Only its own timer makes one stand, and repeats the attempt.
    raft.runtime_config().elect(true);
    std::future::pending().await
}

fn is_voter(raft: &RaftNode) -> bool {
    raft.server_metrics().borrow_watched().membership_config.voter_ids().any(|id| id == *raft.node_id())
}
