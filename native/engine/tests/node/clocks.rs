//! The leader reports voters whose wall clocks differ from its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_engine::disk::OsDisk;
use quorate_engine::hosted::Bounds;
use quorate_engine::node::{Machine, Node};
use quorate_engine::surroundings::{Chance, Surroundings, enter};
use quorate_engine::transport::wire::Tcp;
use tokio::sync::oneshot;

use crate::support::inline::{Dice, SlowSync};
use crate::support::status::{has_problem, shows};
use crate::support::{Cluster, Events, LONG, block_on, eventually};

/// The real clock, and by how many ms it is ahead.
struct Ahead(Dice, AtomicU64);

impl Chance for Ahead {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn wall_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64 + self.1.load(Ordering::Relaxed)
    }
}

#[test]
fn a_clock_that_is_ahead_is_reported_until_it_is_corrected() {
    let mut cluster = Cluster::new(&["a", "b"]);
    let clock = Arc::new(Ahead(Dice(AtomicU64::new(7)), AtomicU64::new(8 * 3_600_000)));
    let (stop, stopped) = oneshot::channel::<()>();
    let config = cluster.config("b");
    let chance = clock.clone();
    // Only a node without threads of its own can be given another clock.
    let b = std::thread::spawn(move || {
        let _chance = enter(chance);
        block_on(async {
            let wire = Arc::new(Tcp);
            let disk = Arc::new(OsDisk);
            let delays = Arc::new(SlowSync);
            let around = Surroundings { wire, disk, delays, host_bounds: Bounds::default() };
            let node =
                Node::start_inline(config, Machine::KeyValue, Arc::new(Events::default()), around).await.unwrap();
            stopped.await.unwrap();
            node.close_inline().await;
        });
    });
    cluster.start("a");
    let a = cluster.node("a");
    eventually("the warning", || {
        let leads = block_on(a.transfer_leader("a", LONG)).is_ok();
        leads && has_problem(&a.report(), "The servers' clocks differ: b is 28")
    });
    clock.1.store(0, Ordering::Relaxed);
    shows(a, |status| status.leader.is_some() && !has_problem(status, "The servers' clocks"));
    stop.send(()).unwrap();
    b.join().unwrap();
}
