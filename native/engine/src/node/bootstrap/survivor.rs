//! Makes this node the only voter in its log, for a restore or a recovery ([`crate::node::bootstrap::recovery`]).
//!
//! This bypasses consensus. It is safe only because the new cluster has a new id, so no former member can take part.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use quorate_base::error::{Code, Failure};
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::{Candidate, Entry, LeaderId, LogId, Member, Membership, Payload, TypeConfig, Vote};

use crate::node::apply::conflict;
use crate::node::core::Core;

/// Makes `me` the only voter; `others`, by their former ids, stay members until they join again. Returns the last entry
/// that the log had. Fails with `Corrupt`, `Io`.
pub async fn force_single_voter(core: &Arc<Core>, me: u64, others: BTreeMap<u64, Member>) -> Result<LogId, Failure> {
    let mut log = core.open_log().await?;
    let written = write(core, &mut log, me, others).await;
    log.closed().await;
    written
}

async fn write(core: &Arc<Core>, log: &mut LogStore, me: u64, others: BTreeMap<u64, Member>) -> Result<LogId, Failure> {
    let writing = |error| Failure::io("Writing the log", &error);
    let applied = core.applier.last_queued();
    if let Some(applied) = conflict::beyond(log, applied).await? {
        core.snapshots.cover(Some(applied)).await?;
        conflict::drop_entries(log, applied).await?;
    }
    let extent = log.extent();
    let nothing = || {
        let message = "There are no log entries and no snapshot to recover from: restore a backup into a new \
         directory.";
        Failure::new(Code::Corrupt, message)
    };
    let last = extent.last.max(extent.purged).ok_or_else(nothing)?;
    let vote = log.read_vote().await.map_err(writing)?;
    let term = vote.map_or(0, |vote| vote.leader_id.term).max(last.leader_id.term) + 1;
    let mine = Member::new(core.config.name.clone(), core.config.address().to_owned());
    let members: BTreeMap<u64, Member> = others.into_iter().chain([(me, mine)]).collect();
    let membership = Membership::new(vec![BTreeSet::from([me])], members);
    let membership = membership.map_err(|error| Failure::internal(format!("The membership is invalid: {error}.")))?;
    log.save_vote(&Vote { leader_id: Candidate { term, node_id: me }, committed: true }).await.map_err(writing)?;
    let log_id = LogId { leader_id: LeaderId { term, node_id: me }, index: last.index + 1 };
    let (done, durable) = TypeConfig::oneshot();
    let entry = Entry { log_id, payload: Payload::Membership(membership) };
    log.append([entry], IOFlushed::signal(done)).await.map_err(writing)?;
    match durable.await {
        Ok(written) => written.map_err(writing)?,
        Err(_) => return Err(Failure::internal("The log did not report the result of a write.")),
    }
    Ok(last)
}
