//! The partitioned key-value store, on real nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{
    CountAnswer, Event, Lifetime, Read, ScanAnswer, Txn, TxnOutcome, WalkAnswer, Write, Written,
};
use quorate_engine::node::Node;
use quorate_engine::partitions::{Layout, PartitionStatus};
use quorate_engine::session::{Consistency, Op};
use quorate_engine::{Code, NodeConfig, archive};

use crate::support::status::mentions;
use crate::support::{Cluster, Events, LONG, block_on, code, eventually, free_address};

/// Partitions from "", "g" and "n" on; every server has the keys below "i/".
pub fn configure_partitions(config: &mut NodeConfig) {
    let split_keys = vec![b"g".into(), b"n".into()];
    let everywhere = vec![b"i/".into()];
    config.partitions = Some(Layout { replicas: 3, split_keys, everywhere });
    config.log_bytes = 4 << 20;
    config.session_ms = 1_000;
}

fn partitioned(names: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(names);
    cluster.tune = configure_partitions;
    names.iter().for_each(|name| cluster.start(name));
    rest(&cluster, |_| true);
    cluster
}

/// Waits until nothing moves, each partition has the leader that it should have, and `holds`.
pub fn rest(cluster: &Cluster, holds: impl Fn(&[PartitionStatus]) -> bool) -> Vec<PartitionStatus> {
    let mut all = Vec::new();
    let mut printed = Instant::now();
    let rests = |one: &PartitionStatus| {
        one.joining.len() + one.leaving.len() == 0
            // That advice depends on the load of the machine.
            && one.problems.iter().all(|(_, problem)| is_round_trip_advice(problem))
            && one.leader.is_some()
            && one.leader.as_ref() == one.servers.first()
    };
    eventually("partitions at rest", || {
        all = cluster.nodes.values().next().unwrap().partitions();
        if printed.elapsed() > LONG / 10 {
            eprintln!("Not at rest yet: {all:?}");
            printed = Instant::now();
        }
        all.iter().all(rests) && holds(&all)
    });
    all
}

fn is_round_trip_advice(problem: &str) -> bool {
    problem.starts_with("The round trip to") && problem.ends_with(":timeout-ms in a program).")
}

pub fn read(node: &Node, read: Read) -> Bytes {
    block_on(node.read(Consistency::Linearizable, read.encode().into(), LONG)).unwrap()
}

pub fn write(node: &Node, txn: Txn) -> Result<TxnOutcome, quorate_engine::Failure> {
    TxnOutcome::decode(block_on(node.write(txn.encode()?.into(), LONG))?)
}

fn scanned(node: &Node, prefix: &'static str, limit: u32) -> Vec<Bytes> {
    paged(node, |after| Read::Scan { prefix: prefix.into(), after, limit, keys_only: true })
}

fn paged(node: &Node, page_after: impl Fn(Option<Bytes>) -> Read) -> Vec<Bytes> {
    let mut keys: Vec<Bytes> = Vec::new();
    loop {
        let page = ScanAnswer::decode(read(node, page_after(keys.last().cloned()))).unwrap();
        assert!(!page.more || !page.entries.is_empty());
        keys.extend(page.entries.into_iter().map(|entry| entry.key));
        if !page.more {
            return keys;
        }
    }
}

fn walked(node: &Node, from: &'static str, to: &'static str, descending: bool) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let mut next = Read::Walk { from: from.into(), to: to.into(), descending };
    loop {
        let WalkAnswer { part, walk } = WalkAnswer::decode(read(node, next)).unwrap();
        keys.extend(part.entries.into_iter().map(|entry| entry.key));
        if !part.more {
            return keys;
        }
        next = Read::Next { walk };
    }
}

#[derive(Default)]
struct Seen(Mutex<Vec<u64>>);

impl WatchSink for Seen {
    fn event(&self, event: Vec<u8>) -> bool {
        if let Event::Put { revision, .. } = Event::decode(event.into()).unwrap() {
            self.0.lock().push(revision);
        }
        true
    }

    fn wants_progress(&self) -> bool {
        true
    }
}

#[test]
fn scans_counts_and_walks_over_borders_show_each_key_once_and_in_order() {
    let cluster = partitioned(&["a", "b", "c", "d"]);
    let mut model: Vec<&str> = Vec::new();
    let keys = ["z", "j", "h", "i/1", "g", "i0", "a", "n", "i/", "f", "i"];
    for (key, (name, node)) in keys.into_iter().zip(cluster.nodes.iter().cycle()) {
        cluster.put(name, key, key).unwrap();
        assert_eq!(cluster.get_within(name, key, Consistency::Local, LONG).unwrap().as_deref(), Some(key));
        model.push(key);
        model.sort_unstable();
        for prefix in ["", "i", "i/", "g", "x"] {
            let expected: Vec<&str> = model.iter().copied().filter(|key| key.starts_with(prefix)).collect();
            [0, 1, 2].into_iter().for_each(|limit| assert_eq!(scanned(node, prefix, limit), expected));
            let count = CountAnswer::decode(read(node, Read::Count { prefix: prefix.into() })).unwrap().count;
            assert_eq!(count, expected.len() as u64);
        }
        for (from, to) in [("", "zz"), ("g", "n"), ("b", "i/2"), ("n", "g")] {
            let mut expected: Vec<&str> = model.iter().copied().filter(|key| (from..to).contains(key)).collect();
            assert_eq!(walked(node, from, to, false), expected);
            expected.reverse();
            assert_eq!(walked(node, from, to, true), expected);
        }
    }
    let node = cluster.node("a");
    let prefixes = ["a", "g", "h", "i/", "i/1", "i0", "n", "z"];
    for prefix in prefixes {
        write(node, Txn { writes: vec![Write::Declare { prefix: prefix.into() }], ..Txn::default() }).unwrap();
    }
    for limit in [0, 1, 2] {
        assert_eq!(paged(node, |after| Read::Declared { prefix: Bytes::new(), after, limit }), prefixes);
    }
    let both = Txn::take("a", "z", 1);
    assert_eq!(code(write(cluster.node("a"), both)), Code::CrossPartition);
    assert_eq!(code(cluster.node("a").watch(1, false, b"", Arc::new(Seen::default()))), Code::CrossPartition);
    rest(&cluster, |all| all.iter().map(|one| one.keys).eq([2, 5, 2]));
}

#[test]
fn a_node_counts_exactly_once_and_watches_without_a_gap_while_leaders_die_and_the_partition_moves() {
    let mut cluster = partitioned(&["a", "b", "c", "d"]);
    let to = |node: &Node, servers: [&str; 3]| block_on(node.move_partition(1, servers.map(String::from).into(), LONG));
    to(cluster.node("d"), ["a", "b", "c"]).unwrap();
    let user = cluster.nodes.remove("d").unwrap();
    let seen = Arc::new(Seen::default());
    let done = AtomicBool::new(false);
    user.watch(0, true, b"count", seen.clone()).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for count in (1..20_000).take_while(|_| !done.load(Ordering::Relaxed)) {
                let outcome = write(&user, Txn::add("count", 1)).unwrap();
                assert_eq!(outcome.results, [Written::Number(count)]);
                let seen = seen.0.lock();
                assert_eq!((seen.len() as i64, seen.last()), (count, Some(&outcome.revision)));
            }
        });
        cluster.stop("a");
        cluster.get("b", "count").unwrap();
        cluster.start("a");
        rest(&cluster, |_| true);
        to(&user, ["d", "b", "c"]).unwrap();
        eventually("a deleted replica", || !cluster.data_dir("a").join("group-partition-1").exists());
        to(&user, ["b", "a", "c"]).unwrap();
        done.store(true, Ordering::Relaxed);
    });
    assert_eq!(code(to(&user, ["a", "b", "b"])), Code::Invalid);
    assert_eq!(code(to(&user, ["a", "b", "x"])), Code::Membership);
}

#[test]
fn replicas_follow_servers_that_come_lose_their_disk_or_a_log_and_go() {
    let mut cluster = partitioned(&["a", "b", "c"]);
    let keys = ["a", "g", "n"];
    keys.iter().for_each(|key| drop(cluster.put("a", key, "kept").unwrap()));
    let held =
        |all: &[PartitionStatus], name: &str| all.iter().filter(|one| one.servers.contains(&name.into())).count();
    cluster.stop("c");
    std::fs::remove_dir_all(cluster.data_dir("c").join("group-partition-2/group-0/log")).unwrap();
    cluster.start("c");
    let has_all =
        |node: &Node| (1..=3).all(|at| node.metrics().contains(&format!("quorum{{group=\"partition-{at}\"}} 1")));
    eventually("a new replica", || has_all(cluster.node("c")));

    cluster.servers.insert("d".into(), free_address());
    cluster.start("d");
    rest(&cluster, |all| held(all, "d") == 2);
    cluster.stop("b");
    cluster.wipe("b");
    cluster.start("b");
    cluster.settle();
    block_on(cluster.node("d").remove_member("a", LONG)).unwrap();
    cluster.stop("a");
    rest(&cluster, |all| held(all, "a") == 0 && all.iter().all(|one| one.servers.len() == 3));
    eventually("all replicas", || has_all(cluster.node("b")));
    cluster.stop("c");
    keys.iter().for_each(|key| assert_eq!(cluster.get("b", key).unwrap().as_deref(), Some("kept")));
}

#[test]
fn servers_that_lost_a_partition_do_not_begin_it_empty_and_the_others_go_on() {
    let mut cluster = partitioned(&["a"]);
    cluster.put("a", "g", "lost").unwrap();
    write(cluster.node("a"), Txn::put_for("alive", "yes", Lifetime::Session)).unwrap();
    cluster.stop("a");
    std::fs::remove_dir_all(cluster.data_dir("a").join("group-partition-2")).unwrap();
    cluster.start("a");
    assert_eq!(cluster.get("a", "alive").unwrap(), None, "it ended with the session");
    cluster.put("a", "n", "works").unwrap();
    assert_eq!(
        code(cluster.get_within("a", "g", Consistency::Linearizable, Duration::from_secs(1))),
        Code::Unavailable
    );
    assert_eq!(code(cluster.put_within("a", "g", "", Duration::from_millis(100))), Code::Unavailable);
    eventually("the problem", || mentions(&cluster.node("a").report(), "their servers runs: 2."));

    let refused = block_on(cluster.node("a").backup(LONG)).unwrap_err();
    assert!(refused.code == Code::Unavailable && refused.message.contains("Partition 2 has no leader"), "{refused}");
    let files = std::fs::read_dir(cluster.data_dir("a").join("group-0/snapshots")).unwrap();
    assert!(files.map(|file| file.unwrap().path()).all(|path| path.extension().unwrap() != "tmp"));
}

#[test]
fn a_server_with_other_borders_or_none_neither_reads_nor_writes() {
    let other = Layout { replicas: 3, split_keys: vec![b"m".into()], everywhere: Vec::new() };
    let start = |cluster: &mut Cluster, name: &str, partitions| {
        let config = NodeConfig { partitions, ..cluster.config(name) };
        cluster.nodes.insert(name.into(), Node::start(config, Arc::new(Events::default())).unwrap());
        eventually("the problem", || mentions(&cluster.node(name).report(), "partition layout differs"));
    };
    let mut cluster = partitioned(&["a"]);
    cluster.put("a", "h", "right").unwrap();
    cluster.servers.insert("b".into(), free_address());
    for partitions in [None, Some(other.clone())] {
        start(&mut cluster, "b", partitions);
        assert!(cluster.put_within("b", "h", "wrong", Duration::from_millis(300)).is_err());
        cluster.stop("b");
        cluster.put("a", "i/k", "a is still a majority").unwrap();
    }
    cluster.start("b");
    cluster.settle();
    assert_eq!(cluster.get("b", "h").unwrap().as_deref(), Some("right"));

    // Without its state, a member learns the map only after its start.
    cluster.stop("b");
    std::fs::remove_dir_all(cluster.data_dir("b").join("group-0/state")).unwrap();
    start(&mut cluster, "b", Some(other.clone()));
    assert_eq!(code(cluster.put("b", "h", "wrong")), Code::Invalid);
    assert_eq!(code(cluster.get("b", "h")), Code::Invalid);

    let mut whole = Cluster::start_all(&["a"]);
    whole.put("a", "h", "right").unwrap();
    whole.stop("a");
    let config = NodeConfig { partitions: Some(other), ..whole.config("a") };
    assert_eq!(code(Node::start(config, Arc::new(Events::default())).map(drop)), Code::Invalid);
    whole.start("a");
    assert_eq!(whole.get("a", "h").unwrap().as_deref(), Some("right"));
}

fn backup(node: &Node) -> PathBuf {
    str::from_utf8(&block_on(node.backup(LONG)).unwrap()[8..]).unwrap().into()
}

fn restore(backup: &Path, dir: &Path) -> Result<Vec<u8>, quorate_engine::Failure> {
    archive::open(dir).control(Op::Restore, backup.to_str().unwrap().to_owned().into())
}

#[test]
fn a_backup_has_all_partitions_and_founds_a_cluster_that_spreads_them_again() {
    let mut cluster = partitioned(&["a", "b", "c", "d"]);
    block_on(cluster.node("d").move_partition(1, ["a", "b", "c"].map(String::from).into(), LONG)).unwrap();
    // Partition 1 takes several pieces, and comes over the network.
    let large = "x".repeat(700_000);
    let entries = [("a", large.as_str()), ("b", &large), ("g", "2"), ("i/k", "everywhere"), ("z", "3")];
    backup(cluster.node("d"));
    entries.iter().for_each(|(key, value)| drop(cluster.put("a", key, value).unwrap()));
    write(cluster.node("a"), Txn::put_for("alive", "yes", Lifetime::Session)).unwrap();
    let file = backup(cluster.node("d"));
    let lost = |key| (0..30).map(|_| cluster.put("a", key, "later").unwrap().revision).max().unwrap();
    let revisions = entries.map(|(key, _)| lost(key));
    ["a", "b", "c", "d"].iter().for_each(|name| cluster.stop(name));

    let mut other = Cluster::new(&["w", "x", "y", "z"]);
    restore(&file, &other.data_dir("w")).unwrap();
    assert_eq!(code(restore(&file, &other.data_dir("w"))), Code::Invalid);
    let refused = Node::start(other.config("w"), Arc::new(Events::default())).map(drop).unwrap_err();
    assert!(refused.message.contains("This backup has partitions"), "{refused}");
    other.tune = configure_partitions;
    ["w", "x", "y", "z"].iter().for_each(|name| other.start(name));
    let held = |all: &[PartitionStatus]| all.iter().filter(|one| one.servers.contains(&"w".into())).count();
    rest(&other, |all| all.iter().all(|one| one.servers.len() == 3 && !one.pinned) && held(all) >= 2);
    other.settle();
    other.stop("w");
    for ((key, value), revision) in entries.into_iter().zip(revisions) {
        assert!(other.get("z", key).unwrap().is_some_and(|found| found == value), "{key}");
        assert!(other.put("y", key, "new").unwrap().revision > revision);
    }
    eventually("the end of the former sessions", || other.get("z", "alive").unwrap().is_none());
}

#[test]
fn a_restore_that_was_cut_short_or_is_divided_otherwise_serves_nothing() {
    let mut cluster = partitioned(&["a"]);
    ["a", "g", "i/k"].iter().for_each(|key| drop(cluster.put("a", key, "v").unwrap()));
    let file = backup(cluster.node("a"));
    let found = archive::open(&file).control(Op::Verify, Bytes::new()).unwrap();
    assert!(String::from_utf8_lossy(&found).contains("index 3, "), "one write in each of three groups");
    cluster.stop("a");
    let mut other = Cluster::new(&["x"]);
    other.tune = configure_partitions;
    assert_eq!(restore(&file, &other.data_dir("x")).unwrap(), 3_u64.to_le_bytes());
    // What a crash leaves while the last partition is written.
    for late in ["group-0/snapshots", "group-partition-3"] {
        std::fs::remove_dir_all(other.data_dir("x").join(late)).unwrap();
    }
    let refusal = Node::start(other.config("x"), Arc::new(Events::default())).map(drop).unwrap_err();
    assert!(refusal.message.contains("was interrupted"), "{refusal}");

    // Once it was taken for a partitioned store, the directory opened neither with nor without them.
    let mut whole = Cluster::start_all(&["a"]);
    whole.put("a", "h", "right").unwrap();
    assert_eq!(code(block_on(whole.node("a").backup(LONG))), Code::Invalid);
    block_on(whole.node("a").snapshot(LONG)).unwrap();
    whole.stop("a");
    other.wipe("x");
    restore(&crate::restore::backup_of(&whole, "a"), &other.data_dir("x")).unwrap();
    assert_eq!(code(Node::start(other.config("x"), Arc::new(Events::default())).map(drop)), Code::Invalid);
    other.tune = |_| {};
    other.start("x");
    assert_eq!(other.get("x", "h").unwrap().as_deref(), Some("right"));
}
