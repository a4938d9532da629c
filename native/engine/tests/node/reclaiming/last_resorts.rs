//! What a replica guarantees when it deletes a copy of its data before it writes the next one.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::codec::Reader;
use quorate_engine::datadir::bytes_in;
use quorate_engine::kv::KvMachine;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::{self, Node};
use quorate_engine::session::{Consistency, Kind, Op, Polled, Queue, Session};
use quorate_engine::{Code, Failure, NodeConfig, Storage};

use super::{MIB, delete, eventually, key, leave_free, put_all, start, value};
use crate::support::small_volume::SmallVolume;
use crate::support::status::mentions;
use crate::support::store::command;
use crate::support::{Cluster, Events, LONG, block_on, copy, id};

/// Too few for a snapshot. The last 14 are in the current log file, which a snapshot cannot free.
const KEYS: u64 = 110;

/// As many as that, so that only the store has something to gain. Scattered, so that sled does not free them itself.
fn is_deleted(number: &u64) -> bool {
    number.is_multiple_of(8)
}

fn replica(volume: &SmallVolume) -> PathBuf {
    volume.path.join("data/group-0")
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

fn config(cluster: &Cluster, name: &str, volume: &SmallVolume, reserve_mib: u64) -> NodeConfig {
    let data_dir = volume.path.join("data");
    let disk_reserve_bytes = Some(reserve_mib * MIB);
    NodeConfig { data_dir, disk_reserve_bytes, ..cluster.config(name) }
}

/// Starts `name` again, short of space: a snapshot of its keys fits, but a copy of its store does not.
fn restart_short(cluster: &mut Cluster, name: &str, volume: &SmallVolume) {
    cluster.sees(name, &key(KEYS - 1), &value(KEYS - 1));
    cluster.stop(name);
    leave_free(volume, 16 * MIB);
    let node = Node::start(config(cluster, name, volume, 24), Arc::new(Events::default())).unwrap();
    cluster.nodes.insert(name.into(), node);
    eventually(cluster.node(name), "a read", || cluster.get(name, "k").is_ok());
}

fn single_server(volume: &SmallVolume) -> Cluster {
    let mut cluster = Cluster::new(&["a"]);
    start(&mut cluster, "a", Storage::Sled, volume);
    put_all(&cluster, "a", 0..KEYS);
    cluster
}

fn state_bytes(volume: &SmallVolume) -> u64 {
    bytes_in(&replica(volume).join("state")).unwrap()
}

/// Whether the store, which had `before` bytes, is complete again without the deleted values.
fn is_rebuilt(volume: &SmallVolume, before: u64) -> bool {
    (6 * MIB..before - MIB / 2).contains(&state_bytes(volume))
}

/// Waits for an automatic compaction to finish.
fn compact(node: &Node) -> Result<(), Failure> {
    let mut outcome = Ok(());
    eventually(node, "a compaction", || {
        outcome = block_on(node.compact(LONG * 4)).map(drop);
        !outcome.as_ref().is_err_and(|failure| failure.code == Code::Overloaded)
    });
    outcome
}

fn has_kept_keys(cluster: &Cluster, name: &str) {
    (0..KEYS).filter(|number| !is_deleted(number)).for_each(|number| cluster.sees(name, &key(number), &value(number)));
}

#[test]
fn a_rebuild_of_the_store_frees_space() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = single_server(&volume);
    restart_short(&mut cluster, "a", &volume);
    let node = cluster.node("a");
    let before = state_bytes(&volume);
    let free = volume.free_bytes();
    delete(node, (0..KEYS).filter(is_deleted));
    eventually(node, "the rebuild", || is_rebuilt(&volume, before) && cluster.get("a", &key(0)) == Ok(None));
    has_kept_keys(&cluster, "a");
    assert_eq!(files(&replica(&volume).join("snapshots"), "snap").len(), 1, "it replayed the deleted values");
    assert_eq!(files(&replica(&volume).join("log"), "reserved"), [] as [PathBuf; 0]);
    eventually(node, "more free space", || volume.free_bytes() > free + MIB / 2);
}

#[test]
fn a_start_that_finishes_a_rebuild_creates_no_spare_log_files() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = single_server(&volume);
    block_on(cluster.node("a").snapshot(LONG)).unwrap();
    cluster.stop("a");
    let spare_files = || files(&replica(&volume).join("log"), "reserved");
    spare_files().iter().for_each(|spare| fs::remove_file(spare).unwrap());
    fs::remove_dir_all(replica(&volume).join("state")).unwrap();
    leave_free(&volume, 20 * MIB);
    start(&mut cluster, "a", Storage::Sled, &volume);
    eventually(cluster.node("a"), "a read", || cluster.get("a", "k").is_ok());
    assert_eq!(spare_files(), [] as [PathBuf; 0]);
}

/// Returns its id.
fn begin_streamed_backup(server: &dyn Session) -> u64 {
    let ticket = server.submit(Kind::Backup, vec![1].into(), LONG).unwrap();
    let mut out = vec![0; 1 << 16];
    loop {
        let Polled::Bytes(bytes) = server.poll(Queue::Events, &mut out, 0, LONG) else { panic!("no records") };
        let mut records = Reader::new(Bytes::copy_from_slice(&out[..bytes]));
        while records.remaining() > 0 {
            let mut record = Reader::new(records.bytes().unwrap());
            if record.u8().unwrap() == 1 && record.u64().unwrap() == ticket {
                let status = record.u8();
                let _index = record.u64();
                let streamed = record.u8();
                assert_eq!((status, streamed), (Ok(0), Ok(0)));
                return record.u64().unwrap();
            }
        }
    }
}

#[test]
fn a_rebuild_of_the_store_waits_for_a_backup() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = single_server(&volume);
    cluster.stop("a");
    leave_free(&volume, 16 * MIB);
    let server = node::start(config(&cluster, "a", &volume, 24)).unwrap();
    let before = state_bytes(&volume);
    let status = || String::from_utf8(server.control(Op::Status, Bytes::new()).unwrap()).unwrap();
    let await_status =
        |text: &str| assert!(quorate_fixtures::holds_within(LONG, || status().contains(text)), "{}", status());
    await_status("nearly full");
    let backup = begin_streamed_backup(server.as_ref());
    for number in (0..KEYS).filter(is_deleted) {
        server.submit(Kind::Command, command(&Txn::delete(key(number))), LONG).unwrap();
    }
    await_status("A backup is reading the store");
    let mut read = 0_u64;
    loop {
        let request = [backup, read].map(u64::to_le_bytes).concat();
        match server.control(Op::ReadBackup, request.into()).unwrap().len() {
            0 => break,
            bytes => read += bytes as u64,
        }
    }
    assert!(read > KEYS * value(0).len() as u64);
    assert!(quorate_fixtures::holds_within(LONG * 4, || is_rebuilt(&volume, before)), "{}", status());
    server.close();
}

#[test]
fn members_take_turns() {
    let (Some(b), Some(c)) = (SmallVolume::new(80), SmallVolume::new(80)) else { return };
    // The quorum could do without both.
    let mut cluster = Cluster::new(&["a", "b", "c", "d", "e"]);
    ["a", "d", "e"].into_iter().for_each(|name| cluster.start(name));
    start(&mut cluster, "b", Storage::Sled, &b);
    start(&mut cluster, "c", Storage::Sled, &c);
    cluster.settle();
    put_all(&cluster, "a", 0..KEYS);
    restart_short(&mut cluster, "b", &b);
    restart_short(&mut cluster, "c", &c);
    // A handover would keep the two apart by itself.
    eventually(cluster.node("a"), "its election", || block_on(cluster.node("a").transfer_leader("a", LONG)).is_ok());
    let before = [&b, &c].map(state_bytes);
    delete(cluster.node("a"), (0..KEYS).filter(is_deleted));
    let is_out = |volume| state_bytes(volume) < 6 * MIB;
    eventually(cluster.node("b"), "both rebuilds", || {
        assert!(!(is_out(&b) && is_out(&c) && is_out(&b)), "both are out of service");
        is_rebuilt(&b, before[0]) && is_rebuilt(&c, before[1])
    });
}

fn damage(path: &Path) {
    File::options().write(true).open(path).unwrap().write_all_at(&[0xff; 256 << 10], 256 << 10).unwrap();
}

fn damage_values(state: &Path) {
    let values = fs::read_dir(state.join("values")).unwrap().map(|file| file.unwrap().path());
    damage(&values.max_by_key(|path| path.metadata().unwrap().len()).unwrap());
}

#[test]
fn the_store_is_kept_if_the_log_is_damaged() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = single_server(&volume);
    cluster.stop("a");
    start(&mut cluster, "a", Storage::Sled, &volume);
    let node = cluster.node("a");
    delete(node, (0..KEYS).filter(is_deleted));
    damage(&files(&replica(&volume).join("log"), "raftlog").into_iter().min().unwrap());
    // Too little for a new snapshot, which would repair it.
    leave_free(&volume, 2 * MIB);
    eventually(node, "the refusal", || {
        compact(node).is_err_and(|failure| failure.message.contains("The store was kept"))
            || mentions(&node.report(), "The store was kept")
    });
    has_kept_keys(&cluster, "a");
}

#[test]
fn the_log_is_kept_if_the_store_is_damaged() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = single_server(&volume);
    let state = replica(&volume).join("state");
    cluster.stop("a");
    start(&mut cluster, "a", Storage::Sled, &volume);
    delete(cluster.node("a"), (0..KEYS).filter(is_deleted));
    // These give a new snapshot something to gain.
    (0..3).for_each(|_| put_all(&cluster, "a", 105..KEYS));
    damage_values(&state);
    leave_free(&volume, 5 * MIB);
    // Whether it fails depends on who finds the damage first.
    drop(compact(cluster.node("a")));
    cluster.stop("a");
    fs::remove_dir_all(state).unwrap();
    volume.give_back("filler", u64::MAX);
    start(&mut cluster, "a", Storage::Sled, &volume);
    has_kept_keys(&cluster, "a");
}

/// The store stayed in service, and each further last resort found the same damage.
#[test]
fn a_store_fails_once_a_last_resort_has_found_it_damaged() {
    let mut cluster = Cluster::start_all(&["a"]);
    put_all(&cluster, "a", 0..16);
    cluster.stop("a");
    let state = cluster.data_dir("a").join("group-0/state");
    let (_machine, store) = KvMachine::open(&state).unwrap();
    damage_values(&state);
    assert_eq!(store.verify_durable(|_| Ok(())).unwrap_err().code, Code::Corrupt);
    assert!(!store.is_readable());
}

/// The server paused every three seconds, each time with an election, for an attempt that could not succeed.
#[test]
fn a_last_resort_that_lacks_space_waits_for_more() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = Cluster::new(&["a"]);
    let state = replica(&volume).join("state");
    let early_state = cluster.data_dir("early");
    start(&mut cluster, "a", Storage::Sled, &volume);
    put_all(&cluster, "a", 0..1);
    cluster.stop("a");
    copy(&state, &early_state);
    start(&mut cluster, "a", Storage::Sled, &volume);
    put_all(&cluster, "a", 1..KEYS);
    cluster.stop("a");
    // As after a crash: only the log has the data, so none of it may be deleted before there is a snapshot.
    fs::remove_dir_all(&state).unwrap();
    copy(&early_state, &state);
    leave_free(&volume, 2 * MIB);
    start(&mut cluster, "a", Storage::Sled, &volume);
    let node = cluster.node("a");
    eventually(node, "a read", || cluster.get("a", "k").is_ok());
    let term = node.report().term;
    delete(node, 32..KEYS);
    eventually(node, "the first attempt", || node.report().term > term);
    std::thread::sleep(Duration::from_secs(8));
    // One more if the first began before the last delete.
    assert!(node.report().term <= term + 2, "{}", node.status());
    volume.give_back("filler", 5 * MIB);
    eventually(node, "a write", || cluster.put("a", "after", "v").is_ok());
    (0..32).for_each(|number| cluster.sees("a", &key(number), &value(number)));
}

/// Stops `c` with a log that has taken its whole disk and an empty store. The others have deleted all but 20 keys.
fn log_without_store(storage: Storage, volume: &SmallVolume) -> Cluster {
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    // Large enough that no snapshot is due.
    cluster.tune = |config| config.log_bytes = 16 * MIB;
    ["a", "b"].into_iter().for_each(|name| cluster.start(name));
    start(&mut cluster, "c", storage, volume);
    cluster.settle();
    put_all(&cluster, "a", 0..200);
    cluster.sees("c", &key(199), &value(199));
    cluster.stop("c");
    delete(cluster.node("a"), 20..200);
    cluster.put("a", "after", "v").unwrap();
    cluster.sees("b", "after", "v");
    fs::remove_dir_all(replica(volume).join("state")).unwrap();
    files(&replica(volume).join("log"), "reserved").iter().for_each(|spare| fs::remove_file(spare).unwrap());
    leave_free(volume, 2 * MIB);
    cluster
}

fn recovers(cluster: &Cluster, volume: &SmallVolume) {
    let node = cluster.node("c");
    eventually(node, "its recovery", || node.report().problem.is_none() && volume.free_bytes() > 5 * MIB);
    cluster.sees("c", "after", "v");
    (0..20).for_each(|number| cluster.sees("c", &key(number), &value(number)));
    assert!(!replica(volume).join("fetching").exists());
}

#[test]
fn a_log_that_has_taken_the_whole_disk_makes_way_for_a_snapshot() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = log_without_store(Storage::Sled, &volume);
    start(&mut cluster, "c", Storage::Sled, &volume);
    recovers(&cluster, &volume);
    cluster.stop("b");
    eventually(cluster.node("c"), "a write", || cluster.put("c", "last", "v").is_ok());
}

#[test]
fn a_replica_deletes_only_what_a_quorum_has_and_then_waits_for_its_snapshot_across_a_restart() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = log_without_store(Storage::Fjall, &volume);
    let log_bytes = || bytes_in(&replica(&volume).join("log")).unwrap();
    // Nobody can write a snapshot.
    let snapshots = ["a", "b"].map(|name| cluster.data_dir(name).join("group-0/snapshots"));
    let block = |dir: &PathBuf| {
        fs::rename(dir, dir.with_extension("away")).unwrap();
        File::create(dir).unwrap();
    };
    cluster.stop("b");
    block(&snapshots[0]);
    start(&mut cluster, "c", Storage::Fjall, &volume);
    let before = id(cluster.node("c"));
    eventually(cluster.node("c"), "the shortage", || mentions(&cluster.node("c").report(), "No space left"));
    // Longer than it waits before it asks the others.
    std::thread::sleep(Duration::from_secs(6));
    assert!(log_bytes() > 12 * MIB);
    cluster.stop("c");
    cluster.start("b");
    block(&snapshots[1]);
    // The leader refuses it until it has learned of the space on `b`.
    eventually(cluster.node("b"), "a write", || cluster.put("b", "newer", "v").is_ok());
    start(&mut cluster, "c", Storage::Fjall, &volume);
    eventually(cluster.node("c"), "the purge", || log_bytes() < 5 * MIB);
    cluster.stop("c");
    cluster.stop("b");
    start(&mut cluster, "c", Storage::Fjall, &volume);
    let node = cluster.node("c");
    eventually(node, "the report", || mentions(&node.report(), "has deleted its data to make room"));
    assert_eq!(node.leader(), None);
    let local = cluster.get_within("c", &key(0), Consistency::Local, Duration::from_millis(500));
    assert!(local.is_err(), "its store looks empty");
    fs::remove_file(&snapshots[0]).unwrap();
    fs::rename(snapshots[0].with_extension("away"), &snapshots[0]).unwrap();
    // With `b` down, this needs its vote.
    eventually(node, "a write", || cluster.put("c", "last", "v").is_ok());
    assert_eq!((id(node), cluster.get("c", "newer").unwrap().as_deref()), (before, Some("v")));
    (0..20).for_each(|number| cluster.sees("c", &key(number), &value(number)));
}

/// As after a replacement of snapshot and log whose space was taken by another partition, or by another program.
#[test]
fn a_replica_without_room_for_its_missing_snapshot_takes_another_members() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    ["a", "b"].into_iter().for_each(|name| cluster.start(name));
    start(&mut cluster, "c", Storage::Sled, &volume);
    cluster.settle();
    put_all(&cluster, "a", 0..240);
    cluster.sees("c", &key(239), &value(239));
    compact(cluster.node("c")).unwrap();
    cluster.stop("c");
    delete(cluster.node("a"), 20..240);
    cluster.put("a", "after", "v").unwrap();
    cluster.sees("b", "after", "v");
    files(&replica(&volume).join("snapshots"), "snap").iter().for_each(|file| fs::remove_file(file).unwrap());
    // Less than the snapshot needs, but so much more than the reserve that the server is not short of space.
    leave_free(&volume, 14 * MIB);
    let node = Node::start(config(&cluster, "c", &volume, 1), Arc::new(Events::default())).unwrap();
    cluster.nodes.insert("c".into(), node);
    eventually(cluster.node("c"), "the report", || mentions(&cluster.node("c").report(), "A snapshot needs"));
    recovers(&cluster, &volume);
}
