//! A server that cannot follow its cluster says why. Its readers keep their whole timeout, as in 0.4.0.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_engine::disk::DiskFile;
use quorate_engine::hosted::Bounds;
use quorate_engine::kv::op::{Read, Txn, Write};
use quorate_engine::node::{Machine, Node};
use quorate_engine::session::Consistency::{Linearizable, Local};
use quorate_engine::snapshot::SnapshotDir;
use quorate_engine::surroundings::Surroundings;
use quorate_engine::{Code, NodeConfig};

use crate::support::fleet::{await_node, pass, pause, put, run};
use crate::support::hooked_disk::{HookedDisk, Hooks};
use crate::support::inline::{SlowSync, TIMEOUT};
use crate::support::network::host_of;
use crate::support::small_volume::SmallVolume;
use crate::support::status::mentions;
use crate::support::store::command;
use crate::support::{Cluster, Events, LONG, block_on};

/// A disk that is full when the test says so.
#[derive(Clone, Default)]
struct Full(Arc<AtomicBool>);

impl Hooks for Full {
    fn write_at(&self, file: &dyn DiskFile, _path: &Path, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        const ENOSPC: i32 = 28;
        if self.0.load(Ordering::Relaxed) {
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        file.write_at(offset, bytes)
    }
}

#[test]
fn reads_wait_for_a_stopped_core_and_then_name_the_cause() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.close("c").await;
        let config = fleet.config("c");
        let full = Full::default();
        let wire = fleet.network.wire(host_of(config.address()));
        let disk = Arc::new(HookedDisk(full.clone()));
        let around = Surroundings { wire, disk, delays: Arc::new(SlowSync), host_bounds: Bounds::default() };
        let node = Node::start_inline(config, Machine::KeyValue, fleet.events.clone(), around).await.unwrap();
        let read = |consistency| node.read(consistency, Read::Get { key: "k".into() }.encode().into(), TIMEOUT);
        let fill = async || {
            read(Linearizable).await.unwrap();
            full.0.store(true, Ordering::Relaxed);
            put(fleet.node("a")).await;
            await_node(&node, |node| mentions(&node.report(), "No space left")).await;
        };
        fill().await;
        full.0.store(false, Ordering::Relaxed);
        read(Linearizable).await.unwrap();
        pass(40).await;

        fill().await;
        pass(5).await;
        // At any moment of its attempts to restart.
        for _ in 0..20 {
            put(fleet.node("a")).await;
            let Err(failure) = read(Linearizable).await else { panic!("a stale read") };
            let says = |text| failure.message.contains(text);
            assert!(failure.code == Code::Unavailable && says("No space left") && says("another server"), "{failure}");
            pause(700).await;
        }
        let Err(failure) = node.write(command(&Txn::put("k", "v")), TIMEOUT).await else { panic!("a write") };
        assert!(failure.message.contains("No space left"), "{failure}");
        read(Local).await.unwrap();
        let patient = node.read(Linearizable, Read::Get { key: "k".into() }.encode().into(), TIMEOUT * 20);
        pass(5).await;
        full.0.store(false, Ordering::Relaxed);
        patient.await.unwrap();
        await_node(&node, |node| node.report().problem.is_none()).await;
        read(Linearizable).await.unwrap();
        node.close_inline().await;
    });
}

#[test]
fn a_store_that_waits_for_space_is_reported_as_full_and_fails_its_reads() {
    let Some(volume) = SmallVolume::new(256) else { return };
    let mut cluster = Cluster::new(&["a", "b", "c"]);
    ["a", "b"].into_iter().for_each(|name| cluster.start(name));
    let config = NodeConfig { data_dir: volume.path.join("data"), ..cluster.config("c") };
    cluster.nodes.insert("c".into(), Node::start(config, Arc::new(Events::default())).unwrap());
    cluster.settle();
    block_on(cluster.node("a").transfer_leader("a", LONG)).unwrap();
    // Enough for the log, but less than the store leaves to it.
    volume.fill("filler");
    volume.give_back("filler", 3 << 20);
    // More keys than the store keeps in memory.
    for batch in 0..42 {
        let put = |key| Write::Put { key: format!("{batch}/{key}").into(), value: Bytes::new() };
        let txn = Txn { writes: (0..4_096).map(put).collect(), ..Txn::default() };
        block_on(cluster.node("a").write(command(&txn), LONG * 4)).unwrap();
    }
    let node = cluster.node("c");
    let is_full = || mentions(&node.report(), "The disk of c is full");
    assert!(quorate_fixtures::holds_within(LONG * 2, is_full), "{}", node.status());
    let failure = cluster.get_within("c", "0/0", Linearizable, LONG / 4);
    assert!(failure.as_ref().is_err_and(|failure| failure.message.contains("No space left")), "{failure:?}");
}

/// That report also makes the replica reclaim space for the snapshot.
#[test]
fn a_small_snapshot_that_does_not_fit_is_reported_as_a_lack_of_space() {
    let Some(volume) = SmallVolume::new(24) else { return };
    let mut incoming = SnapshotDir::open(&volume.path.join("snapshots")).unwrap().receive().unwrap();
    volume.fill("filler");
    let failure = incoming.write_chunk(&[7; 100_000]).unwrap_err();
    assert!(failure.message.contains("add at least"), "{failure}");
}
