//! Nodes without threads, in one runtime with paused time: from one seed they do the same each time.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::support::hooked_disk::{HookedDisk, Hooks};
use crate::support::inline::{Dice, Lines, Memory, SlowSync, TIMEOUT, Trace, config, live, live_on};
use crate::support::status::mentions;
use bytes::Bytes;
use quorate_engine::disk::{Disk, DiskFile, OsDisk};
use quorate_engine::error::Code;
use quorate_engine::hosted::Bounds;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::{Machine, Node};
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::{Surroundings, enter};

/// The operating system's disk, but for a sync of a log that fails when it is told to.
#[derive(Clone, Default)]
struct Failing(Arc<AtomicBool>);

impl Hooks for Failing {
    fn sync(&self, file: &dyn DiskFile, path: &Path) -> io::Result<()> {
        if path.extension().is_some_and(|extension| extension == "raftlog") && self.0.swap(false, Ordering::Relaxed) {
            return Err(io::Error::other("the disk is on fire"));
        }
        file.sync()
    }
}

async fn write(node: &Node, trace: &Trace, key: &str) {
    let command = Txn::put(key.to_string(), "value").encode().unwrap();
    let outcome = node.write(command.into(), TIMEOUT).await.unwrap();
    trace.note(format!("{key} {outcome:?} {:?}", node.inspect()));
}

/// Two lives with a crash between; returns what happened.
fn story(seed: u64) -> Vec<String> {
    let root = tempfile::tempdir().unwrap();
    let lines = Arc::default();
    live(root.path(), seed, &lines, async |nodes, trace| {
        for number in 0..100 {
            write(&nodes[number % 3], trace, &format!("k{number}")).await;
        }
        // What was applied only now is not purged.
        tokio::time::sleep(Duration::from_secs(3)).await;
    });
    live(root.path(), seed + 1, &lines, async |nodes, trace| {
        for (number, node) in nodes.iter().enumerate() {
            node.barrier(Consistency::Linearizable, TIMEOUT).await.unwrap();
            assert_eq!(node.index(), 100 + number as u64, "what was acknowledged outlives a crash");
            write(node, trace, "again").await;
        }
        let entries = nodes[0].log_entries(0, u64::MAX).unwrap();
        assert!(entries.windows(2).all(|pair| pair[0].log_id.index + 1 == pair[1].log_id.index));
        assert!(entries.first().unwrap().log_id.index > 1, "snapshots made the beginning needless");
        trace.note(format!("{entries:?}"));
        for node in nodes {
            node.close_inline().await;
        }
        assert_eq!(nodes[0].write(Bytes::new(), TIMEOUT).await.unwrap_err().code, Code::Closed);
    });
    Arc::into_inner(lines).unwrap().into_inner()
}

#[test]
fn a_cluster_without_threads_commits_crashes_and_comes_back_the_same_way_each_time() {
    let (first, second) = (story(7), story(7));
    for (number, (first, second)) in first.iter().zip(&second).enumerate() {
        assert_eq!(first, second, "line {number}");
    }
    assert_eq!(first.len(), second.len());
    assert_ne!(first, story(8), "another seed, another story");
}

#[test]
fn a_consensus_core_whose_disk_failed_once_is_started_again_in_place() {
    let root = tempfile::tempdir().unwrap();
    let failing = Failing::default();
    let disk = |name: &str| -> Arc<dyn Disk> {
        if name == "a" { Arc::new(HookedDisk(failing.clone())) } else { Arc::new(OsDisk) }
    };
    live_on(&disk, root.path(), 3, &Lines::default(), async |nodes, trace| {
        write(&nodes[0], trace, "before").await;
        failing.0.store(true, Ordering::Relaxed);
        write(&nodes[1], trace, "meanwhile").await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(!failing.0.load(Ordering::Relaxed), "it did fail");
        assert!(mentions(&nodes[0].report(), "on fire"), "{}", nodes[0].status());
        write(&nodes[0], trace, "after").await;
        nodes[0].barrier(Consistency::Linearizable, TIMEOUT).await.unwrap();
        assert_eq!(nodes[0].index(), 3);
        assert_eq!(nodes[0].log_entries(0, u64::MAX).unwrap(), nodes[2].log_entries(0, u64::MAX).unwrap());
    });
}

#[test]
fn only_a_thread_with_a_chance_of_its_own_takes_inline_nodes_and_no_others() {
    let root = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let start = || {
        let around = Surroundings {
            wire: Arc::new(Memory::default()),
            disk: Arc::new(OsDisk),
            delays: Arc::new(SlowSync),
            host_bounds: Bounds::default(),
        };
        let observer = Arc::new(crate::support::Events::default());
        runtime.block_on(Node::start_inline(config(root.path(), "a"), Machine::Hosted, observer, around))
    };
    assert_eq!(start().err().unwrap().code, Code::Invalid);
    let _chance = enter(Arc::new(Dice(AtomicU64::new(1))));
    drop(start().unwrap());
    let refused = Node::start(config(root.path(), "a"), Arc::new(crate::support::Events::default()));
    assert_eq!(refused.err().unwrap().code, Code::Invalid);
}
