//! The leader's side of read replicas: admits them, and removes those that close or fall silent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ChangeMembers;
use openraft::storage::RaftLogReader;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::MEMBERS_MAX;
use quorate_raft::raft_types::{LogId, Member, MemberKind};
use tokio::time::{Instant, sleep};

use super::changes::{
    answers_as, change_here, check_settled, continue_change, membership, no_such_member, probe_timeout, set_kind,
};
use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::machine::newcomers;
use crate::node::membership::calls::ProbeReadReplica;
use crate::node::partition_service;
use crate::node::peers::Target;
use crate::node::peers::messages::Change;

/// Read replicas are refused from this many members on, so that voters can still be added and replaced.
const ADMISSION_LIMIT: usize = MEMBERS_MAX - 4;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The Raft id of the server at the address of `member`, if it runs as a read replica. Fails with `Unavailable`.
pub async fn probe(core: &Core, member: &Member) -> Result<Option<u64>, Failure> {
    let address = core.config.reach(&member.name, &member.address);
    match core.network.ask::<ProbeReadReplica>(Target::at(address), (), probe_timeout(core)).await {
        Ok(id) => Ok(id),
        Err(failure) => {
            let message = format!("{} cannot reach {:?} at {address}: {failure}", core.config.name, member.name);
            Err(Failure::new(Code::Unavailable, message))
        }
    }
}

async fn is_running(core: &Core, id: u64, member: &Member) -> bool {
    probe(core, member).await == Ok(Some(id))
}

/// Checks a read replica's request against its current state, because a forwarded request can outlive its sender.
pub(super) async fn check(core: &Core, change: &Change) -> Result<(), Failure> {
    // Unlike `Unavailable`, this reaches the replica promptly, which then reports the reason and retries.
    let not_yet = |failure: Failure| Failure::new(Code::Refused, failure.message);
    match change {
        Change::JoinReplica { id, member, applied, .. } => {
            if probe(core, member).await.map_err(not_yet)? != Some(*id) || !member.is_read_replica() {
                return Err(refusal(format!("Another server answers at {}; use a unique address.", member.address)));
            }
            if membership(&core.raft()?).get_node(id).is_none() && is_in_log(core, *applied).await == Some(false) {
                let message = "This read replica has applied entries that the leader lacks. If the voters were rolled \
                               back, restart the replica with an empty data directory.";
                return Err(refusal(message.into()));
            }
            let address = core.config.reach(&member.name, &member.address);
            partition_service::check_newcomer(core, &member.name, address).await
        }
        Change::EvictReplica { id } => match membership(&core.raft()?).get_node(id) {
            Some(member) if is_running(core, *id, member).await => Err(refusal("The replica is running.".into())),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// `None` if the log does not tell.
async fn is_in_log(core: &Core, log_id: Option<LogId>) -> Option<bool> {
    let log_id = log_id?;
    let mut log = core.applier.log.lock().clone()?;
    let extent = log.extent();
    if extent.purged.is_some_and(|purged| purged.index >= log_id.index) {
        return None;
    }
    if extent.last?.index < log_id.index {
        return Some(false);
    }
    Some(log.try_get_log_entries(log_id.index..=log_id.index).await.ok()?.first()?.log_id == log_id)
}

/// Adds or updates a read replica without waiting for it to catch up. Never changes the voters.
pub(super) async fn admit(
    core: &Arc<Core>,
    raft: &RaftNode,
    id: u64,
    member: Member,
    if_member: bool,
) -> Result<(), Failure> {
    check_settled(raft)?;
    let present = membership(raft);
    let name = &member.name;
    match present.get_node(&id) {
        Some(known) if *known == member => return Ok(()),
        None if if_member => return Err(no_such_member(name)),
        _ => {}
    }
    if present.voter_ids().filter_map(|voter| present.get_node(&voter)).any(|voter| voter.name == *name) {
        return Err(refusal(format!(
            "{name:?} is a voter, so it cannot be a read replica. Choose another name, or remove the voter with \
             `quorate remove` (raft/remove-server!)."
        )));
    }
    if core.applier.placed.borrow().map.as_ref().is_some_and(|map| map.held_by(name) > 0) {
        return Err(refusal(format!(
            "{name:?} holds partitions, so it cannot be a read replica yet. Make it a voter again, then drain it \
             with `quorate remove` (raft/remove-server!)."
        )));
    }
    let mut replaced = Vec::new();
    for (other, known) in present.nodes().filter(|(_, known)| known.name == *name || known.address == member.address) {
        let replaceable = known.is_read_replica() || known.name == *name;
        if *other != id && (!replaceable || answers_as(core, known).await == Some(*other)) {
            let name = &known.name;
            let address = &known.address;
            return Err(refusal(format!("{name:?} at {address} is already a member; use a unique name and address.")));
        }
        replaced.push(*other);
    }
    if replaced.is_empty() && present.nodes().count() >= ADMISSION_LIMIT {
        return Err(refusal(format!(
            "A cluster with {ADMISSION_LIMIT} members accepts no more read replicas. Connect as a client instead."
        )));
    }
    if present.get_node(&id).is_none() {
        // The replica reports only this kind of refusal as its problem.
        let reported =
            |failure: Failure| if failure.code == Code::Refused { refusal(failure.message) } else { failure };
        newcomers::admit(core, raft, id, &member).await.map_err(reported)?;
    }
    let changes = vec![
        ChangeMembers::RemoveNodes(replaced.into_iter().collect()),
        ChangeMembers::SetNodes([(id, member.clone())].into()),
    ];
    continue_change(raft, ChangeMembers::Batch(changes), false).await?;
    tracing::info!("{}Added the read replica {name} ({id:x}) at {}.", core.config.of_group(), member.address);
    Ok(())
}

/// Removes `id` if it is a read replica. Its session is left to expire: it may be alive and still rely on its locks.
pub(super) async fn evict(core: &Core, raft: &RaftNode, id: u64) -> Result<(), Failure> {
    check_settled(raft)?;
    if let Some(member) = membership(raft).get_node(&id).filter(|member| member.is_read_replica()) {
        // It may have come back while this change waited for its turn.
        if answers_as(core, member).await == Some(id) {
            match probe(core, member).await {
                Ok(Some(_)) => return Err(refusal("The replica is running.".into())),
                // It was restarted as an ordinary server, which would not rejoin.
                Ok(None) => return continue_change(raft, set_kind(id, member, MemberKind::Learner), false).await,
                // It is closing.
                Err(_) => {}
            }
        }
        continue_change(raft, ChangeMembers::RemoveNodes([id].into()), false).await?;
        tracing::info!("{}Removed the read replica {} ({id:x}).", core.config.of_group(), member.name);
    }
    Ok(())
}

/// Removes a dead read replica whose address `successor` has taken over.
pub(super) async fn free_address(core: &Core, raft: &RaftNode, successor: &Member) -> Result<(), Failure> {
    for (id, member, _) in replicas(raft) {
        if member.address == successor.address && member.name != successor.name && !is_running(core, id, &member).await
        {
            evict(core, raft, id).await?;
        }
    }
    Ok(())
}

/// Removes silent read replicas whenever this node leads. Runs until dropped.
pub async fn expire(core: &Arc<Core>, raft: &RaftNode) {
    let mut leadership = core.leadership.subscribe();
    loop {
        // Any election or loss of quorum restarts the count, because the silence may have been the leader's fault.
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = count_silence(core, raft), if core.leads() && !core.config.is_partition() => {}
        }
    }
}

async fn count_silence(core: &Arc<Core>, raft: &RaftNode) {
    let mut silence: BTreeMap<u64, Duration> = BTreeMap::new();
    loop {
        let started = Instant::now();
        sleep(PROBE_INTERVAL).await;
        let replicas = replicas(raft);
        let running = join_all(replicas.iter().map(|(id, member, _)| is_running(core, *id, member))).await;
        // Capped, so that a pause of this process does not count.
        let round = started.elapsed().min(PROBE_INTERVAL + probe_timeout(core));
        let before = std::mem::take(&mut silence);
        let mut evictions = Vec::new();
        for ((id, _, ttl), _) in replicas.into_iter().zip(running).filter(|(_, running)| !running) {
            let silent = before.get(&id).map_or(Duration::ZERO, |silent| *silent + round);
            silence.insert(id, silent);
            if silent >= ttl {
                evictions.push(change_here(
                    core,
                    Change::EvictReplica { id },
                    Instant::now() + probe_timeout(core) * 2,
                ));
            }
        }
        for failure in join_all(evictions).await.into_iter().filter_map(Result::err) {
            tracing::debug!("Cannot remove a silent read replica yet: {failure}");
        }
    }
}

/// Each read replica with its id and TTL.
fn replicas(raft: &RaftNode) -> Vec<(u64, Member, Duration)> {
    let with_ttl = |(id, member): (&u64, &Member)| match member.kind {
        MemberKind::ReadReplica { ttl_ms } => Some((*id, member.clone(), Duration::from_millis(ttl_ms))),
        MemberKind::Regular | MemberKind::Learner => None,
    };
    membership(raft).nodes().filter_map(with_ttl).collect()
}

fn refusal(message: String) -> Failure {
    Failure::new(Code::Membership, message)
}
