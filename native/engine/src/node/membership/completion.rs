//! Completes the membership changes that a former leader or an earlier release left unfinished.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use quorate_base::runtime::aligned;
use quorate_raft::raft_types::{Member, MemberKind, Membership};

use super::changes::{about, as_learner, continue_change, is_half_way, join, membership, set_kind};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::state::view::Leader;

/// How often a leader looks for a change that was left half-way.
const HALF_WAY_LOOK: Duration = Duration::from_secs(1);

/// Completes changes that a former leader left half-way, whenever this node leads. Runs until dropped.
pub async fn finish_changes(core: Arc<Core>, raft: RaftNode) {
    let mut told = false;
    loop {
        aligned::tick(HALF_WAY_LOOK).await;
        if core.leadership.borrow().leader != Some(Leader::Me) {
            told = false;
            continue;
        }
        if !is_half_way(&raft) {
            told = false;
            finish_replacement(&core, &raft).await;
            record_learners(&core, &raft).await;
            continue;
        }
        // It waits for its turn, since a newcomer that keeps asking for its vote holds the lock most of the time.
        let _one_at_a_time = core.changing.lock().await;
        if !core.leads() || !is_half_way(&raft) {
            continue;
        }
        if !told {
            tracing::warn!("A membership change was left unfinished; completing it.");
        }
        let nothing_new = ChangeMembers::AddVoterIds(BTreeSet::new());
        if let Err(failure) = continue_change(&raft, nothing_new, is_demotion(&membership(&raft))).await
            && !told
        {
            tracing::warn!("Cannot complete the membership change yet: {failure}");
        }
        told = true;
    }
}

/// Finishes the replacement of a server by one of the same name, which a former leader began: the one that does not run
/// leaves, the other gets its vote. Until then both are members. openraft also keeps a former voter when a change is
/// finished by the addition of a learner.
async fn finish_replacement(core: &Arc<Core>, raft: &RaftNode) {
    let Some((voter, learner, member)) = namesakes(&membership(raft)) else { return };
    let runs = if voter == *raft.node_id() {
        Ok(voter)
    } else {
        about(core, core.config.reach(&member.name, &member.address)).await.map(|about| about.node)
    };
    let Ok(_one_at_a_time) = core.changing.clone().try_lock_owned() else { return };
    let finished = match runs {
        Ok(id) if id == voter => {
            let leaves = ChangeMembers::RemoveNodes([learner].into());
            continue_change(raft, leaves, false).await
        }
        Ok(id) if id == learner => match as_learner(core, &member, false).await {
            Ok(stays) => join(core, raft, learner, member.clone(), !stays && member.kind == MemberKind::Regular).await,
            Err(failure) => Err(failure),
        },
        // Neither answers. The next look may know more.
        _ => return,
    };
    match finished {
        Ok(()) => tracing::info!("Finished the replacement of {}, which a former leader had begun.", member.name),
        Err(failure) => tracing::debug!("The replacement of {} is not finished yet: {failure}", member.name),
    }
}

/// A voter and a learner of the same name, and the learner.
fn namesakes(present: &Membership) -> Option<(u64, u64, Member)> {
    let votes = |id: &u64| present.voter_ids().any(|voter| voter == *id);
    present.nodes().filter(|(id, _)| !votes(id)).find_map(|(learner, member)| {
        let (voter, _) = present.nodes().find(|(other, known)| known.name == member.name && votes(other))?;
        Some((*voter, *learner, member.clone()))
    })
}

/// Records the kind of learners that a membership from before 0.4.0 does not mark as such.
async fn record_learners(core: &Core, raft: &RaftNode) {
    let present = membership(raft);
    for id in present.non_write_voter_ids() {
        let Some(member) = present.get_node(&id).filter(|member| member.kind == MemberKind::Regular) else { continue };
        if as_learner(core, member, false).await == Ok(true)
            && let Ok(_one_at_a_time) = core.changing.try_lock()
            && membership(raft) == present
            && let Err(failure) = continue_change(raft, set_kind(id, member, MemberKind::Learner), false).await
        {
            tracing::debug!("Cannot record {} as a learner yet: {failure}", member.name);
        }
    }
}

/// Whether the voter that `joint` takes out is to stay as a learner.
fn is_demotion(joint: &Membership) -> bool {
    let [old, new] = joint.get_joint_config().as_slice() else { return false };
    old.difference(new).any(|id| joint.get_node(id).is_some_and(|member| member.kind == MemberKind::Learner))
}
