//! Preserves the leader's lease across a follower's restart.
//!
//! A node that accepts an append request votes for nobody but that leader for one election timeout, and the leader
//! answers reads based on that. openraft keeps the promise only in memory (`utime::Leased`, which begins without a
//! lease, `storage/helper.rs`). So for one election timeout after its start, a node assumes that it still owes its
//! vote to the leader for which it voted last.

use std::sync::atomic::{AtomicBool, Ordering};

use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::{Duration, Instant};

use crate::base::error::Failure;
use crate::base::planted::{self, Defect};
use crate::raft_types::{Candidate, TypeConfig, Vote};
use crate::transport::Peers;

use super::PRE_VOTE;
use super::codec::{decode, encode};

/// The period after startup in which a node votes only for its last leader.
pub(super) struct Promise {
    until: Instant,
    released: AtomicBool,
}

impl Promise {
    /// The promise of a starting node; `lease` is how long followers reject other candidates.
    pub(super) fn new(lease: Duration) -> Promise {
        Promise { until: Instant::now() + lease, released: AtomicBool::new(false) }
    }

    /// Whether the promise still holds.
    pub(super) fn binds(&self) -> bool {
        let over = self.released.load(Ordering::Relaxed) || Instant::now() >= self.until;
        !over && !planted::is(Defect::PromiseForgotten)
    }

    /// The leader in question is no longer the leader.
    pub(super) fn release(&self) {
        self.released.store(true, Ordering::Relaxed);
    }
}

/// Whether a node that owes its vote to the leader `owed` may still vote for the sender of `request`. It may if the
/// sender is that leader, which no longer leads when it stands for election, or the successor that the leader named.
pub(super) fn allows(owed: &Vote, request: &VoteRequest<TypeConfig>) -> bool {
    request.leadership_transfer || request.vote.leader_id.node_id == owed.leader_id.node_id
}

/// Asks the node at `address`, on behalf of node `me`, whether it still leads with `vote`. Changes nothing there.
/// Fails as [`Peers::call`] does.
pub async fn still_leads(peers: &Peers, me: u64, vote: Vote, address: &str, within: Duration) -> Result<bool, Failure> {
    let own = Vote { leader_id: Candidate { term: vote.leader_id.term, node_id: me }, committed: false };
    let question = encode(&VoteRequest::<TypeConfig>::new(own, None))?;
    let answer = peers.call(address, Some(vote.leader_id.node_id), PRE_VOTE, question, within).await?;
    // After a restart, a leader treats its vote as not elected (`enable_leader_restore` is off).
    Ok(decode::<VoteResponse<TypeConfig>>(&answer)?.vote == vote)
}
