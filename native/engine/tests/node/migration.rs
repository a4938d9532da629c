//! Whole clusters that move to copies of their data directories, or to other addresses.

use std::fs;
use std::time::Duration;

use quorate_engine::datadir::confirm_copy;
use quorate_engine::node::{MemberStatus, Role};
use quorate_engine::partitions::Layout;
use quorate_engine::{Code, NodeConfig};

use crate::support::fleet::{Fleet, logged, pass, pause, put, simulate};
use crate::support::status::{has_problem, shows};
use crate::support::{Cluster, LONG, block_on, code, copy, eventually, free_address, id, says};

const NAMES: [&str; 3] = ["a", "b", "c"];

fn replace_with_copy(cluster: &Cluster, name: &str) {
    let directory = cluster.data_dir(name);
    let new = cluster.data_dir("new");
    copy(&directory, &new);
    cluster.wipe(name);
    fs::rename(new, directory).unwrap();
}

/// Stops and copies all three. Returns their raft ids.
fn stop_and_copy(cluster: &mut Cluster) -> [u64; 3] {
    let ids = NAMES.map(|name| id(cluster.node(name)));
    for name in NAMES {
        cluster.get(name, "k").unwrap();
    }
    NAMES.iter().for_each(|name| cluster.stop(name));
    NAMES.iter().for_each(|name| replace_with_copy(cluster, name));
    ids
}

fn resumes(cluster: &Cluster, ids: &[u64; 3]) {
    for (name, former) in NAMES.iter().zip(ids) {
        assert_eq!(cluster.get(name, "k").unwrap().as_deref(), Some("v"), "{name}");
        cluster.put(name, "after", name).unwrap();
        assert_eq!(&id(cluster.node(name)), former);
        assert!(cluster.node(name).metrics().contains("\nquorate_voters 3\n"), "{}", cluster.node(name).status());
        shows(cluster.node(name), |status| status.problem.is_none());
    }
}

fn with_a_key(names: &[&str], tune: fn(&mut NodeConfig)) -> Cluster {
    let mut cluster = Cluster::new(names);
    cluster.tune = tune;
    names.iter().for_each(|name| cluster.start(name));
    cluster.settle();
    cluster.put("a", "k", "v").unwrap();
    cluster
}

fn partitioned<const REPLICAS: usize>(config: &mut NodeConfig) {
    config.partitions = Some(Layout { replicas: REPLICAS, split_keys: Vec::new(), everywhere: Vec::new() });
}

fn move_partition(cluster: &Cluster, to: &str) {
    block_on(cluster.node("a").move_partition(1, vec![to.into()], LONG)).unwrap();
}

/// In 0.3.0 the last server to start could make itself the only voter while the other two resumed as a majority.
#[test]
fn clean_copies_resume_with_all_voters_whichever_starts_last() {
    let mut cluster = with_a_key(&NAMES, |_| {});
    for last in NAMES {
        let ids = stop_and_copy(&mut cluster);
        let first = || NAMES.into_iter().filter(|name| *name != last);
        first().for_each(|name| cluster.start(name));
        first().for_each(|name| says(cluster.node(name), &format!("Waiting for {last} to answer")));
        cluster.start(last);
        resumes(&cluster, &ids);
    }
}

#[test]
fn copies_do_not_wait_for_a_removed_server_that_is_still_configured() {
    let mut cluster = with_a_key(&["a", "b", "c", "d"], |_| {});
    block_on(cluster.node("a").remove_member("d", LONG)).unwrap();
    cluster.stop("d");
    let ids = stop_and_copy(&mut cluster);
    NAMES.iter().for_each(|name| cluster.start(name));
    resumes(&cluster, &ids);
}

#[test]
fn all_servers_move_to_new_addresses_or_to_each_others() {
    let mut cluster = with_a_key(&NAMES, partitioned::<3>);
    let new = NAMES.map(|_| free_address());
    for shift in [0, 1] {
        let ids = stop_and_copy(&mut cluster);
        cluster.servers = NAMES.map(String::from).into_iter().zip(new.iter().cycle().skip(shift).cloned()).collect();
        NAMES.iter().for_each(|name| cluster.start(name));
        resumes(&cluster, &ids);
        for (name, id) in NAMES.iter().zip(&ids) {
            let is_moved = |member: &MemberStatus| member.id == *id && member.address == cluster.servers[*name];
            shows(cluster.node("a"), |status| status.members.iter().any(is_moved));
        }
    }
}

/// The leader added an undecided copy as a learner, under its provisional id. The copy then had to rejoin. If the
/// servers were stopped and copied again before that, all replicas waited for that learner for ever.
#[test]
fn a_replica_resumes_from_its_copy_although_the_partition_has_a_leader_before_it_has_decided() {
    simulate(async {
        let mut fleet = Fleet::new("abcde", partitioned::<5>);
        fleet.start_voters().await;
        fleet.close("c").await;
        fleet.close("e").await;
        put(fleet.node("a")).await;
        let replica = fleet.dir("c").join("group-partition-1");
        let original = fleet.dir("original");
        fs::rename(&replica, &original).unwrap();
        copy(&original, &replica);
        let log = logged(async {
            fleet.start_each("c").await;
            pause(1_500).await;
            fleet.start_each("e").await;
            pass(5).await;
        })
        .await;
        assert!(log.contains("c is resuming from it") && !log.contains("Adding c"), "{log}");
        fleet.close_each("abcde").await;
    });
}

#[test]
fn the_only_replica_of_a_partition_resumes_after_a_move_but_not_from_an_old_copy() {
    let mut cluster = with_a_key(&NAMES, partitioned::<1>);
    move_partition(&cluster, "a");
    move_partition(&cluster, "b");
    cluster.stop("b");
    copy(&cluster.data_dir("b"), &cluster.data_dir("old"));
    replace_with_copy(&cluster, "b");
    cluster.start("b");
    assert_eq!(cluster.get("a", "k").unwrap().as_deref(), Some("v"));

    cluster.put("a", "k", "newer").unwrap();
    cluster.stop("b");
    fs::rename(cluster.data_dir("b"), cluster.data_dir("original")).unwrap();
    copy(&cluster.data_dir("old"), &cluster.data_dir("b"));
    // Also after a restart and after another copy, when the rest of the directory is up to date again.
    for round in 0..3 {
        if round == 2 {
            replace_with_copy(&cluster, "b");
        }
        cluster.start("b");
        shows(cluster.node("b"), |status| status.role == Role::Follower);
        says(cluster.node("b"), "There is no other replica to compare it with");
        assert!(cluster.put_within("a", "other", "refused", Duration::from_secs(1)).is_err());
        cluster.stop("b");
    }

    // The old copy has taken the original's place, but the original has the newest data, and says how to use it.
    let [active, original, other] = ["b", "original", "other"].map(|name| cluster.data_dir(name));
    fs::rename(&active, &other).unwrap();
    fs::rename(&original, &active).unwrap();
    cluster.start("b");
    says(cluster.node("b"), "replace group-partition-N in the other directory");
    cluster.stop("b");
    fs::rename(&active, &original).unwrap();
    fs::rename(&other, &active).unwrap();
    fs::remove_dir_all(active.join("group-partition-1")).unwrap();
    copy(&original.join("group-partition-1"), &active.join("group-partition-1"));
    assert!(confirm_copy(&cluster.data_dir("b")).unwrap());
    cluster.start("b");
    assert_eq!(cluster.get("a", "k").unwrap().as_deref(), Some("newer"));
}

#[test]
fn a_clone_configured_as_another_cluster_does_not_replace_its_stopped_original() {
    let mut cluster = with_a_key(&NAMES, partitioned::<3>);
    let original = id(cluster.node("c"));
    eventually("c has a replica", || cluster.data_dir("c").join("group-partition-1/node").exists());
    cluster.stop("c");
    let mut staging = Cluster::new(&NAMES);
    copy(&cluster.data_dir("c"), &staging.data_dir("c"));
    let replica = staging.data_dir("c").join("group-partition-1/node");
    let untouched = fs::read(&replica).unwrap();
    staging.tune = cluster.tune;
    staging.start("c");
    says(staging.node("c"), "configuration does not list");
    cluster.start("c");
    says(staging.node("c"), "Stop one of the two");
    cluster.put("c", "k", "newer").unwrap();
    cluster.stop("c");
    says(staging.node("c"), "configuration does not list");
    cluster.start("c");
    assert_eq!(cluster.get("c", "k").unwrap().as_deref(), Some("newer"));
    assert_eq!(id(cluster.node("c")), original);
    assert_eq!(fs::read(&replica).unwrap(), untouched, "the clone's replica has neither resumed nor rejoined");
}

#[test]
fn copies_that_lack_a_voter_name_the_command_with_which_they_resume() {
    let mut cluster = with_a_key(&NAMES, partitioned::<3>);
    stop_and_copy(&mut cluster);
    assert!(confirm_copy(&cluster.data_dir("a")).unwrap());
    // The confirmation is not copied along.
    replace_with_copy(&cluster, "a");
    assert!(!quorate_engine::datadir::DataDir::open(&cluster.data_dir("a"), "a").unwrap().is_confirmed());
    for name in ["a", "b"] {
        cluster.start(name);
        says(cluster.node(name), &format!("quorate confirm-copy {} --force", cluster.data_dir(name).display()));
        assert_eq!(code(confirm_copy(&cluster.data_dir(name))), Code::Locked);
        cluster.stop(name);
        assert!(confirm_copy(&cluster.data_dir(name)).unwrap());
        cluster.start(name);
    }
    assert_eq!(cluster.get("b", "k").unwrap().as_deref(), Some("v"));
    assert!(cluster.node("a").metrics().contains("\nquorate_voters 3\n"));
    cluster.stop("a");
    assert!(!confirm_copy(&cluster.data_dir("a")).unwrap());
    assert_eq!(code(confirm_copy(&cluster.data_dir("nobody"))), Code::Invalid);
}

fn with_one_voter() -> Cluster {
    let cluster = with_a_key(&NAMES, |_| {});
    block_on(cluster.node("a").transfer_leader("a", LONG)).unwrap();
    for name in ["b", "c"] {
        block_on(cluster.node("a").add_member(name, &cluster.servers[name], false, LONG)).unwrap();
    }
    shows(cluster.node("a"), |status| has_problem(status, "a is the only voter"));
    cluster
}

#[test]
fn a_cluster_whose_voters_were_demoted_is_told_to_promote_them() {
    let cluster = with_one_voter();
    says(cluster.node("a"), "To restore the votes, call raft/add-server!");
    for name in ["b", "c"] {
        block_on(cluster.node("a").add_member(name, &cluster.servers[name], true, LONG)).unwrap();
    }
    shows(cluster.node("a"), |status| status.problem.is_none());
}

#[test]
fn a_copy_from_before_the_cluster_grew_does_not_resume_alone() {
    let mut cluster = with_a_key(&["a"], |_| {});
    cluster.stop("a");
    copy(&cluster.data_dir("a"), &cluster.data_dir("old"));
    cluster.servers.extend(["b", "c"].map(|name| (name.into(), free_address())));
    NAMES.iter().for_each(|name| cluster.start(name));
    cluster.settle();
    cluster.put("b", "k", "newer").unwrap();
    NAMES.iter().for_each(|name| cluster.sees(name, "k", "newer"));
    NAMES.iter().for_each(|name| cluster.stop(name));
    cluster.wipe("a");
    copy(&cluster.data_dir("old"), &cluster.data_dir("a"));
    cluster.start("a");
    says(cluster.node("a"), "Waiting for b, c to answer");
    ["b", "c"].iter().for_each(|name| cluster.start(name));
    assert_eq!(cluster.get("a", "k").unwrap().as_deref(), Some("newer"));
}
