//! New clusters from a backup, and from the directory of one survivor.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use crate::support::small_volume::SmallVolume;
use crate::support::status::shows;
use crate::support::{Cluster, Events, LONG, block_on};
use quorate_engine::error::{Code, Failure};
use quorate_engine::node::Node;
use quorate_engine::session::{Op, Session};
use quorate_engine::{NodeConfig, archive, recovery};

fn control(session: &dyn Session, op: Op, body: &[u8]) -> Result<Vec<u8>, Failure> {
    session.control(op, body.to_vec().into())
}

pub fn recover(cluster: &Cluster, name: &str) {
    let session = archive::open(&cluster.data_dir(name));
    let seen = control(&*session, Op::Recover, &[0]).unwrap();
    assert_eq!(control(&*session, Op::Recover, &[1]).unwrap(), seen);
    assert!(seen[4..].starts_with(name.as_bytes()));
    session.close();
}

/// The newest snapshot of a stopped node.
pub fn backup_of(cluster: &Cluster, name: &str) -> PathBuf {
    let files = fs::read_dir(cluster.data_dir(name).join("group-0/snapshots")).unwrap();
    files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|one| one == "snap"))
        .max()
        .unwrap()
}

#[test]
fn one_survivor_founds_a_new_cluster_which_the_others_join_empty() {
    let mut cluster = Cluster::start_all(&["a", "b", "c"]);
    for number in 0..20 {
        cluster.put("a", &format!("k{number}"), "v").unwrap();
    }
    cluster.sees("b", "k19", "v");
    ["a", "b", "c"].iter().for_each(|name| cluster.stop(name));
    recover(&cluster, "b");
    let replica = NodeConfig { read_replica: true, ..cluster.config("b") };
    let refused = Node::start(replica, Arc::new(Events::default())).err().unwrap();
    assert!(refused.message.contains("which a read replica cannot do"), "{refused}");
    cluster.start("b");
    cluster.put("b", "alone", "v").unwrap();
    // One comes back with its old data: both report that they belong to different clusters.
    cluster.start("c");
    ["b", "c"].iter().for_each(|name| shows(cluster.node(name), |status| !status.foreign_peers.is_empty()));
    cluster.stop("c");
    for name in ["a", "c"] {
        cluster.wipe(name);
        cluster.start(name);
        cluster.sees(name, "alone", "v");
    }
    cluster.settle();
    cluster.stop("b");
    cluster.put("c", "after", "v").unwrap();
    assert_eq!(cluster.get("a", "k7").unwrap().as_deref(), Some("v"));
    cluster.start("b");
    cluster.sees("b", "after", "v");
}

#[test]
fn a_backup_founds_a_new_cluster_under_other_names() {
    let mut cluster = Cluster::start_all(&["a", "b"]);
    cluster.put("a", "k", "v").unwrap();
    block_on(cluster.node("a").snapshot(LONG)).unwrap();
    cluster.put("a", "later", "v").unwrap();
    ["a", "b"].iter().for_each(|name| cluster.stop(name));
    let backup = backup_of(&cluster, "a");
    let path = backup.to_str().unwrap().as_bytes();

    let mut other = Cluster::new(&["x", "y"]);
    let session = archive::open(&other.data_dir("x"));
    assert_eq!(control(&*session, Op::Restore, path).unwrap().len(), 8);
    let again = control(&*session, Op::Restore, path).unwrap_err();
    assert_eq!(again.code, Code::Invalid);
    for name in ["x", "y"] {
        other.start(name);
    }
    other.sees("y", "k", "v");
    other.put("y", "new", "v").unwrap();
    assert_eq!(other.get("x", "later").unwrap(), None);
    // A restart changes nothing.
    other.stop("x");
    other.start("x");
    other.sees("x", "new", "v");

    let mut damaged = fs::read(&backup).unwrap();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    let file = backup.with_extension("damaged");
    fs::write(&file, damaged).unwrap();
    let session = archive::open(&cluster.data_dir("z"));
    let refused = control(&*session, Op::Restore, file.to_str().unwrap().as_bytes()).unwrap_err();
    assert_eq!(refused.code, Code::Corrupt);
    assert!(!cluster.data_dir("z").exists());
}

/// It named only what its next chunk lacked: 1 MiB.
#[test]
fn a_restore_onto_a_small_disk_says_how_much_space_it_needs() {
    let Some(volume) = SmallVolume::new(4) else { return };
    let mut cluster = Cluster::start_all(&["a"]);
    ["one", "two"].iter().for_each(|key| drop(cluster.put("a", key, &"x".repeat(5 << 20)).unwrap()));
    block_on(cluster.node("a").snapshot(LONG)).unwrap();
    cluster.stop("a");
    let refusal = recovery::restore(&backup_of(&cluster, "a"), &volume.path.join("new"), None).unwrap_err().message;
    assert!(refusal.contains("needs 11 MiB") && refusal.contains("then needs about 21 MiB more"), "{refusal}");
    assert!(!volume.path.join("new").exists());
}
