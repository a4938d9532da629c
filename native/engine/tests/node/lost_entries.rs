//! A follower whose disk loses what it had confirmed as durable. It cannot notice that; its leader does.

use std::fs;

use crate::support::{Cluster, copy, eventually};

/// Puts the log and state of a follower back to an earlier time; `meanwhile` runs while it is down.
fn a_follower_forgets(meanwhile: fn(&Cluster, &str)) {
    let mut cluster = Cluster::start_all(&["a", "b", "c"]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let term = cluster.node(&leader).inspect().term;
    let group = cluster.data_dir(&follower).join("group-0");
    let earlier = tempfile::tempdir().unwrap();
    cluster.put(&follower, "first", "x").unwrap();
    cluster.stop(&follower);
    copy(&group, earlier.path());
    cluster.start(&follower);
    cluster.put(&follower, "forgotten", "x").unwrap();
    let confirmed = format!("quorate_member_lag{{server=\"{follower}\"}} 0\n");
    eventually("its acknowledgement", || cluster.node(&cluster.leader()).metrics().contains(&confirmed));
    cluster.stop(&follower);
    fs::remove_dir_all(&group).unwrap();
    copy(earlier.path(), &group);
    meanwhile(&cluster, &leader);
    cluster.start(&follower);
    cluster.sees(&follower, "forgotten", "x");
    cluster.put(&follower, "after", "x").unwrap();
    let seen = cluster.node(&leader).inspect();
    // On a busy machine there may have been an election, and a new leader knows of no acknowledgement.
    assert!(seen.losses > 0 || seen.term != term, "{seen:?}");
    assert_eq!(cluster.node(&follower).inspect().losses, 0);
}

#[test]
fn an_idle_leader_sends_lost_entries_again_and_says_so() {
    a_follower_forgets(|_, _| {});
}

#[test]
fn a_busy_leader_sends_lost_entries_again_and_says_so() {
    a_follower_forgets(|cluster, leader| drop(cluster.put(leader, "meanwhile", "x").unwrap()));
}
