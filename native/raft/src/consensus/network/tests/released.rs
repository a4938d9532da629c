//! Every consensus message and record has the bytes that 0.5.0 gave it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use openraft::raft::{self, AppendError, TransferLeaderError, TransferLeaderRequest};
use protobuf::Message;
use quorate_base::command::Batch;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::consensus::log::record;
use crate::consensus::network::codec::{
    Answer, Request, decode, decode_answer, decode_request, encode, encode_answer, encode_request,
};
use crate::consensus::network::messages::{
    AppendResponse, SnapshotHead, SnapshotResponse, TransferRequest, TransferResponse, VoteRequest, VoteResponse,
};
use crate::raft_types::encoding::Encoded;
use crate::raft_types::{
    Candidate, Entry, LeaderId, LogId, Member, MemberKind, Membership, Payload, SnapshotMeta, StoredMembership, Vote,
};

const FIXTURES: &str = include_str!("../../../../../../tests/released/6316fbe6/raft-messages.txt");

fn fixture(name: &str) -> Bytes {
    let (_, hex) = FIXTURES.lines().filter_map(|line| line.split_once(' ')).find(|(known, _)| *known == name).unwrap();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, value: T) {
    assert_eq!(encode(&value).unwrap(), fixture(name), "{name}");
    assert_eq!(decode::<T>(&fixture(name)).unwrap(), value, "{name}");
}

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId { term: 2, node_id: 300 }, index }
}

fn leader() -> Vote {
    Vote { leader_id: Candidate { term: 3, node_id: 300 }, committed: true }
}

fn candidate() -> Vote {
    Vote { leader_id: Candidate { term: 4, node_id: 300 }, committed: false }
}

fn membership() -> Membership {
    let kinds = [
        (1, MemberKind::Regular),
        (2, MemberKind::Regular),
        (3, MemberKind::Learner),
        (300, MemberKind::ReadReplica { ttl_ms: 5 }),
    ];
    let members = kinds.map(|(id, kind)| (id, Member { name: format!("s{id}"), address: format!("h:{id}"), kind }));
    Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], BTreeMap::from(members)).unwrap()
}

fn meta() -> SnapshotMeta {
    SnapshotMeta { last_log_id: Some(log_id(9)), last_membership: StoredMembership::new(Some(log_id(3)), membership()) }
}

fn entries() -> Vec<Entry> {
    let batch = Payload::Normal(Batch(Bytes::from_static(b"batch")));
    let payloads = [Payload::Blank, Payload::Membership(membership()), batch];
    payloads.into_iter().zip(7..).map(|(payload, index)| Entry { log_id: log_id(index), payload }).collect()
}

#[test]
fn stored_values_keep_their_encoding() {
    check("log-id", Encoded(log_id(9)));
    check("no-log-id", Encoded(None::<LogId>));
    check("vote", Encoded(leader()));
    check("membership", Encoded(membership()));
    check("stored-membership", Encoded(meta().last_membership));
    check("snapshot-meta", Encoded(meta()));
    check("empty-snapshot-meta", Encoded(SnapshotMeta::default()));
    for (name, entry) in ["record-blank", "record-membership", "record-batch"].into_iter().zip(entries()) {
        assert_eq!(record::encode(&entry).unwrap().write_to_bytes().unwrap(), fixture(name), "{name}");
        assert_eq!(record::decode(Message::parse_from_bytes(&fixture(name)).unwrap()).unwrap(), entry, "{name}");
    }
}

#[test]
fn calls_keep_their_encoding() {
    let request = raft::VoteRequest::new(candidate(), Some(log_id(9)));
    check("vote-request", VoteRequest::from(request.clone()));
    let of_successor = raft::VoteRequest { leadership_transfer_from: Some(leader()), ..request };
    check("vote-request-of-successor", VoteRequest::from(of_successor.clone()));
    assert_eq!(VoteRequest::from(of_successor.clone()).for_voter(leader()), of_successor);
    check("vote-response", VoteResponse::from(raft::VoteResponse::new(candidate(), Some(log_id(9)), true)));

    check("transfer-request", TransferRequest::from(TransferLeaderRequest::new(leader(), 2, Some(log_id(9)))));
    check("transfer-accepted", TransferResponse::from(Ok(())));
    let vote_changed = TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() };
    check("transfer-vote-changed", TransferResponse::from(Err(vote_changed)));
    let not_flushed = TransferLeaderError::LogNotFlushed { expected: Some(log_id(9)), actual: None };
    check("transfer-not-flushed", TransferResponse::from(Err(not_flushed)));

    check("snapshot-head", SnapshotHead { leader: leader(), meta: meta() });
    check("snapshot-response", SnapshotResponse { vote: leader() });
}

#[test]
fn appends_keep_their_encoding() {
    let request =
        Request { vote: leader(), prev_log_id: Some(log_id(6)), entries: entries(), leader_commit: Some(log_id(4)) };
    assert_eq!(encode_request(&request, &mut BytesMut::new()).unwrap().concat(), fixture("stream-request"));
    assert_eq!(decode_request(fixture("stream-request")).unwrap().entries, entries());
    let answers: [(&str, &str, Answer); 3] = [
        ("stream-matched", "append-success", Ok(Some(log_id(9)))),
        ("stream-conflict", "append-conflict", Err(AppendError::Conflict { log_id: log_id(6), hint: None })),
        ("stream-higher-vote", "append-higher-vote", Err(AppendError::HigherVote(candidate()))),
    ];
    for (on_stream, of_call, answer) in answers {
        assert_eq!(encode_answer(&answer), fixture(on_stream), "{on_stream}");
        assert_eq!(decode_answer(fixture(on_stream)).unwrap(), answer, "{on_stream}");
        check(of_call, AppendResponse::from(answer));
    }
}
