//! A restarted node honours the lease of its last leader.

use super::node::Node;
use super::{SOON, identity};
use crate::consensus::network::codec::{decode, encode};
use crate::consensus::network::messages::{VoteRequest, VoteResponse};
use crate::consensus::network::{PRE_VOTE, VOTE};
use crate::raft_types::{Candidate, Vote};
use crate::transport::Peers;

fn vote(term: u64, node_id: u64, committed: bool) -> Vote {
    Vote { leader_id: Candidate { term, node_id }, committed }
}

fn request(term: u64, node_id: u64) -> VoteRequest {
    VoteRequest { vote: vote(term, node_id, false), last_log_id: None, transfer: false }
}

/// What `node` answers when `request` is made by a call of `kind`.
async fn ask(node: &Node, kind: u8, request: VoteRequest) -> VoteResponse {
    let peers = Peers::new(|| identity(7));
    let answer = peers.call(node.transport.address(), Some(node.id), kind, encode(&request).unwrap(), SOON);
    decode(&answer.await.unwrap()).unwrap()
}

#[tokio::test]
async fn who_was_started_again_votes_for_nobody_but_its_former_leader_and_the_heir_that_this_one_named() {
    let led = vote(3, 9, true);
    let node = Node::start_with(1, Some(led)).await;
    for kind in [PRE_VOTE, VOTE] {
        let refused = ask(&node, kind, request(4, 7)).await;
        assert_eq!((refused.granted, refused.vote), (false, led), "call {kind}");
    }
    assert!(ask(&node, PRE_VOTE, request(4, 9)).await.granted);
    assert!(!ask(&node, PRE_VOTE, request(3, 9)).await.granted, "a late request from before its election");
    let of_another_leader = VoteRequest { transfer: true, ..request(5, 7) };
    assert!(!ask(&node, VOTE, of_another_leader).await.granted);
    assert!(ask(&node, VOTE, VoteRequest { transfer: true, ..request(4, 7) }).await.granted);
    node.kill().await;
}

#[tokio::test]
async fn who_had_voted_for_somebody_that_was_not_elected_owes_nothing() {
    let node = Node::start_with(1, Some(vote(3, 9, false))).await;
    assert!(ask(&node, VOTE, request(4, 7)).await.granted);
    node.kill().await;
}
