//! How a leader confirms that it is still the leader: it asks the voters, and each answers for itself.
//!
//! openraft's own confirmation is a round of heartbeats. That would ask every member, not only a majority, and would
//! give each only half an election timeout to answer.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::errors::{ForwardReason, LinearizableReadError, RaftError};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, ReadPolicy};
use quorate_base::error::{Code, Failure};
use tokio::time::Duration;

use super::APPEND;
use super::codec::{Request, decode, encode_request};
use super::messages::AppendResponse;
use crate::raft_types::{LogId, TypeConfig, Vote};
use crate::transport::Peers;

/// How long the voters that answered first in the last round have, before the others are asked too.
pub const HEAD_START: Duration = Duration::from_millis(2);

/// The vote and the quorums that a leadership check needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderState {
    /// The vote that it won.
    pub vote: Vote,
    /// The newest committed entry.
    pub committed: Option<LogId>,
    /// A majority of each of these sets is needed; there are two while the voters change.
    pub quorums: Vec<BTreeSet<u64>>,
    /// Where to reach the voters.
    pub addresses: BTreeMap<u64, String>,
}

impl LeaderState {
    fn is_confirmed_by(&self, agreed: &BTreeSet<u64>) -> bool {
        self.quorums.iter().all(|voters| voters.intersection(agreed).count() * 2 > voters.len())
    }

    /// A request without entries and without a previous entry that must match: only a later vote refuses it.
    fn request(&self) -> Result<Bytes, Failure> {
        let LeaderState { vote, committed, .. } = *self;
        let request = Request { vote, prev_log_id: None, entries: Vec::new(), leader_commit: committed };
        Ok(encode_request(&request, &mut BytesMut::new())?.concat().into())
    }
}

/// Asks the other voters whether this node is still their leader, and returns the first majority that agrees: then
/// nobody else was elected before this call. A voter that agrees votes for nobody else for one election timeout. Those
/// that are `preferred`, if any, get a [`HEAD_START`]. Fails with `Unavailable`.
pub async fn confirm(
    peers: &Peers,
    leader_state: &LeaderState,
    preferred: &BTreeSet<u64>,
    within: Duration,
) -> Result<BTreeSet<u64>, Failure> {
    let me = leader_state.vote.leader_id.node_id;
    let body = leader_state.request()?;
    let others = leader_state.addresses.iter().filter(|(id, _)| **id != me);
    let mut asked: FuturesUnordered<_> = others
        .map(|(id, address)| {
            let body = body.clone();
            async move {
                if !preferred.is_empty() && !preferred.contains(id) {
                    tokio::time::sleep(HEAD_START).await;
                }
                (*id, agrees(peers, *id, address, body, within).await)
            }
        })
        .collect();
    let mut agreed = BTreeSet::from([me]);
    let mut refusal = None;
    while !leader_state.is_confirmed_by(&agreed) {
        match asked.next().await {
            Some((id, Ok(()))) => drop(agreed.insert(id)),
            Some((_, Err(failure))) => refusal = Some(failure),
            None => return Err(unconfirmed(refusal)),
        }
    }
    Ok(agreed)
}

/// Whether this leader is handing over its leadership. It then accepts no writes and sends no heartbeats, so that
/// another node is elected if the transfer fails (openraft's `send_heartbeat`). If it kept asking the voters for
/// confirmation, they would never elect anybody else.
pub async fn hands_over<M>(raft: &Raft<TypeConfig, M>) -> bool
where
    M: RaftStateMachine<TypeConfig>,
{
    match raft.get_read_linearizer(ReadPolicy::LeaseRead).await {
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            forward.reason == ForwardReason::LeadershipTransfer
        }
        _ => false,
    }
}

async fn agrees(peers: &Peers, id: u64, address: &str, body: Bytes, within: Duration) -> Result<(), Failure> {
    let answer = peers.call(address, Some(id), APPEND, body, within).await?;
    match decode::<AppendResponse>(&answer)? {
        AppendResponse::Success => Ok(()),
        other => Err(Failure::new(Code::Unavailable, format!("{address} answered: {other:?}."))),
    }
}

fn unconfirmed(refusal: Option<Failure>) -> Failure {
    let reason = refusal.map_or_else(String::new, |refusal| format!(" {refusal}"));
    Failure::new(Code::Unavailable, format!("No majority confirmed that this node is still the leader.{reason}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::raft_types::Candidate;

    #[test]
    fn while_the_voters_change_a_majority_of_both_sets_is_needed() {
        let leader_state = LeaderState {
            vote: Vote { leader_id: Candidate { term: 1, node_id: 1 }, committed: true },
            committed: None,
            quorums: vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5, 6])],
            addresses: BTreeMap::new(),
        };
        let confirmed = |agreed: &[u64]| leader_state.is_confirmed_by(&agreed.iter().copied().collect());
        assert!(confirmed(&[1, 3, 4, 5]));
        assert!(!confirmed(&[1, 2, 3, 4]), "half of the second set");
        assert!(!confirmed(&[1, 4, 5, 6]), "one of the first");
        assert!(!confirmed(&[1]));
    }
}
