//! The first leader of a cluster replaces the membership entry that each founder wrote for itself.

use std::collections::BTreeMap;

use bytes::BytesMut;
use openraft::raft::AppendError;
use tokio::time::timeout;

use super::node::Node;
use super::{SOON, identity};
use crate::consensus::network::codec::{Answer, Request, decode_answer, encode_request};
use crate::raft_types::{Candidate, Entry, LeaderId, LogId, Member, Membership, Payload, Vote};
use crate::transport::Peers;

const LEADER: u64 = 2;
const LEADERS_FIRST: LogId = LogId { leader_id: LeaderId { term: 0, node_id: LEADER }, index: 0 };

/// Sends one request of the leader on a new stream.
async fn append(node: &Node, prev_log_id: Option<LogId>, entries: Vec<Entry>) -> Answer {
    let vote = Vote { leader_id: Candidate { term: 1, node_id: LEADER }, committed: true };
    let request = Request { vote, prev_log_id, entries, leader_commit: None };
    let peers = Peers::new(|| identity(LEADER));
    let (mut sender, mut receiver) = peers.open_append(node.transport.address(), node.id, SOON).await.unwrap();
    sender.push(&encode_request(&request, &mut BytesMut::new()).unwrap()).unwrap();
    sender.flush().await.unwrap();
    decode_answer(timeout(SOON, receiver.next()).await.unwrap().unwrap().unwrap()).unwrap()
}

async fn membership_entry(node: &Node) -> Option<LogId> {
    node.raft.with_raft_state(|state| *state.membership_state.effective().log_id()).await.unwrap()
}

#[tokio::test]
async fn a_founder_keeps_its_membership_until_it_has_the_leaders() {
    let node = Node::start(1).await;
    let absent = Member::new("server2".into(), String::new());
    let members = BTreeMap::from([(1, node.member()), (LEADER, absent)]);
    node.raft.initialize(members.clone()).await.unwrap();
    let own = membership_entry(&node).await;
    assert!(own.is_some_and(|own| own != LEADERS_FIRST));

    let probed = append(&node, Some(LEADERS_FIRST), Vec::new()).await;
    assert!(matches!(probed, Err(AppendError::Conflict { log_id: LEADERS_FIRST, .. })), "{probed:?}");
    assert_eq!(membership_entry(&node).await, own, "without it, this node could not succeed the leader");

    let membership = Membership::new(vec![members.keys().copied().collect()], members).unwrap();
    let entry = Entry { log_id: LEADERS_FIRST, payload: Payload::Membership(membership) };
    assert_eq!(append(&node, None, vec![entry]).await.unwrap(), Some(LEADERS_FIRST));
    assert_eq!(membership_entry(&node).await, Some(LEADERS_FIRST));
    assert_eq!(append(&node, Some(LEADERS_FIRST), Vec::new()).await.unwrap(), Some(LEADERS_FIRST));
    node.kill().await;
}
