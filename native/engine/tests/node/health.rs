//! The status, the events and the log show what holds a server up, while it lasts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_engine::kv::op::Txn;
use quorate_engine::node::{self, Node};
use quorate_engine::partitions::Layout;
use quorate_engine::session::{Op, Queue};
use quorate_engine::surroundings::{Chance, Delays, Stage};

use crate::support::fleet::{address, await_node, logged, members, pass, pause, put, run};
use crate::support::inline::{Dice, TIMEOUT};
use crate::support::{Cluster, eventually};

/// A disk whose store does not apply while the flag is set.
#[derive(Clone, Default)]
struct Disk(Arc<AtomicBool>);

impl Delays for Disk {
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()> {
        let stalled = self.0.clone();
        Box::pin(async move {
            while stage == Stage::Apply && stalled.load(Ordering::Relaxed) {
                pause(50).await;
            }
        })
    }
}

fn local_revision(node: &Node) -> Option<u64> {
    Some(node.report().placement?.partitions.first()?.local.filter(|local| local.has_leader)?.revision)
}

#[test]
fn a_stalled_replica_of_a_partition_is_named_and_falls_behind() {
    run(async |fleet| {
        fleet.tune = |config| {
            config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
        };
        let disk = Disk::default();
        fleet.start_each("ab").await;
        fleet.start_delayed(fleet.config("c"), Arc::new(disk.clone())).await;
        let a = fleet.node("a");
        let c = fleet.node("c");
        put(a).await;
        await_node(c, |c| local_revision(c) > Some(0) && local_revision(c) == local_revision(a)).await;
        assert_ne!(a.partitions()[0].leader.as_deref(), Some("c"));

        disk.0.store(true, Ordering::Relaxed);
        put(a).await;
        await_node(c, |c| c.report().stalled_partitions == [1]).await;
        assert!(local_revision(c) < local_revision(a));
        assert!(a.report().stalled_partitions.is_empty() && !a.report().stalled);

        disk.0.store(false, Ordering::Relaxed);
        await_node(c, |c| c.report().stalled_partitions.is_empty() && local_revision(c) == local_revision(a)).await;
    });
}

#[test]
fn a_long_snapshot_transfer_shows_on_both_servers() {
    run(async |fleet| {
        fleet.start_voters().await;
        fleet.lead("a").await;
        fleet.close("c").await;
        fleet.wipe("c");
        let dice = Dice(AtomicU64::new(7));
        for key in 0..120 {
            let mut value = vec![0u8; 16 << 10];
            dice.fill(&mut value);
            let write = Txn::put(format!("k{key}"), value).encode().unwrap();
            fleet.node("a").write(write.into(), TIMEOUT).await.unwrap();
        }
        fleet.node("a").snapshot(TIMEOUT).await.unwrap();
        await_node(fleet.node("a"), |a| a.report().log.unwrap().purged_index > Some(100)).await;
        fleet.network.throttle("c", 130_000);
        let log = logged(async {
            fleet.start_each("c").await;
            let a = fleet.node("a");
            let c = fleet.node("c");
            await_node(a, |a| a.explain().contains("a is sending a snapshot to c")).await;
            pass(2).await;
            let transfer = a.report().snapshot_transfers.remove(0);
            assert!(transfer.server == "c" && transfer.sent_bytes < transfer.total_bytes, "{transfer:?}");
            assert!(c.explain().contains("c is receiving a snapshot from a."), "{}", c.explain());
            await_node(a, |a| a.explain().contains("The transfer of a snapshot to c ended")).await;
            assert!(a.report().snapshot_transfers.is_empty());
        })
        .await;
        assert!(log.matches("a is sending a snapshot to c").count() >= 2, "{log}");
        assert!(log.contains("c received the snapshot from a in"), "{log}");
    });
}

/// Such a server became a fourth voter, beside one that could never answer.
#[test]
fn a_misnamed_server_does_not_join_beside_the_voter_whose_address_leads_to_it() {
    run(async |fleet| {
        fleet.start_each("ab").await;
        fleet.lose_at_bootstrap("c").await;
        put(fleet.node("a")).await;
        let mut config = fleet.config("x");
        config.listen = config.servers.remove("c");
        fleet.start(config).await;
        fleet.await_status("x", &format!("{}, leads to", address("c"))).await;
        assert_eq!(members(fleet.node("a")), "a b c");
    });
}

#[test]
fn a_server_is_added_with_a_warning_while_a_voter_has_never_answered() {
    for (started, warnings) in [("ab", 1), ("abc", 0)] {
        run(async |fleet| {
            fleet.start_each(started).await;
            if !started.contains('c') {
                fleet.lose_at_bootstrap("c").await;
            }
            put(fleet.node("a")).await;
            pass(2).await;
            let log = logged(async {
                fleet.start_each("x").await;
                fleet.await_members("a b c x").await;
            })
            .await;
            assert_eq!(log.matches("If x was meant to be c, remove c").count(), warnings, "{log}");
        });
    }
}

#[test]
fn a_host_that_has_stopped_polling_is_reported() {
    let cluster = Cluster::new(&["a"]);
    let session = node::start(cluster.config("a")).unwrap();
    let is_paused = || {
        let status = session.control(Op::Status, Default::default()).unwrap();
        String::from_utf8(status).unwrap().contains(":host-pause-ms")
    };
    let poll = || session.poll(Queue::Events, &mut vec![0; 1 << 16], 0, Duration::ZERO);
    assert!(!is_paused());
    poll();
    eventually("the pause is reported", is_paused);
    eventually("the pause has ended", || {
        poll();
        !is_paused()
    });
    session.close();
}
