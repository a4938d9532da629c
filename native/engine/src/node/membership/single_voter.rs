//! Reports a cluster of several servers in which only one votes. Release 0.3.0 could leave one behind when all servers
//! were started on copies. It is not repaired automatically, since the others may hold writes that the voter lacks.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogReader;
use quorate_base::error::{Code, Failure};
use quorate_raft::raft_types::{MemberKind, StoredMembership};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;

const INTERVAL: Duration = Duration::from_secs(1);
/// A joining server has no vote for a while either, so this many checks in a row must agree.
const CHECKS: u32 = 3;

/// Runs until dropped.
pub async fn watch(core: &Core, raft: &RaftNode) {
    // The leader of a partition gives the votes that its map calls for.
    if core.config.is_partition() {
        return std::future::pending().await;
    }
    let mut found = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(failure) = check(core, raft).await else {
            found = 0;
            core.problems.clear(Problem::SingleVoter);
            continue;
        };
        found = CHECKS.min(found + 1);
        if found == CHECKS {
            if !core.problems.has(Problem::SingleVoter) {
                tracing::warn!("{}{failure}", core.config.of_group());
            }
            core.problems.set(Problem::SingleVoter, failure);
        }
    }
}

async fn check(core: &Core, raft: &RaftNode) -> Option<Failure> {
    let membership = raft.server_metrics().borrow_watched().membership_config.clone();
    let [voter] = membership.voter_ids().collect::<Vec<_>>()[..] else { return None };
    let others = membership.nodes().filter(|(id, member)| **id != voter && !member.is_read_replica());
    let mut learners: Vec<&str> = others.map(|(_, member)| member.name.as_str()).collect();
    if learners.is_empty() || core.changing.try_lock().is_err() {
        return None;
    }
    let listed = voter == *raft.node_id() && learners.iter().any(|name| core.config.servers.contains_key(*name));
    if !listed && was_forced(core, &membership).await != Some(true) {
        return None;
    }
    learners.sort_unstable();
    let voter = &membership.get_node(&voter)?.name;
    let learners = learners.join(", ");
    let way_out = if membership.nodes().any(|(_, member)| member.kind == MemberKind::Learner) {
        // These stay learners even with an empty directory.
        "call raft/add-server! for each of them"
    } else if core.links().is_some() || !core.groups.all().is_empty() {
        // Their directories may hold the only replicas of other groups.
        "call raft/add-server! for each of them, or create a new cluster with `quorate backup` and `quorate restore`"
    } else {
        "take each of them in turn: stop it, move its data directory aside, and start it with JOIN=true (:join? true)"
    };
    let message = format!(
        "{voter} is the only voter, so writes depend on one disk and the cluster stops with that server. Members \
         without a vote: {learners}. Release 0.3.0 could cause this when all servers started on copied directories. \
         To restore the votes, {way_out}. If they are meant to be learners, leave them out of CLUSTER (:servers) on \
         {voter}."
    );
    Some(Failure::new(Code::Unavailable, message))
}

/// Whether the membership was written without an election: a leader starts its term with a blank entry instead. `None`
/// if the log does not tell.
async fn was_forced(core: &Core, membership: &StoredMembership) -> Option<bool> {
    let log_id = (*membership.log_id())?;
    let mut log = core.applier.log.lock().clone()?;
    let before = log_id.index.checked_sub(1)?;
    let previous = match log.extent().purged {
        Some(purged) if purged.index > before => return None,
        Some(purged) if purged.index == before => purged,
        _ => log.try_get_log_entries(before..=before).await.ok()?.first()?.log_id,
    };
    Some(previous.leader_id != log_id.leader_id)
}
