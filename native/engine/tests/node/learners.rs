//! Servers without a vote: added as such, made one, and made a voter again.

use std::time::Duration;

use crate::support::{Cluster, LONG, block_on, code, eventually};
use quorate_engine::Code;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// The names of the voters, as `node` knows them.
fn voters(cluster: &Cluster, node: &str) -> Vec<String> {
    let voters = cluster.node(node).report().members.into_iter().filter(|member| member.voter);
    let mut names: Vec<String> = voters.map(|member| member.name).collect();
    names.sort();
    names
}

/// A server that knows the cluster asks to be let in by itself, and everybody who does gets a vote.
#[test]
fn a_server_that_was_added_as_a_learner_gets_no_vote_for_asking_to_be_let_in() {
    let mut cluster = Cluster::start_all(&NAMES);
    cluster.put("a", "k", "v").unwrap();
    cluster.servers.insert("d".into(), crate::support::free_address());
    cluster.tune = |config| config.join_only = config.name == "d";
    cluster.start("d");
    let address = cluster.servers["d"].clone();
    block_on(cluster.node("a").add_member("d", &address, false, LONG)).unwrap();
    cluster.sees("d", "k", "v");
    // It would have asked several times by then.
    std::thread::sleep(Duration::from_millis(10 * cluster.config("d").retry_ms));
    assert_eq!(voters(&cluster, "d"), NAMES);
}

#[test]
fn a_voter_becomes_a_learner_and_a_voter_again_but_not_the_last() {
    let cluster = Cluster::start_all(&NAMES);
    let leader = cluster.leader();
    let other = cluster.follower();
    let add = |name: &str, voter| block_on(cluster.node(&other).add_member(name, &cluster.servers[name], voter, LONG));
    add(&leader, false).unwrap();
    eventually("another leader", || cluster.node(&other).leader().is_some_and(|now| now != leader));
    assert!(!voters(&cluster, &cluster.leader()).contains(&leader));
    cluster.put(&leader, "k", "a learner takes writes").unwrap();
    add(&leader, true).unwrap();
    eventually("three voters", || voters(&cluster, &leader) == NAMES);

    let alone = Cluster::start_all(&["a"]);
    assert_eq!(code(block_on(alone.node("a").add_member("a", &alone.servers["a"], false, LONG))), Code::Membership);
}
