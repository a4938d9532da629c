//! Writes resume within a second of a majority having disk space, even if nobody tried to write in the meantime.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_engine::Code;
use quorate_engine::disk::DiskSpace;
use quorate_engine::kv::op::Txn;

use crate::support::fleet::{Fleet, pass, pause, simulate};
use crate::support::hooked_disk::{HookedDisk, Hooks};
use crate::support::inline::{NAMES, SlowSync, TIMEOUT, small_log};
use crate::support::store::command;

const RESERVE: u64 = 64 << 20;
const VALUE_BYTES: usize = 10_000;
/// Room for many writes, but so little that the server keeps reclaiming space.
const SOME: u64 = 4 * RESERVE;
const PLENTY: u64 = 1 << 40;

/// The free space that a disk reports.
#[derive(Clone)]
struct Free(Arc<AtomicU64>);

impl Free {
    fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

impl Hooks for Free {
    fn space(&self) -> Option<DiskSpace> {
        Some(DiskSpace { free_bytes: self.0.load(Ordering::Relaxed), total_bytes: PLENTY })
    }
}

/// Runs `test` after a, b and c have had `free` bytes for a while, at several points in their cycle of checks.
fn run(leader: &str, free: [u64; 3], test: impl AsyncFn(&mut Fleet, &[Free; 3])) {
    for offset_ms in [0, 1_700, 3_400] {
        simulate(async {
            let mut fleet = Fleet::new("abc", small_log);
            fleet.tune = |config| config.disk_reserve_bytes = Some(RESERVE);
            fleet.network.set_latency(|host| Duration::from_millis(if host == "c" { 20 } else { 1 }));
            let disks = NAMES.map(|_| Free(Arc::new(PLENTY.into())));
            for (name, disk) in NAMES.iter().zip(&disks) {
                fleet.start_on(fleet.config(name), Arc::new(HookedDisk(disk.clone())), Arc::new(SlowSync)).await;
            }
            assert_eq!(put(&fleet).await, Ok(()));
            pass(2).await;
            fleet.lead(leader).await;
            disks.iter().zip(free).for_each(|(disk, bytes)| disk.set(bytes));
            pause(12_000 + offset_ms).await;
            test(&mut fleet, &disks).await;
        });
    }
}

async fn put(fleet: &Fleet) -> Result<(), Code> {
    put_bytes(fleet, VALUE_BYTES).await
}

async fn put_bytes(fleet: &Fleet, bytes: usize) -> Result<(), Code> {
    let answer = fleet.node("a").write(command(&Txn::put("k", vec![7; bytes])), TIMEOUT).await;
    answer.map(drop).map_err(|failure| failure.code)
}

/// Writes for five seconds, without waiting for the answers in between.
async fn assert_steady_writes_succeed(fleet: &Fleet) {
    let mut writes = Vec::new();
    for _ in 0..250 {
        writes.push(fleet.node("a").write(command(&Txn::put("k", "v")), TIMEOUT));
        pause(20).await;
    }
    for write in writes {
        assert_eq!(write.await.map(drop), Ok(()));
    }
}

/// The stopped server's call failed at once, and the limit then came from what c had said while it was full.
#[test]
fn a_server_that_has_space_again_can_stand_in_for_one_that_stops() {
    for leader in NAMES {
        run(leader, [PLENTY, PLENTY, RESERVE], async |fleet, [_, _, c]| {
            c.set(SOME);
            pass(1).await;
            fleet.kill("b").await;
            assert_steady_writes_succeed(fleet).await;
        });
    }
}

/// A voter with a few bytes of space was not asked again until another write had been refused.
#[test]
fn the_first_write_succeeds_after_nearly_full_disks_were_enlarged() {
    let too_little = RESERVE + 2 * VALUE_BYTES as u64;
    run("a", [PLENTY, too_little, too_little], async |fleet, [_, b, _]| {
        assert_eq!(put(fleet).await, Err(Code::NoSpace));
        pass(1).await;
        b.set(PLENTY);
        pass(1).await;
        assert_eq!(put(fleet).await, Ok(()));
    });
}

/// The first write leaves too little space for the second, but does not use enough to make the leader ask again.
#[test]
fn a_large_write_succeeds_after_the_disks_were_enlarged() {
    let room_for_12_mib = RESERVE + (48 << 20);
    run("a", [PLENTY, room_for_12_mib, room_for_12_mib], async |fleet, [_, b, _]| {
        assert_eq!(put_bytes(fleet, 5 << 20).await, Ok(()));
        b.set(SOME);
        pass(1).await;
        assert_eq!(put_bytes(fleet, 7_500 << 10).await, Ok(()));
    });
}

/// Followers kept a limit for five seconds, and enforced it once they were elected.
#[test]
fn a_new_leader_knows_that_there_is_space_again() {
    run("b", [RESERVE; 3], async |fleet, [a, _, c]| {
        assert_eq!(put(fleet).await, Err(Code::NoSpace));
        a.set(SOME);
        c.set(SOME);
        pass(1).await;
        tokio::join!(fleet.lead("a"), assert_steady_writes_succeed(fleet));
    });
}
