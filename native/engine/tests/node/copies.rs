//! Copied, rolled-back and removed servers' data directories are detected, and no acknowledged write is lost.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::support::status::{has_problem, mentions, shows};
use crate::support::{Cluster, Events, LONG, block_on, copy, eventually, free_address, id, says};
use quorate_engine::error::Code;
use quorate_engine::node::{Node, Role};
use quorate_engine::session::Consistency;

const NAMES: [&str; 3] = ["a", "b", "c"];
const SHORT: Duration = Duration::from_secs(2);

/// Puts a copy in the place of the directory of `name`.
fn put_back(cluster: &Cluster, name: &str, from: &Path) {
    cluster.wipe(name);
    copy(from, &cluster.data_dir(name));
}

fn stop_all(cluster: &mut Cluster) {
    NAMES
        .iter()
        .filter(|name| cluster.nodes.contains_key(**name))
        .collect::<Vec<_>>()
        .iter()
        .for_each(|name| cluster.stop(name));
}

#[test]
fn members_that_were_closed_and_moved_go_on_as_who_they_were() {
    let mut cluster = Cluster::start_all(&NAMES);
    cluster.put("a", "k", "v").unwrap();
    let before: Vec<u64> = NAMES.iter().map(|name| id(cluster.node(name))).collect();
    let moved = tempfile::tempdir().unwrap();
    // One while the others run, then all of them.
    for names in [&NAMES[..1], &NAMES[..]] {
        names.iter().for_each(|name| cluster.stop(name));
        for name in names {
            copy(&cluster.data_dir(name), &moved.path().join(name));
            put_back(&cluster, name, &moved.path().join(name));
        }
        names.iter().for_each(|name| cluster.start(name));
        cluster.put("b", "after", "x").unwrap();
        assert_eq!(cluster.get("a", "k").unwrap().as_deref(), Some("v"));
        assert_eq!(NAMES.iter().map(|name| id(cluster.node(name))).collect::<Vec<_>>(), before);
    }
}

#[test]
fn an_old_copy_that_was_put_back_never_votes_away_what_its_server_acknowledged() {
    let mut cluster = Cluster::start_all(&NAMES);
    cluster.put("a", "first", "x").unwrap();
    stop_all(&mut cluster);
    let backup = tempfile::tempdir().unwrap();
    copy(&cluster.data_dir("b"), backup.path());
    cluster.start("a");
    cluster.start("b");
    cluster.put("a", "order", "4711").unwrap();
    let former = id(cluster.node("b"));
    cluster.stop("a");
    cluster.stop("b");
    put_back(&cluster, "b", backup.path());
    cluster.start("b");
    cluster.start("c");
    says(cluster.node("b"), "Waiting for a to answer");
    assert!(cluster.put_within("c", "later", "x", SHORT).is_err(), "c alone is no majority");
    cluster.start("a");
    for name in NAMES {
        assert_eq!(cluster.get(name, "order").unwrap().as_deref(), Some("4711"), "{name}");
    }
    assert_ne!(id(cluster.node("b")), former);
    assert!(cluster.data_dir("b").join("group-0/log-aside-1").exists());
    cluster.settle();
    // The others do without each other again.
    cluster.stop("a");
    cluster.put("b", "end", "x").unwrap();
}

#[test]
fn when_all_members_are_copies_of_running_ones_they_wait_until_one_is_recovered() {
    let mut cluster = Cluster::start_all(&NAMES);
    let images = tempfile::tempdir().unwrap();
    for (number, name) in NAMES.iter().enumerate() {
        cluster.put("a", &format!("k{number}"), "v").unwrap();
        cluster.sees(name, &format!("k{number}"), "v");
        copy(&cluster.data_dir(name), &images.path().join(name));
    }
    cluster.put("a", "lost", "v").unwrap();
    stop_all(&mut cluster);
    NAMES.iter().for_each(|name| put_back(&cluster, name, &images.path().join(name)));
    NAMES.iter().for_each(|name| cluster.start(name));
    for name in NAMES {
        says(cluster.node(name), &format!("quorate recover {} --force", cluster.data_dir(name).display()));
    }
    assert!(cluster.put_within("c", "later", "x", SHORT).is_err());
    stop_all(&mut cluster);
    crate::restore::recover(&cluster, "c");
    cluster.start("c");
    for name in ["a", "b"] {
        cluster.wipe(name);
        cluster.start(name);
    }
    for name in NAMES {
        for key in ["k0", "k1", "k2"] {
            assert_eq!(cluster.get(name, key).unwrap().as_deref(), Some("v"), "{key} on {name}");
        }
    }
    cluster.settle();
    let one = cluster.follower();
    cluster.stop(&one);
    cluster.put(&cluster.leader(), "after", "v").unwrap();
}

#[test]
fn a_copy_beside_its_original_names_it_and_changes_nothing() {
    let mut cluster = Cluster::start_all(&NAMES);
    cluster.put("a", "k", "v").unwrap();
    cluster.stop("b");
    let second = tempfile::tempdir().unwrap();
    copy(&cluster.data_dir("b"), second.path());
    cluster.start("b");
    cluster.put("b", "k", "w").unwrap();
    let mut config = cluster.config("b");
    config.data_dir = second.path().into();
    config.servers.insert("b".into(), free_address());
    let twin = Node::start(config, Arc::new(Events::default())).unwrap();
    says(&twin, "is a copy of that of the server \"b\", which runs at");
    cluster.put("b", "k", "x").unwrap();
    assert_eq!(cluster.get("c", "k").unwrap().as_deref(), Some("x"));
    twin.close();
}

/// It counted its starts from 1 again, so its writes were dropped as duplicates of earlier ones.
#[test]
fn a_single_server_that_has_lost_its_node_file_keeps_its_data_and_takes_writes() {
    let mut cluster = Cluster::start_all(&["a"]);
    for round in ["first", "second", "third"] {
        cluster.put("a", round, "v").unwrap();
        cluster.put("a", "k", round).unwrap();
        assert_eq!(cluster.get("a", "k").unwrap().as_deref(), Some(round));
        cluster.stop("a");
        fs::remove_file(cluster.data_dir("a").join("node")).unwrap();
        cluster.start("a");
        assert_eq!(cluster.get("a", round).unwrap().as_deref(), Some("v"));
    }
}

/// A disk that was copied block by block has the same files in the same places.
#[test]
fn two_runs_of_one_identity_are_refused_and_named_on_both_sides() {
    let mut cluster = Cluster::start_all(&NAMES);
    cluster.put("a", "k", "v").unwrap();
    cluster.stop("b");
    let second = tempfile::tempdir().unwrap();
    copy(&cluster.data_dir("b"), second.path());
    let text = fs::read_to_string(second.path().join("node")).unwrap();
    let unplaced: String = text
        .lines()
        .filter(|line| !line.starts_with("place") && !line.starts_with("crc32"))
        .map(|line| format!("{line}\n"))
        .collect();
    fs::write(second.path().join("node"), format!("{unplaced}crc32 {:08x}\n", crc32fast::hash(unplaced.as_bytes())))
        .unwrap();
    cluster.start("b");
    cluster.put("b", "k", "w").unwrap();
    let mut config = cluster.config("b");
    config.data_dir = second.path().into();
    config.servers.insert("b".into(), free_address());
    let twin = Node::start(config, Arc::new(Events::default())).unwrap();
    says(&twin, "appears twice");
    eventually("a report on the others", || {
        ["a", "c"].iter().any(|name| mentions(&cluster.node(name).report(), "appears twice"))
    });
    cluster.put("b", "k", "x").unwrap();
    twin.close();
}

#[test]
fn a_server_that_was_taken_out_says_so_and_refuses_at_once_until_it_is_let_in_again() {
    let mut cluster = Cluster::start_all(&NAMES);
    cluster.put("a", "k", "v").unwrap();
    let gone = cluster.follower();
    block_on(cluster.node(&cluster.leader()).remove_member(&gone, LONG)).unwrap();
    for _ in 0..2 {
        shows(cluster.node(&gone), |status| has_problem(status, "This server was removed from the cluster"));
        shows(cluster.node(&gone), |status| status.role == Role::Waiting);
        assert_eq!(cluster.node(&gone).leader(), None);
        let refused = cluster.put(&gone, "k", "w").unwrap_err();
        assert!(refused.message.contains("was removed"), "{refused}");
        let refused = cluster.get_within(&gone, "k", Consistency::Linearizable, LONG).unwrap_err();
        assert!(refused.code == Code::Unavailable && refused.message.contains("was removed"), "{refused}");
        cluster.stop(&gone);
        cluster.start(&gone);
    }
    cluster.stop(&gone);
    cluster.wipe(&gone);
    cluster.start(&gone);
    assert_eq!(cluster.get(&gone, "k").unwrap().as_deref(), Some("v"));
}
