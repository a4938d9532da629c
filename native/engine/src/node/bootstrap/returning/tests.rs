//! The verdict of server 1, whose copy has its fifth start.

use std::collections::BTreeMap;

use quorate_base::datadir::NodeIdentity;
use quorate_raft::raft_types::{LeaderId, LogId, Member, Membership, StoredMembership};

use super::evidence::{Answer, Former};
use super::verdict::Doubt::{OnlyReplica, Outdated, Silent, Twin, Unclean, Unlisted, Unreliable};
use super::verdict::Verdict::{Rejoin, Removed, Resume, Wait};
use super::verdict::decide;
use crate::node::peers::messages::CopyState;

fn members(index: u64, voters: &[&[u64]], learners: &[u64]) -> StoredMembership {
    let member = |id: &u64| (*id, Member::new(format!("s{id}"), String::new()));
    let nodes: BTreeMap<_, _> = voters.concat().iter().chain(learners).map(member).collect();
    let sets = voters.iter().map(|set| set.iter().copied().collect()).collect();
    let log_id = LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index };
    StoredMembership::new(Some(log_id), Membership::new(sets, nodes).unwrap())
}

fn among(voters: &[u64], learners: &[u64]) -> Former {
    let identity = NodeIdentity { cluster: [1; 16], node: 1, name: "s1".into(), incarnation: 5 };
    let membership = members(10, &[voters], learners);
    let seen = BTreeMap::new();
    Former {
        identity,
        membership,
        seen,
        intact: true,
        closed: true,
        confirmed: false,
        moved: false,
        server_resumed: true,
        silent_peers: Vec::new(),
    }
}

fn clean() -> Former {
    among(&[1, 2, 3], &[])
}

fn running(node: u64) -> Answer {
    Answer {
        address: format!("s{node}:1"),
        configured: true,
        node,
        copy: None,
        seen: [(1, 5)].into(),
        membership: Default::default(),
    }
}

fn copied(node: u64, clean: bool) -> Answer {
    Answer { copy: Some(CopyState { incarnation: 5, clean }), ..running(node) }
}

fn saw_later(answer: Answer, of: u64) -> Answer {
    Answer { seen: [(of, 6)].into(), ..answer }
}

#[test]
fn a_clean_copy_resumes_when_all_members_answer_whether_they_have_resumed_or_not() {
    for answers in [[running(2), running(3)], [running(2), copied(3, true)], [copied(2, true), copied(3, true)]] {
        assert_eq!(decide(&clean(), &answers), Resume);
        assert_ne!(decide(&among(&[1, 2, 3], &[4]), &answers), Resume, "a learner may know of a later start");
        assert_eq!(decide(&clean(), &answers[..1]), Wait(Silent("s3".into())));
    }
}

#[test]
fn a_doubtful_copy_rejoins_a_running_quorum_and_otherwise_waits() {
    for (former, second, doubt) in [
        (Former { closed: false, ..clean() }, running(2), Unclean),
        (Former { intact: false, ..clean() }, running(2), Outdated),
        (clean(), saw_later(running(2), 1), Outdated),
    ] {
        assert_eq!(decide(&former, &[second.clone(), running(3)]), Rejoin);
        assert_eq!(decide(&former, &[second, copied(3, true)]), Wait(doubt));
    }
}

#[test]
fn a_copy_at_a_new_address_enters_only_a_cluster_that_its_configuration_lists() {
    let unlisted = |node| Answer { configured: false, ..running(node) };
    for (closed, otherwise) in [(true, Resume), (false, Rejoin)] {
        let moved = Former { moved: true, closed, confirmed: closed, ..clean() };
        assert_eq!(decide(&moved, &[unlisted(2), unlisted(3), copied(2, true)]), Wait(Unlisted("s2:1, s3:1".into())));
        assert_eq!(decide(&moved, &[running(2), unlisted(3)]), otherwise);
        assert_eq!(decide(&Former { moved: false, ..moved }, &[unlisted(2), unlisted(3)]), otherwise);
    }
}

/// Server 3 may have been the leader, and so the only one to see a later start of server 1.
#[test]
fn a_voter_on_a_doubtful_copy_proves_nothing() {
    for answers in [[running(2), copied(3, false)], [saw_later(running(2), 3), copied(3, true)]] {
        assert_eq!(decide(&clean(), &answers), Wait(Unreliable("s3".into())));
    }
}

#[test]
fn the_newest_membership_decides_who_must_answer_and_what_a_quorum_is() {
    let with = |voters: &[&[u64]]| [Answer { membership: members(11, voters, &[]), ..running(2) }, running(3)];
    assert_eq!(decide(&clean(), &with(&[&[1, 2, 3], &[1, 2, 4]])), Wait(Silent("s4".into())));
    assert_eq!(decide(&clean(), &with(&[&[2, 3]])), Removed("s2, s3".into()));
    let lagging = Answer { membership: members(9, &[&[1, 2, 3, 4]], &[]), ..copied(2, true) };
    assert_eq!(decide(&clean(), &[lagging, copied(3, true)]), Resume);
}

#[test]
fn a_confirmation_replaces_missing_evidence_but_overrules_none() {
    let confirmed = Former { closed: false, confirmed: true, ..clean() };
    assert_eq!(decide(&confirmed, &[copied(2, false)]), Resume);
    assert_eq!(decide(&confirmed, &[]), Wait(Silent("s2, s3".into())));
    assert_eq!(decide(&confirmed, &[saw_later(running(2), 1)]), Wait(Outdated));
    assert_eq!(decide(&confirmed, &[running(1), running(2), running(3)]), Wait(Twin("s1:1".into())));
}

#[test]
fn an_only_voter_depends_on_its_learners_its_peers_and_its_server() {
    assert_eq!(decide(&Former { closed: false, ..among(&[1], &[]) }, &[]), Resume);
    assert_eq!(decide(&among(&[1], &[2]), &[]), Wait(Silent("s2".into())));
    let grown = Former { silent_peers: vec!["s2".into()], ..among(&[1], &[]) };
    assert_eq!(decide(&grown, &[]), Wait(Silent("s2".into())));
    assert_eq!(decide(&Former { confirmed: true, ..grown }, &[]), Resume);
    let replica = Former { server_resumed: false, ..among(&[1], &[]) };
    assert_eq!(decide(&replica, &[]), Wait(OnlyReplica));
    assert_eq!(decide(&Former { confirmed: true, ..replica }, &[]), Resume);
}
