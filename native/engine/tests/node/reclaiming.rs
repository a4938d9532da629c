//! Getting disk space back, and surviving without any, on real file systems.

mod last_resorts;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_engine::datadir::bytes_in;
use quorate_engine::kv::KvMachine;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::Node;
use quorate_engine::partitions::{Layout, SplitOptions};
use quorate_engine::session::Consistency;
use quorate_engine::{Code, NodeConfig, Storage};

use crate::partitions::{configure_partitions, rest};
use crate::support::small_volume::SmallVolume;
use crate::support::status::mentions;
use crate::support::store::command;
use crate::support::{Cluster, Events, LONG, block_on};

const MIB: u64 = 1 << 20;
const VALUE_BYTES: u64 = 64 << 10;
const ENGINES: [Storage; 2] = [Storage::Sled, Storage::Fjall];

fn start(cluster: &mut Cluster, name: &str, storage: Storage, volume: &SmallVolume) {
    let data_dir = volume.path.join("data");
    let disk_reserve_bytes = Some(4 * MIB);
    let config = NodeConfig { storage: Some(storage), data_dir, disk_reserve_bytes, ..cluster.config(name) };
    cluster.nodes.insert(name.into(), Node::start(config, Arc::new(Events::default())).unwrap());
}

/// Spread over all partitions.
fn key(number: u64) -> String {
    format!("{}{number}", ["a", "h", "z"][number as usize % 3])
}

/// Text that hardly compresses. Test programs are not optimised, so an iterator over its bytes would be slow.
fn value(number: u64) -> String {
    let mut state = number;
    let mut bytes = vec![0; VALUE_BYTES as usize];
    for word in bytes.as_chunks_mut().0 {
        *word = (state & 0x7f7f_7f7f_7f7f_7f7f).to_le_bytes();
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
    }
    String::from_utf8(bytes).unwrap()
}

/// Sizes the file `filler` so that `bytes` are free.
fn leave_free(volume: &SmallVolume, bytes: u64) {
    fs::File::create(volume.path.join("filler")).unwrap();
    fs::write(volume.path.join("filler"), vec![1; (volume.free_bytes() - bytes) as usize]).unwrap();
}

fn put_all(cluster: &Cluster, name: &str, numbers: Range<u64>) {
    numbers.for_each(|number| drop(cluster.put(name, &key(number), &value(number)).unwrap()));
}

fn delete(node: &Node, numbers: impl Iterator<Item = u64>) {
    let sent: Vec<_> = numbers.map(|number| node.write(command(&Txn::delete(key(number))), LONG * 4)).collect();
    sent.into_iter().for_each(|answer| drop(block_on(answer).unwrap()));
}

#[track_caller]
fn eventually(node: &Node, what: &str, holds: impl FnMut() -> bool) {
    assert!(quorate_fixtures::holds_within(LONG * 4, holds), "Timed out waiting for {what}: {}", node.status());
}

fn set_aside(data: &Path) -> usize {
    let names = fs::read_dir(data.join("group-0")).unwrap().map(|item| item.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with("state.")).count()
}

fn deletes_give_space_back(storage: Storage, tune: fn(&mut NodeConfig)) {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = Cluster::new(&["a"]);
    let keys = 160;
    cluster.tune = tune;
    start(&mut cluster, "a", storage, &volume);
    put_all(&cluster, "a", 0..keys);
    cluster.stop("a");
    // Less than the reserve, and half of the data that will remain.
    volume.fill("filler");
    volume.give_back("filler", 3 * MIB);
    start(&mut cluster, "a", storage, &volume);
    let node = cluster.node("a");
    // Scattered, so that no file dies as a whole.
    let is_kept = |number: &u64| number % 5 < 3;
    delete(node, (0..keys).filter(|number| !is_kept(number)));
    for number in keys..keys + 16 {
        eventually(node, "a write", || match cluster.put("a", &key(number), &value(number)) {
            Err(failure) if failure.code == Code::NoSpace => false,
            written => written.map(|_| true).unwrap(),
        });
    }
    eventually(node, "a write", || cluster.put("a", "after", "v").is_ok());
    eventually(node, "a compaction", || match block_on(node.compact(LONG * 4)) {
        // An automatic one is running, or the free space has shrunk between its measurement and the snapshot.
        Err(failure) if failure.code == Code::Overloaded || failure.message.starts_with("A snapshot needs") => false,
        compacted => compacted.map(|_| true).unwrap(),
    });
    cluster.stop("a");
    // Snapshot and log must be complete again.
    assert!(volume.free_bytes() > 5 * MIB);
    fs::remove_dir_all(volume.path.join("data/group-0/state")).unwrap();
    start(&mut cluster, "a", storage, &volume);
    cluster.sees("a", "after", "v");
    (0..keys).filter(is_kept).for_each(|number| cluster.sees("a", &key(number), &value(number)));
    assert_eq!(cluster.get("a", &key(4)).unwrap(), None);
}

#[test]
fn deletes_give_space_back_although_no_copy_fits_with_sled() {
    deletes_give_space_back(Storage::Sled, |_| {});
}

#[test]
fn deletes_give_space_back_although_no_copy_fits_with_fjall() {
    deletes_give_space_back(Storage::Fjall, |_| {});
}

#[test]
fn deletes_give_space_back_in_partitions() {
    deletes_give_space_back(Storage::Fjall, configure_partitions);
}

/// Restarts a server with `free_at_start` bytes, if given, and has `take_space` run once its log is being written.
fn unstored_deletes_give_space_back(free_at_start: Option<u64>, take_space: fn(&SmallVolume)) {
    for storage in ENGINES {
        let Some(volume) = SmallVolume::new(80) else { return };
        let mut cluster = Cluster::new(&["a"]);
        start(&mut cluster, "a", storage, &volume);
        put_all(&cluster, "a", 0..160);
        cluster.stop("a");
        free_at_start.into_iter().for_each(|bytes| leave_free(&volume, bytes));
        start(&mut cluster, "a", storage, &volume);
        let node = cluster.node("a");
        eventually(node, "a read", || cluster.get("a", "k").is_ok());
        take_space(&volume);
        delete(node, 40..160);
        eventually(node, "a write", || cluster.put("a", "after", "v").is_ok());
        eventually(node, "the end of the problems", || node.report().problem.is_none());
        (0..40).for_each(|number| cluster.sees("a", &key(number), &value(number)));
    }
}

#[test]
fn deletes_give_space_back_although_the_store_has_no_space_for_them() {
    // Enough for the log, but less than the store leaves to it.
    unstored_deletes_give_space_back(None, |volume| leave_free(volume, MIB));
}

/// sled's first checkpoint needed a block for its mark. So the last resort failed for ever if the log had taken the
/// last free one, and had no spare files to delete.
#[test]
fn deletes_give_space_back_although_not_a_byte_is_free() {
    unstored_deletes_give_space_back(Some(2 * MIB), |volume| volume.fill("filler"));
}

#[test]
fn a_voter_does_not_pause_while_the_quorum_needs_it() {
    let Some(volume) = SmallVolume::new(80) else { return };
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    ["a", "b"].into_iter().for_each(|name| cluster.start(name));
    start(&mut cluster, "c", Storage::Sled, &volume);
    cluster.settle();
    put_all(&cluster, "a", 0..160);
    cluster.sees("c", &key(159), &value(159));
    cluster.stop("c");
    start(&mut cluster, "c", Storage::Sled, &volume);
    cluster.stop("b");
    cluster.sees("c", &key(159), &value(159));
    volume.fill("filler");
    volume.give_back("filler", 3 * MIB);
    delete(cluster.node("a"), 100..160);
    let compact = |cluster: &Cluster| block_on(cluster.node("c").compact(LONG * 4));
    eventually(cluster.node("c"), "the deletes", || cluster.get("c", &key(159)) == Ok(None));
    let refused = compact(&cluster).unwrap_err();
    assert!(refused.message.contains("the quorum needs it"), "{refused}");
    cluster.start("b");
    eventually(cluster.node("c"), "a compaction", || compact(&cluster).is_ok());
}

#[test]
fn a_server_that_is_short_reclaims_overwritten_data_once_and_then_rests() {
    let mut cluster = Cluster::new(&["a"]);
    cluster.start("a");
    (0..64).for_each(|round| drop(cluster.put("a", "k", &value(round)).unwrap()));
    cluster.stop("a");
    cluster.tune = |config| config.disk_reserve_bytes = Some(1 << 60);
    cluster.start("a");
    let node = cluster.node("a");
    let log = cluster.data_dir("a").join("group-0/log");
    let in_use = || {
        let files = fs::read_dir(&log).unwrap().map(|file| file.unwrap().path());
        files.filter(|file| file.extension() == Some("raftlog".as_ref())).count()
    };
    eventually(node, "the purge", || in_use() == 1);
    let snapshots = || fs::read_dir(log.with_file_name("snapshots")).unwrap().map(|file| file.unwrap().file_name());
    let before: Vec<_> = snapshots().collect();
    delete(node, 0..1);
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(snapshots().collect::<Vec<_>>(), before);
    cluster.sees("a", "k", &value(63));
}

#[test]
fn a_disk_that_another_program_has_filled_stays_readable_and_recovers() {
    for storage in ENGINES {
        let Some(volume) = SmallVolume::new(40) else { return };
        let mut cluster = Cluster::new(&["a"]);
        start(&mut cluster, "a", storage, &volume);
        put_all(&cluster, "a", 0..40);
        let node = cluster.node("a");
        // The store writes a second after a change, and has no space then.
        volume.fill("filler");
        let refused = block_on(node.snapshot(LONG)).unwrap_err();
        assert!(refused.code == Code::Io && refused.message.contains("add at least"), "{refused}");
        eventually(node, "the report", || {
            mentions(&node.report(), "No space left") || mentions(&node.report(), "full")
        });
        std::thread::sleep(Duration::from_secs(2));
        (0..40).for_each(|number| cluster.sees("a", &key(number), &value(number)));
        volume.give_back("filler", u64::MAX);
        eventually(node, "a write", || cluster.put("a", "after", "v").is_ok());
        block_on(node.snapshot(LONG)).unwrap();
        eventually(node, "the end of the problems", || node.report().problem.is_none());
        assert_eq!(set_aside(&volume.path.join("data")), 0);
    }
}

fn a_small_disk_recovers(storage: Storage, mib: u64, tune: fn(&mut NodeConfig)) {
    let Some(volume) = SmallVolume::new(mib) else { return };
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    cluster.tune = tune;
    ["a", "b"].into_iter().for_each(|name| cluster.start(name));
    start(&mut cluster, "c", storage, &volume);
    cluster.settle();
    block_on(cluster.node("a").transfer_leader("a", LONG)).unwrap();
    cluster.put("a", "precious", "v").unwrap();
    cluster.sees("c", "precious", "v");
    let small = cluster.node("c");
    // The log can take the whole disk before the store writes anything.
    // Without partitions, this is also more than both of its layers hold.
    let count = if small.partitions().is_empty() { 640 } else { 480 };
    put_all(&cluster, "a", 0..count);
    eventually(small, "the report", || mentions(&small.report(), "Delete data, or add at least"));
    if small.partitions().is_empty() {
        eventually(small, "the way out", || mentions(&small.report(), "another member's state needs"));
    }
    eventually(small, "a local read", || cluster.get_within("c", "precious", Consistency::Local, LONG).is_ok());
    assert!(small.index() < cluster.node("a").index() || !small.partitions().is_empty());
    delete(cluster.node("a"), 20..count);
    cluster.put("a", "after", "v").unwrap();
    let caught_up = || matches!(cluster.get_within("c", "after", Consistency::Local, LONG), Ok(Some(_)));
    eventually(small, "its recovery", caught_up);
    // A replica that is still catching up can fill the disk again. Reads do not show that: another one serves them.
    for partition in small.partitions() {
        let applied = |node: &Node| node.inspect_partition(partition.number).map(|replica| replica.next_log_index);
        let target = cluster.nodes.values().filter_map(applied).max();
        eventually(small, "the recovery of a partition", || applied(small) >= target);
    }
    (0..20).for_each(|number| cluster.sees("c", &key(number), &value(number)));
    assert_eq!(set_aside(&volume.path.join("data")), 0);
    // Its report can be a second old, and the leaders have another second to learn that it has space.
    let mut last_problem = Instant::now();
    eventually(small, "room for writes", || {
        if small.report().problem.is_some() {
            last_problem = Instant::now();
        }
        last_problem.elapsed() >= Duration::from_secs(2)
    });
    cluster.stop("b");
    (0..3).for_each(|number| drop(cluster.put("a", &key(number), "last").unwrap()));
}

#[test]
fn a_small_disk_recovers_from_deletes_that_it_could_not_log_with_sled() {
    a_small_disk_recovers(Storage::Sled, 24, |_| {});
}

#[test]
fn a_small_disk_recovers_from_deletes_that_it_could_not_log_with_fjall() {
    a_small_disk_recovers(Storage::Fjall, 24, |_| {});
}

#[test]
fn a_small_disk_recovers_with_partitions() {
    a_small_disk_recovers(Storage::Sled, 32, configure_partitions);
}

/// Release 0.4.0 set its store aside when the disk was full, and then had no space for a new one.
#[test]
fn a_store_that_was_set_aside_makes_way_unless_it_may_be_the_last_copy() {
    let Some(volume) = SmallVolume::new(24) else { return };
    let mut cluster = Cluster::new(&["a"]);
    let group = volume.path.join("data/group-0");
    start(&mut cluster, "a", Storage::Sled, &volume);
    put_all(&cluster, "a", 0..10);
    block_on(cluster.node("a").compact(LONG * 4)).unwrap();
    cluster.stop("a");
    fs::rename(group.join("state"), group.join("state.corrupt-1")).unwrap();
    fs::rename(group.join("snapshots"), group.join("lost")).unwrap();
    volume.fill("data/group-0/state.corrupt-1/more");
    let config = NodeConfig { data_dir: volume.path.join("data"), ..cluster.config("a") };
    drop(Node::start(config, Arc::new(Events::default())));
    assert!(bytes_in(&group.join("state.corrupt-1")).unwrap() > 10 * MIB);
    fs::rename(group.join("lost"), group.join("snapshots")).unwrap();
    volume.fill("data/group-0/state.corrupt-1/more");
    start(&mut cluster, "a", Storage::Sled, &volume);
    (0..10).for_each(|number| cluster.sees("a", &key(number), &value(number)));
    assert_eq!(set_aside(&volume.path.join("data")), 0);
}

/// sled took the index snapshot that it could not finish for damage at its next start.
#[test]
fn a_store_that_is_opened_without_space_is_not_damaged() {
    for storage in ENGINES {
        let Some(volume) = SmallVolume::new(24) else { return };
        let mut cluster = Cluster::new(&["a"]);
        let state = volume.path.join("data/group-0/state");
        start(&mut cluster, "a", storage, &volume);
        put_all(&cluster, "a", 0..10);
        cluster.stop("a");
        volume.fill("filler");
        for more in [0, 4 << 10, 4 << 10, 64 << 10, 8 * MIB] {
            volume.give_back("filler", more);
            match KvMachine::open_verified(&state) {
                Ok((machine, reader)) => assert_eq!((machine.was_reset(), reader.entries() >= 10), (None, true)),
                Err(failure) => assert!(failure.code == Code::Io && more < MIB, "{failure}"),
            }
        }
        assert_eq!(set_aside(&volume.path.join("data")), 0);
    }
}

#[test]
fn a_split_without_space_for_its_copy_is_abandoned() {
    let mut cluster = Cluster::start_all(&["a"]);
    put_all(&cluster, "a", 0..3);
    cluster.stop("a");
    cluster.tune = |config| config.disk_reserve_bytes = Some(1 << 60);
    cluster.start("a");
    let node = cluster.node("a");
    eventually(node, "the shortage", || mentions(&node.report(), "nearly full"));
    let options = SplitOptions { force: true, ..SplitOptions::default() };
    let refused = block_on(node.split(b"h".to_vec(), options, LONG * 2)).unwrap_err();
    assert!(refused.message.contains("no room for the copy. Delete data or add"), "{refused}");
    (0..3).for_each(|number| cluster.sees("a", &key(number), &value(number)));
}

#[test]
fn a_partition_is_not_moved_to_a_server_without_space() {
    let cluster = Cluster::start_tuned(&["a", "b"], |config| {
        config.partitions = Some(Layout { replicas: 1, split_keys: Vec::new(), everywhere: Vec::new() });
        config.disk_reserve_bytes = (config.name == "b").then_some(1 << 60);
    });
    let node = cluster.node("a");
    let move_to = |server: &str| block_on(node.move_partition(1, vec![server.into()], LONG * 2));
    rest(&cluster, |all| !all.is_empty());
    move_to("a").unwrap();
    put_all(&cluster, "a", 0..1);
    eventually(node, "its only replica", || cluster.node("b").inspect_partition(1).is_none());
    let refused = move_to("b").unwrap_err();
    assert!(refused.code == Code::Invalid && refused.message.contains("no room for partition 1"), "{refused}");
}
