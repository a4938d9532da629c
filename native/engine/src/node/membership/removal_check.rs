//! Detects that this node was removed from the cluster: the others do not notify a removed member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_session::partitions::GROUP_PREFIX;
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::tracker;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::Target;
use crate::node::peers::calls::Introduce;
use crate::node::peers::messages::{About, Stage};

/// How often to check.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long another server is given to say who the members are.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A report that a server appears twice ends when it is not repeated for this long.
const TWICE_LASTS: Duration = Duration::from_secs(15);

/// Reports when this node was removed, and when it is a member again, until dropped.
pub async fn watch(core: &Arc<Core>, raft: &RaftNode) {
    let mut last_append = core.diagnostics.arrivals.last();
    let mut led_at = Instant::now();
    loop {
        aligned::tick(POLL_INTERVAL).await;
        core.problems.settle(Problem::Twice, TWICE_LASTS);
        let Some(forgotten) = hears_nobody(core, raft, &mut led_at).await else { return std::future::pending().await };
        let before_asking = core.diagnostics.arrivals.last();
        let members = if forgotten { members_without(core, raft).await } else { None };
        match members {
            Some(members) => {
                let failure = removed_error(core, &members);
                match core.config.is_partition() {
                    _ if core.problems.has(Problem::TakenOut) => {}
                    true => tracing::info!("{failure}"),
                    false => tracing::warn!("{failure}"),
                }
                core.problems.set(Problem::TakenOut, failure);
                last_append = before_asking;
                tracker::refresh(core, raft);
            }
            // Without answers, nothing changes.
            None if forgotten => {}
            // A removed node also learns of new terms, from the replies to its pre-votes. Only members get appends.
            None if core.problems.has(Problem::TakenOut)
                && (core.diagnostics.arrivals.last() != last_append || leads_as_voter(raft)) =>
            {
                core.problems.clear(Problem::TakenOut);
                tracker::refresh(core, raft);
            }
            None => {}
        }
    }
}

/// Earlier releases also report a removal that is not committed. If that is undone, this server may be the next leader.
fn leads_as_voter(raft: &RaftNode) -> bool {
    raft.is_leader() && raft.voter_ids().any(|id| id == *raft.node_id())
}

/// The error for a removed server, with the remedy. `members` names the current members.
pub fn removed_error(core: &Core, members: &str) -> Failure {
    // Replicas move routinely. Only the root group can tell that the server itself was removed.
    if let Some(number) = core.config.group.as_ref().and_then(|group| group.strip_prefix(GROUP_PREFIX)) {
        let message = format!(
            "This replica no longer belongs to partition {number}, whose servers are {members}. It is dropped once \
             this server has the new placement; see the server's status if that takes long."
        );
        return Failure::new(Code::Unavailable, message);
    }
    let name = &core.config.name;
    let directory = core.config.data_dir.display();
    let replaced = members.split(", ").any(|member| member == name);
    let cause = match replaced {
        true => format!("This server was removed from the cluster when another data directory joined as {name:?}."),
        false => format!("This server was removed from the cluster, whose members are {members}."),
    };
    let message = match (core.links(), replaced) {
        (Some(_), true) => format!(
            "{cause} Stop this server and use the other directory, but keep {directory}: it may hold the only \
             up-to-date replica of a partition. If partitions have been unavailable ever since, stop both servers. \
             For every one of them, replace group-partition-N in the other directory with a copy of the one here. \
             Then run `quorate confirm-copy OTHER-DIRECTORY --force`, which confirms them all."
        ),
        (Some(_), false) => format!(
            "{cause} Stop it, or move its data directory {directory} aside and restart it to join again. Do not delete \
             the directory: it may hold the only up-to-date replica of a partition."
        ),
        (None, _) => {
            format!("{cause} Stop it, or move its data directory {directory} aside and restart it to join again.")
        }
    };
    Failure::new(Code::Unavailable, message)
}

/// True when a member should have heard of a leader by now; `None` when the core has stopped. `led_at` is when this
/// node last led, or started.
async fn hears_nobody(core: &Core, raft: &RaftNode, led_at: &mut Instant) -> Option<bool> {
    let state =
        raft.with_raft_state(|state| (state.server_state, state.membership_state.effective().log_id().is_some()));
    let (role, has_membership) = state.await.ok()?;
    if role == ServerState::Leader {
        *led_at = Instant::now();
    }
    // Not the age of the vote: openraft also renews that when the follower of a newer leader rejects a pre-vote.
    let heard_at = core.diagnostics.arrivals.last().map_or(*led_at, |last| last.max(*led_at));
    Some(has_membership && heard_at.elapsed() >= Duration::from_millis(core.config.election_timeout_ms) * 2)
}

/// The members, if a majority of them reports that this node is not one. Requiring a majority rules out stale
/// memberships from before it joined.
async fn members_without(core: &Arc<Core>, raft: &RaftNode) -> Option<String> {
    let me = *raft.node_id();
    let mut whom: BTreeSet<String> = core.config.peers().map(|(_, address)| address.clone()).collect();
    {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let others = metrics.membership_config.nodes().filter(|(id, _)| **id != me);
        whom.extend(others.map(|(_, member)| core.config.reach(&member.name, &member.address).to_owned()));
    }
    let cluster = core.identity.read().cluster;
    let targets = Vec::from_iter(whom.iter().map(|address| Target::at(address)));
    let answers = core.network.ask_all::<Introduce>(targets, &(), TIMEOUT).await;
    let is_member = |about: &About| about.stage == Stage::Member && about.cluster == cluster;
    let answers: Vec<About> = answers.into_iter().flatten().filter(is_member).collect();
    excluding(me, &answers)
}

fn excluding(me: u64, answers: &[About]) -> Option<String> {
    let lacks = |about: &&About| about.members.iter().all(|(id, _)| *id != me);
    let without: BTreeSet<u64> = answers.iter().filter(lacks).map(|about| about.node).collect();
    let agreed = answers.iter().filter(lacks).find(|about| {
        let lasting = about.members.iter().filter(|(_, member)| !member.is_read_replica());
        lasting.clone().filter(|(id, _)| without.contains(id)).count() * 2 > lasting.count()
    })?;
    Some(agreed.members.iter().map(|(_, member)| member.name.as_str()).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use quorate_raft::raft_types::Member;

    use super::*;

    fn said(node: u64, members: &[u64]) -> About {
        let member = |id: &u64| (*id, Member::new(format!("s{id}"), String::new()));
        let members = members.iter().map(member).collect();
        About { name: String::new(), node, cluster: None, stage: Stage::Member, servers: Vec::new(), members }
    }

    #[test]
    fn a_majority_of_the_members_decides_who_is_one() {
        assert_eq!(excluding(3, &[said(1, &[1, 2]), said(2, &[1, 2])]).as_deref(), Some("s1, s2"));
        assert_eq!(excluding(3, &[said(1, &[1, 2])]), None, "one of two");
        assert_eq!(excluding(3, &[said(1, &[1, 2]), said(2, &[1, 2, 3])]), None, "1 has not heard of it yet");
        assert_eq!(excluding(3, &[said(1, &[1])]).as_deref(), Some("s1"));
        assert_eq!(excluding(3, &[said(1, &[1, 2, 3]), said(2, &[1, 2, 3])]), None);
        assert_eq!(excluding(3, &[]), None);
    }
}
