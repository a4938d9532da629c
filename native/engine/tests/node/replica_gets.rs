//! Gets that a server's own replica of a partition answers. Time is simulated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use quorate_engine::kv::op::{GetAnswer, Read};
use quorate_engine::partitions::Layout;
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::{Delays, Stage};
use tokio::time::Instant;

use crate::support::fleet::{Fleet, await_node, pass, pause, put, run};
use crate::support::inline::{NAMES, TIMEOUT};

/// Counts a server's reads of its stores, and can stop it from applying.
#[derive(Default)]
struct Probe {
    reads: AtomicUsize,
    stalled: Arc<AtomicBool>,
}

impl Delays for Probe {
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()> {
        self.reads.fetch_add(usize::from(stage == Stage::Read), Ordering::Relaxed);
        let stalled = self.stalled.clone();
        Box::pin(async move {
            while stage == Stage::Apply && stalled.load(Ordering::Relaxed) {
                pause(10).await;
            }
        })
    }
}

struct Servers {
    leader: &'static str,
    follower: &'static str,
    /// That of the follower.
    probe: Arc<Probe>,
}

/// Starts a store with one partition. The follower leads no group, so that stalling it causes no election.
async fn start(fleet: &mut Fleet) -> Servers {
    fleet.tune = |config| {
        config.partitions = Some(Layout { replicas: 3, split_keys: Vec::new(), everywhere: Vec::new() });
        config.log_bytes = 8 << 20;
    };
    let probes = NAMES.map(|_| Arc::new(Probe::default()));
    for (name, probe) in NAMES.iter().zip(&probes) {
        fleet.start_delayed(fleet.config(name), probe.clone()).await;
    }
    put(fleet.a()).await;
    await_node(fleet.a(), |node| node.partitions().iter().all(|one| one.leader.as_ref() == one.servers.first())).await;
    pass(5).await;
    let leader = fleet.a().partitions()[0].leader.clone().unwrap();
    let leader = NAMES.into_iter().find(|name| *name == leader).unwrap();
    let at = NAMES.iter().position(|name| *name != leader && *name != fleet.roles()[0]).unwrap();
    Servers { leader, follower: NAMES[at], probe: probes[at].clone() }
}

/// The revision that a get through `server` sees.
async fn get(fleet: &Fleet, server: &str, within: Duration) -> u64 {
    let operation = Read::Get { key: "k".into() }.encode().into();
    let answer = fleet.node(server).read(Consistency::Linearizable, operation, within).await;
    GetAnswer::decode(answer.unwrap()).unwrap().revision
}

#[test]
fn a_follower_answers_gets_itself_and_sees_every_acknowledged_write() {
    run(async |fleet| {
        let Servers { leader, follower, probe } = start(fleet).await;
        let before = probe.reads.load(Ordering::Relaxed);
        for _ in 0..10 {
            let written = fleet.put_at(leader, "k").await;
            let seen = join_all((0..10).map(|_| get(fleet, follower, TIMEOUT))).await;
            assert_eq!(seen, [written; 10]);
        }
        assert_eq!(probe.reads.load(Ordering::Relaxed) - before, 100);
    });
}

#[test]
fn a_get_does_not_wait_for_a_commit_index_that_the_leader_would_hold_back() {
    run(async |fleet| {
        let Servers { leader, follower, .. } = start(fleet).await;
        for _ in 0..5 {
            // Writes this close together teach the leader that holding back pays.
            for _ in 0..50 {
                fleet.put_at(leader, "k").await;
                pause(10).await;
            }
            let written = fleet.put_at(leader, "k").await;
            let began = Instant::now();
            assert_eq!(get(fleet, follower, TIMEOUT).await, written);
            assert!(began.elapsed() <= Duration::from_millis(5), "{:?}", began.elapsed());
        }
    });
}

#[test]
fn gets_avoid_a_replica_for_as_long_as_it_is_stuck() {
    run(async |fleet| {
        let Servers { leader, follower, probe } = start(fleet).await;
        probe.stalled.store(true, Ordering::Relaxed);
        let written = fleet.put_at(leader, "k").await;
        assert_eq!(get(fleet, follower, Duration::from_millis(150)).await, written);
        for _ in 0..20 {
            let began = Instant::now();
            assert_eq!(get(fleet, follower, TIMEOUT).await, written);
            assert!(began.elapsed() <= Duration::from_millis(5), "{:?}", began.elapsed());
            pause(250).await;
        }
        probe.stalled.store(false, Ordering::Relaxed);
        pass(5).await;
        let before = probe.reads.load(Ordering::Relaxed);
        assert_eq!(get(fleet, follower, TIMEOUT).await, written);
        assert_eq!(probe.reads.load(Ordering::Relaxed) - before, 1, "the replica is used again");
    });
}
