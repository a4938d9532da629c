//! Revisions never repeat across restore and recover, and reads wait while the store is being loaded.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_engine::datadir;
use quorate_engine::error::Code;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::{Event, GetAnswer, Read};
use quorate_engine::recovery::restore;
use quorate_engine::session::Consistency;

use crate::restore::{backup_of, recover};
use crate::support::status::mentions;
use crate::support::{Cluster, LONG, block_on, code, eventually};

#[derive(Default)]
struct Seen(Mutex<Vec<Vec<u8>>>);

impl WatchSink for Seen {
    fn event(&self, event: Vec<u8>) -> bool {
        self.0.lock().push(event);
        true
    }
}

fn write(cluster: &Cluster, name: &str) -> u64 {
    cluster.put(name, "k", "v").unwrap().revision
}

fn backup(cluster: &Cluster) -> PathBuf {
    block_on(cluster.node("a").snapshot(LONG)).unwrap();
    backup_of(cluster, "a")
}

fn restored(backup: &Path, revision: Option<u64>) -> Cluster {
    let mut cluster = Cluster::new(&["a"]);
    restore(backup, &cluster.data_dir("a"), revision).unwrap();
    cluster.start("a");
    cluster
}

#[test]
fn every_restore_is_ahead_of_all_before_it_and_compacts_their_watches() {
    let original = Cluster::start_all(&["a"]);
    write(&original, "a");
    let older = backup(&original);
    let second = restored(&older, None);
    write(&second, "a");
    let newer = backup(&second);
    let mut last = write(&second, "a");
    for file in [&newer, &newer, &older, &older] {
        let cluster = restored(file, None);
        let first = write(&cluster, "a");
        assert!(last < first && first < 1 << 53, "{first} after {last}");
        let seen = Arc::new(Seen::default());
        cluster.node("a").watch(last + 1, true, b"k", seen.clone()).unwrap();
        assert_eq!(seen.0.lock()[0], Event::Compacted { oldest: first }.encode());
        last = write(&cluster, "a");
    }
}

#[test]
fn a_survivor_that_lagged_skips_the_lost_revisions_and_so_does_every_replica() {
    let mut cluster = Cluster::start_all(&["a", "b", "c"]);
    cluster.put("a", "kept", "v").unwrap();
    cluster.stop("a");
    let lost = (0..5).map(|_| write(&cluster, "b")).max().unwrap();
    ["b", "c"].iter().for_each(|name| cluster.stop(name));
    let state = cluster.data_dir("a").join("group-0/state");
    fs::remove_dir_all(&state).unwrap();
    recover(&cluster, "a");
    cluster.start("a");
    let first = write(&cluster, "a");
    assert!(first > lost, "{first} after {lost}");

    cluster.stop("a");
    fs::remove_dir_all(&state).unwrap();
    cluster.wipe("b");
    ["a", "b"].iter().for_each(|name| cluster.start(name));
    cluster.settle();
    cluster.sees("b", "kept", "v");
    assert_eq!([write(&cluster, "a"), write(&cluster, "b")], [first + 1, first + 2]);
}

#[test]
fn a_clock_behind_the_data_is_refused_until_the_operator_chooses_a_revision() {
    const AHEAD: u64 = 8_000_000_000_000_000;
    let original = Cluster::start_all(&["a"]);
    write(&original, "a");
    let mut cluster = restored(&backup(&original), Some(AHEAD));
    assert_eq!(write(&cluster, "a"), AHEAD + 1);
    let file = backup(&cluster);
    let dir = cluster.data_dir("a");
    for revision in [None, Some(AHEAD), Some(AHEAD + 1), Some(1 << 53)] {
        assert_eq!(code(restore(&file, &cluster.data_dir("refused"), revision)), Code::Invalid);
        assert!(!cluster.data_dir("refused").exists());
    }

    // The order may come from another machine, or from release 0.3.0.
    cluster.stop("a");
    datadir::order_recovery(&dir, [1; 16], None).unwrap();
    cluster.start("a");
    eventually("the refusal", || mentions(&cluster.node("a").report(), "--revision"));
    cluster.stop("a");
    datadir::order_recovery(&dir, [2; 16], Some(AHEAD + 100)).unwrap();
    cluster.start("a");
    assert_eq!(write(&cluster, "a"), AHEAD + 101);
}

/// Such reads failed with "The store is being replaced by a snapshot", or found an empty store.
#[test]
fn local_reads_wait_for_a_restore_and_for_a_snapshot() {
    let original = Cluster::start_all(&["a"]);
    write(&original, "a");
    let file = backup(&original);
    let lost = write(&original, "a");
    let read = |cluster: &Cluster| {
        let get = Read::Get { key: "k".into() }.encode();
        let answer = block_on(cluster.node("a").read(Consistency::Local, get.into(), LONG)).unwrap();
        let answer = GetAnswer::decode(answer).unwrap();
        assert!(answer.found.is_some() && answer.revision > lost, "{answer:?}");
    };
    let mut cluster = restored(&file, None);
    read(&cluster);
    cluster.stop("a");
    fs::remove_dir_all(cluster.data_dir("a").join("group-0/state")).unwrap();
    cluster.start("a");
    read(&cluster);
}

#[test]
fn local_reads_wait_while_a_running_member_installs_a_snapshot() {
    let cluster = Cluster::start_all(&["a", "b", "c"]);
    let follower = cluster.follower();
    let large = "x".repeat(1 << 20);
    cluster.put(&follower, "large", &large).unwrap();
    write(&cluster, &follower);
    std::thread::scope(|scope| {
        let rebuild = scope.spawn(|| block_on(cluster.node(&follower).rebuild(LONG)).unwrap());
        while !rebuild.is_finished() {
            assert_eq!(cluster.get_within(&follower, "k", Consistency::Local, LONG), Ok(Some("v".into())));
        }
    });
}

#[test]
fn a_restore_that_is_interrupted_after_its_jump_is_completed_by_the_next_start() {
    let original = Cluster::start_all(&["a"]);
    original.put("a", "kept", "v").unwrap();
    let mut cluster = Cluster::new(&["a"]);
    restore(&backup(&original), &cluster.data_dir("a"), Some(500)).unwrap();
    // The identity, which is saved last, cannot be written.
    let obstacle = cluster.data_dir("a").join("node.tmp");
    fs::create_dir(&obstacle).unwrap();
    cluster.start("a");
    eventually("the failure", || mentions(&cluster.node("a").report(), "Is a directory"));
    assert_eq!(cluster.node("a").index(), 500);
    cluster.stop("a");
    fs::remove_dir(obstacle).unwrap();
    cluster.start("a");
    assert_eq!(write(&cluster, "a"), 501);
    cluster.sees("a", "kept", "v");
}

#[test]
fn a_disk_error_during_the_jump_is_retried_without_further_snapshots() {
    let original = Cluster::start_all(&["a"]);
    write(&original, "a");
    let mut cluster = Cluster::new(&["a"]);
    let file = backup(&original);
    restore(&file, &cluster.data_dir("a"), Some(500)).unwrap();
    // In the way of the first temporary file.
    fs::create_dir(cluster.data_dir("a").join("group-0/snapshots/taken-1.tmp")).unwrap();
    cluster.start("a");
    assert_eq!(write(&cluster, "a"), 501);
    let end = |file: &Path| quorate_engine::snapshot::open_whole(file).unwrap().next_log_index();
    assert_eq!(end(&backup_of(&cluster, "a")), end(&file) + 1);
}
