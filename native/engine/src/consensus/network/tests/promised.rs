//! A restarted node honours the lease of its last leader.

use openraft::raft::{VoteRequest, VoteResponse};

use super::node::Node;
use super::{SOON, identity};
use crate::consensus::network::codec::{decode, encode};
use crate::consensus::network::{PRE_VOTE, VOTE};
use crate::raft_types::{Candidate, TypeConfig, Vote};
use crate::transport::Peers;

fn vote(term: u64, node_id: u64, committed: bool) -> Vote {
    Vote { leader_id: Candidate { term, node_id }, committed }
}

/// What `node` answers when `request` is made by a call of `kind`.
async fn ask(node: &Node, kind: u8, request: VoteRequest<TypeConfig>) -> VoteResponse<TypeConfig> {
    let peers = Peers::new(|| identity(7));
    let answer = peers.call(node.transport.address(), Some(node.id), kind, encode(&request).unwrap(), SOON);
    decode(&answer.await.unwrap()).unwrap()
}

#[tokio::test]
async fn who_was_started_again_votes_for_nobody_but_its_former_leader_and_the_heir_that_this_one_named() {
    let led = vote(3, 9, true);
    let node = Node::start_with(1, Some(led)).await;
    for kind in [PRE_VOTE, VOTE] {
        let refused = ask(&node, kind, VoteRequest::new(vote(4, 7, false), None)).await;
        assert_eq!((refused.vote_granted, refused.vote), (false, led), "call {kind}");
    }
    assert!(ask(&node, PRE_VOTE, VoteRequest::new(vote(4, 9, false), None)).await.vote_granted);
    let heir = VoteRequest { leadership_transfer: true, ..VoteRequest::new(vote(4, 7, false), None) };
    assert!(ask(&node, VOTE, heir).await.vote_granted);
    node.kill().await;
}

#[tokio::test]
async fn who_had_voted_for_somebody_that_was_not_elected_owes_nothing() {
    let node = Node::start_with(1, Some(vote(3, 9, false))).await;
    assert!(ask(&node, VOTE, VoteRequest::new(vote(4, 7, false), None)).await.vote_granted);
    node.kill().await;
}
