//! Both storage engines in one cluster, switching between them, and giving disk space back.

use std::path::Path;
use std::sync::Arc;

use quorate_engine::config::MachineKind;
use quorate_engine::datadir::bytes_in;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::offline::Offline;
use quorate_engine::{Code, NodeConfig, Storage, kv, recovery};

use crate::partitions::{configure_partitions, rest, write};
use crate::restore::{backup_of, recover};
use crate::support::status::mentions;
use crate::support::{Cluster, Events, LONG, block_on, code};

const KEYS: u64 = 100;
const PAIRS: [(Storage, Storage); 2] = [(Storage::Sled, Storage::Fjall), (Storage::Fjall, Storage::Sled)];

fn start(cluster: &mut Cluster, name: &str, storage: impl Into<Option<Storage>>) {
    let config = NodeConfig { storage: storage.into(), ..cluster.config(name) };
    cluster.nodes.insert(name.into(), Node::start(config, Arc::new(Events::default())).unwrap());
}

fn engine(data: &Path) -> Storage {
    kv::storage_of(&data.join("group-0/state")).unwrap().unwrap()
}

fn size(data: &Path, part: &str) -> u64 {
    bytes_in(&data.join("group-0").join(part)).unwrap()
}

/// Spread over all partitions.
fn key(number: u64) -> String {
    format!("{}{number}", ["a", "h", "z"][number as usize % 3])
}

/// Text that does not compress.
fn value(number: u64, bytes: usize) -> String {
    let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    std::iter::successors(Some(number), next).take(bytes / 16).map(|state| format!("{state:016x}")).collect()
}

fn fill(cluster: &Cluster, name: &str, bytes: usize) {
    (0..KEYS).for_each(|number| drop(cluster.put(name, &key(number), &value(number, bytes)).unwrap()));
}

fn check(cluster: &Cluster, name: &str, keys: u64, bytes: usize) {
    (0..keys).for_each(|number| cluster.sees(name, &key(number), &value(number, bytes)));
}

/// Compactions copy all the data, so this waits longer than other tests do.
fn eventually(what: &str, holds: impl FnMut() -> bool) {
    assert!(quorate_fixtures::holds_within(LONG * 8, holds), "Timed out waiting for {what}.");
}

fn compact(node: &Node) {
    block_on(node.compact(LONG * 8)).unwrap();
}

fn log_files(data: &Path) -> usize {
    let files = std::fs::read_dir(data.join("group-0/log")).unwrap();
    files.filter(|file| file.as_ref().unwrap().path().extension() == Some("raftlog".as_ref())).count()
}

fn stop_and_verify(cluster: &mut Cluster, name: &str) {
    cluster.stop(name);
    let parts = Offline::open(&cluster.data_dir(name)).unwrap().verify(tempfile::tempdir().unwrap().path());
    assert!(parts.iter().all(|part| part.found.is_ok()), "{parts:#?}");
    assert!(parts.iter().flat_map(|part| &part.found).any(|found| found.contains("matches its digest")), "{parts:#?}");
}

fn agreed_index(node: &Node) -> u64 {
    node.report().agreed_index
}

#[test]
fn a_snapshot_transfers_to_the_other_engine_and_the_digests_agree() {
    for (sender, receiver) in PAIRS {
        let mut cluster = Cluster::new(&["a", "b"]);
        let address = cluster.servers.remove("b").unwrap();
        start(&mut cluster, "a", sender);
        fill(&cluster, "a", 160);
        compact(cluster.node("a"));
        eventually("the purge", || cluster.node("a").inspect().purged.is_some_and(|purged| purged.index >= KEYS));
        cluster.servers.insert("b".into(), address);
        start(&mut cluster, "b", receiver);
        check(&cluster, "b", KEYS, 160);
        cluster.settle();
        let last = write(cluster.node("b"), Txn::delete(key(1))).unwrap().revision;
        eventually("equal digests", || cluster.nodes.values().all(|node| agreed_index(node) >= last));
        assert_eq!(["a", "b"].map(|name| engine(&cluster.data_dir(name))), [sender, receiver]);
    }
}

#[test]
fn backups_and_recovered_directories_open_under_the_other_engine() {
    for (from, to) in PAIRS {
        let mut old = Cluster::new(&["a"]);
        let mut new = Cluster::new(&["a"]);
        start(&mut old, "a", from);
        fill(&old, "a", 160);
        block_on(old.node("a").snapshot(LONG)).unwrap();
        old.stop("a");
        recovery::restore(&backup_of(&old, "a"), &new.data_dir("a"), None).unwrap();
        recover(&old, "a");
        for cluster in [&mut old, &mut new] {
            start(cluster, "a", to);
            cluster.put("a", "new", "v").unwrap();
            check(cluster, "a", KEYS, 160);
            stop_and_verify(cluster, "a");
            assert_eq!(engine(&cluster.data_dir("a")), to);
        }
    }
}

#[test]
fn a_restart_switches_partitions_and_groups_and_no_setting_keeps_the_engine() {
    let mut cluster = Cluster::new(&["a"]);
    cluster.tune = configure_partitions;
    let (sled, fjall) = PAIRS[0];
    for (round, (setting, expected)) in
        (0..).zip([(None, sled), (Some(fjall), fjall), (None, fjall), (Some(sled), sled)])
    {
        start(&mut cluster, "a", setting);
        let config = NodeConfig { group: Some("g".into()), ..cluster.config("a") };
        let group = cluster.node("a").start_group(config, Arc::new(Events::default())).unwrap();
        write(&group, Txn::put("k", "v")).unwrap();
        for number in round * 3..round * 3 + 3 {
            cluster.put("a", &key(number), &value(number, 160)).unwrap();
        }
        check(&cluster, "a", round * 3 + 3, 160);
        cluster.stop("a");
        for place in ["", "group-g", "group-partition-1", "group-partition-3"] {
            assert_eq!(engine(&cluster.data_dir("a").join(place)), expected, "{place} in round {round}");
        }
    }
}

#[test]
fn an_idle_server_gives_the_space_of_deleted_keys_back() {
    const BYTES: usize = 400_000;
    for storage in Storage::ALL {
        let mut cluster = Cluster::new(&["a"]);
        cluster.tune = |config| (config.log_bytes, config.log_keep_entries) = (32 << 20, 50);
        start(&mut cluster, "a", storage);
        fill(&cluster, "a", BYTES);
        block_on(cluster.node("a").snapshot(LONG)).unwrap();
        for number in KEYS / 10..KEYS {
            write(cluster.node("a"), Txn::delete(key(number))).unwrap();
        }
        for (part, percent) in [("snapshots", 16), ("log", 25), ("state", 50)] {
            let limit = KEYS * BYTES as u64 * percent / 100;
            eventually(&format!("{part} shrinking on {storage}"), || size(&cluster.data_dir("a"), part) < limit);
        }
        stop_and_verify(&mut cluster, "a");
        cluster.start("a");
        check(&cluster, "a", KEYS / 10, BYTES);
    }
}

#[test]
fn compaction_covers_all_partitions_and_needs_no_quorum() {
    let mut cluster = Cluster::new(&["a", "b"]);
    cluster.tune = configure_partitions;
    start(&mut cluster, "a", Storage::Fjall);
    start(&mut cluster, "b", Storage::Sled);
    rest(&cluster, |all| all.iter().all(|partition| partition.servers.len() == 2));
    (0..KEYS).for_each(|number| drop(cluster.put("a", &key(number % 3), &value(number % 3, 64_000)).unwrap()));
    let applied = |name, number| cluster.node(name).inspect_partition(number).unwrap().index;
    eventually("replication", || (1..=3).all(|number| applied("a", number) == applied("b", number)));
    cluster.stop("b");

    let node = cluster.node("a");
    eventually("two compactions overlapping", || {
        let [first, second] = [node.compact(LONG * 8), node.compact(LONG * 8)].map(block_on);
        first.unwrap();
        second.inspect_err(|refusal| assert_eq!(refusal.code, Code::Overloaded)).is_err()
    });
    assert_eq!(node.progress(), None);
    eventually("the purges", || {
        let mut replicas = (1..=3).map(|number| node.inspect_partition(number).unwrap());
        replicas.all(|replica| replica.purged.is_some() && replica.purged == replica.snapshot)
    });
    stop_and_verify(&mut cluster, "a");
    ["a", "b"].iter().for_each(|name| cluster.start(name));
    check(&cluster, "a", 3, 64_000);
}

#[test]
fn the_log_is_reused_and_reopened_after_compaction_deleted_its_files() {
    let mut cluster = Cluster::new(&["a"]);
    cluster.tune = |config| config.log_bytes = 1 << 20;
    cluster.start("a");
    // Below `log_bytes`, raft-engine still counts the files as active; above, it has queued them for reuse.
    for bytes in [8_000, 24_000, 16_000] {
        fill(&cluster, "a", bytes);
        compact(cluster.node("a"));
        // An entry after the snapshot may keep a second file.
        eventually("the release", || log_files(&cluster.data_dir("a")) <= 2);
    }
    assert!(!mentions(&cluster.node("a").report(), "os error"));
    fill(&cluster, "a", 4_000);
    stop_and_verify(&mut cluster, "a");
    cluster.start("a");
    check(&cluster, "a", KEYS, 4_000);
}

#[test]
fn the_log_written_before_a_restart_counts_towards_the_next_snapshot() {
    let mut cluster = Cluster::new(&["a"]);
    // A partition's snapshot is due after its third of the log, and each round writes half of that.
    cluster.tune = configure_partitions;
    for _ in 0..3 {
        cluster.nodes.clear();
        cluster.start("a");
        (0..20).for_each(|_| drop(cluster.put("a", "a", &value(0, 35_000)).unwrap()));
    }
    eventually("a snapshot", || cluster.node("a").inspect_partition(1).unwrap().snapshot.is_some());
}

#[test]
fn other_state_machines_refuse_a_storage_engine_and_compaction() {
    let mut cluster = Cluster::new(&["a"]);
    cluster.tune = |config| config.machine = MachineKind::Hosted;
    assert_eq!(code(NodeConfig { storage: Some(Storage::Sled), ..cluster.config("a") }.validate()), Code::Invalid);
    cluster.start("a");
    assert_eq!(code(block_on(cluster.node("a").compact(LONG))), Code::Invalid);
}
