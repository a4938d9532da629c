//! Timers fire on time and never early, and cost few entries. In virtual time, where a commit takes about 5 ms.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{
    CountAnswer, Due, Enqueue, Lifetime, Prepare, QueueOp, Read, Schedule, TwoPhase, Txn, TxnId, Verdict, Write,
};
use quorate_engine::node::{Node, Reply};
use quorate_engine::partitions::SplitOptions;
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::{Chance, enter, wall_ms};
use tokio::time::Instant;

use crate::support::fleet::{Fleet, pass, pause, run, simulate};
use crate::support::inline::{Dice, TIMEOUT};
use crate::support::store::command;

/// The lateness that is allowed, including the commits of the write and of the tick.
const PUNCTUAL: u64 = 40;
const JOBS: Queue = Queue(b"\x20jobs\0");

async fn count(node: &Node, prefix: &[u8]) -> u64 {
    let read = Read::Count { prefix: prefix.to_vec().into() }.encode().into();
    CountAnswer::decode(node.read(Consistency::Local, read, TIMEOUT).await.unwrap()).unwrap().count
}

/// Asserts that the number of keys under `prefix` becomes `keys` within these ms after `since`.
async fn becomes(node: &Node, prefix: &[u8], keys: u64, since: Instant, within: RangeInclusive<u64>) {
    let elapsed = || since.elapsed().as_millis() as u64;
    while count(node, prefix).await != keys && elapsed() <= *within.end() {
        pause(2).await;
    }
    assert!(within.contains(&elapsed()), "{} took {} ms, not {within:?}", prefix.escape_ascii(), elapsed());
}

/// Returns when the write was sent.
async fn put(fleet: &Fleet, key: &'static str, life: Lifetime) -> Instant {
    let sent = Instant::now();
    fleet.write(Txn::put_for(key, "", life)).await;
    sent
}

async fn expires_punctually(fleet: &Fleet, key: &'static str, ms: u64) {
    let sent = put(fleet, key, Lifetime::Ttl(ms)).await;
    becomes(fleet.a(), key.as_bytes(), 0, sent, ms..=ms + PUNCTUAL).await;
}

fn on_jobs(op: QueueOp) -> Txn {
    Txn { writes: vec![Write::Queue { name: JOBS.0.into(), op }], ..Txn::default() }
}

async fn led_by_a(fleet: &mut Fleet) {
    fleet.start_voters().await;
    fleet.lead("a").await;
}

/// How many entries are committed in `ms`.
async fn entries_in(node: &Node, ms: u64) -> u64 {
    let before = node.inspect().next_log_index;
    pause(ms).await;
    node.inspect().next_log_index - before
}

#[test]
fn ttls_delays_and_schedules_fire_on_time_whether_the_clock_runs_or_not() {
    run(async |fleet| {
        led_by_a(fleet).await;
        for (idle, ms) in [(0, 100), (0, 1), (300, 100), (700, 730), (5_000, 100), (0, 3_210)] {
            pause(idle).await;
            expires_punctually(fleet, "ttl", ms).await;
        }
        let sent = put(fleet, "until", Lifetime::Until(wall_ms() + 1_234)).await;
        becomes(fleet.a(), b"until", 0, sent, 1_233..=1_234 + PUNCTUAL).await;

        let sent = Instant::now();
        let ready = JOBS.jobs(State::Ready);
        for due in [Due::After(130), Due::At(wall_ms() + 270)] {
            fleet.write(on_jobs(QueueOp::Enqueue(Enqueue { due, value: "\x01 1".into(), ..Enqueue::default() }))).await;
        }
        becomes(fleet.a(), &ready, 1, sent, 130..=130 + PUNCTUAL).await;
        becomes(fleet.a(), &ready, 2, sent, 269..=270 + PUNCTUAL).await;

        let sent = Instant::now();
        let recurrence = [&[1][..], &1_100u64.to_le_bytes(), &wall_ms().to_le_bytes()].concat().into();
        let schedule = Schedule { id: "\x20id\0".into(), recurrence, value: "\x01 1".into(), ..Schedule::default() };
        fleet.write(on_jobs(QueueOp::Schedule(schedule))).await;
        for tick in 1..=3 {
            becomes(fleet.a(), &ready, 2 + tick, sent, tick * 1_100 - 1..=tick * 1_100 + PUNCTUAL).await;
        }
    });
}

/// Regression: the clock left out the time that each tick took to commit.
#[test]
fn a_long_ttl_does_not_drift_when_commits_are_slow() {
    run(async |fleet| {
        fleet.network.set_latency(|_| Duration::from_millis(20));
        led_by_a(fleet).await;
        let sent = put(fleet, "ttl", Lifetime::Ttl(20_000)).await;
        pass(19).await;
        becomes(fleet.a(), b"ttl", 0, sent, 20_000..=20_250).await;
    });
}

#[test]
fn an_idle_cluster_ticks_twice_a_second_and_once_for_each_deadline() {
    run(async |fleet| {
        led_by_a(fleet).await;
        put(fleet, "far", Lifetime::Ttl(3_600_000)).await;
        pause(100).await;
        assert!((19..=20).contains(&entries_in(fleet.a(), 10_000).await));
        for (key, ms) in [("1", 1_100), ("2", 1_200), ("3", 7_777)] {
            put(fleet, key, Lifetime::Ttl(ms)).await;
        }
        assert!(entries_in(fleet.a(), 10_000).await <= 23);
        let writes = (0..200).flat_map(|ms| Txn::put_for(format!("close/{ms}"), "", Lifetime::Ttl(100 + ms)).writes);
        fleet.write(Txn { writes: writes.collect(), ..Txn::default() }).await;
        assert!(entries_in(fleet.a(), 340).await <= 13, "a tick every 20 ms at most");
        assert_eq!(count(fleet.a(), b"close/").await, 0);
        fleet.write(Txn::delete("far")).await;
        assert_eq!(entries_in(fleet.a(), 5_000).await, 0);
    });
}

#[test]
fn a_due_key_that_is_locked_causes_no_ticks_and_expires_when_it_is_released() {
    run(async |fleet| {
        led_by_a(fleet).await;
        put(fleet, "locked", Lifetime::Ttl(100)).await;
        let id = TxnId { owner: 1, run: 1, number: 1 };
        let prepare = Prepare { id, decider: 1, epoch: 0, extension_ms: 60_000, part: Txn::put("locked", "") };
        fleet.a().write(TwoPhase::Prepare(prepare).encode().unwrap(), TIMEOUT).await.unwrap();
        assert!(entries_in(fleet.a(), 1_200).await <= 4);
        assert_eq!(count(fleet.a(), b"locked").await, 1);
        let sent = Instant::now();
        let abort = TwoPhase::Finish { id, verdict: Verdict::Abort, keep: false };
        fleet.a().write(abort.encode().unwrap(), TIMEOUT).await.unwrap();
        becomes(fleet.a(), b"locked", 0, sent, 0..=PUNCTUAL).await;
    });
}

#[test]
fn a_backlog_is_worked_off_without_a_pause_and_the_clock_keeps_pace() {
    simulate(async {
        let mut fleet = Fleet::new("a", |_| {});
        fleet.start_voters().await;
        let sent = put(&fleet, "later", Lifetime::Ttl(1_500)).await;
        let due = Lifetime::Until(wall_ms() + 1_000);
        for part in 0..7 {
            let writes = (0..1_000).flat_map(|key| Txn::put_for(format!("many/{part}/{key}"), "", due).writes);
            fleet.write(Txn { writes: writes.collect(), ..Txn::default() }).await;
        }
        pause(990 - sent.elapsed().as_millis() as u64).await;
        becomes(fleet.a(), b"many/", 0, sent, 1_000..=1_000 + PUNCTUAL).await;
        becomes(fleet.a(), b"later", 0, sent, 1_500..=1_500 + PUNCTUAL).await;
        fleet.close("a").await;
    });
}

#[test]
fn ticks_do_not_wait_behind_the_leaders_own_writes() {
    simulate(async {
        let mut fleet = Fleet::new("a", |_| {});
        fleet.start_voters().await;
        let sent = put(&fleet, "ttl", Lifetime::Ttl(100)).await;
        pause(90).await;
        // The window is full whenever the tick is due.
        let filler = command(&Txn::put("filler", vec![0; 512 << 10]));
        while count(fleet.a(), b"ttl").await > 0 {
            while fleet.a().submit(filler.clone(), TIMEOUT, Reply::Call(Box::new(drop))).is_ok() {}
            assert!(sent.elapsed() < Duration::from_millis(100 + PUNCTUAL));
            pause(1).await;
        }
        fleet.close("a").await;
    });
}

#[test]
fn deadlines_survive_an_election_a_snapshot_and_a_split() {
    run(async |fleet| {
        led_by_a(fleet).await;
        put(fleet, "far", Lifetime::Ttl(3_600_000)).await;
        // Each change of leader or partition loses the time since the last tick.
        pause(400).await;
        let sent = put(fleet, "elected", Lifetime::Ttl(1_500)).await;
        fleet.lead("b").await;
        becomes(fleet.a(), b"elected", 0, sent, 1_500..=2_100).await;

        fleet.close("c").await;
        let sent = put(fleet, "installed", Lifetime::Ttl(8_000)).await;
        for _ in 0..100 {
            fleet.put("k", "v").await;
        }
        pass(2).await;
        fleet.start_each("c").await;
        pass(2).await;
        fleet.lead("c").await;
        becomes(fleet.a(), b"installed", 0, sent, 8_000..=8_600).await;

        let sent = put(fleet, "z/moved", Lifetime::Ttl(10_000)).await;
        let options = SplitOptions { force: true, replicas: 3, everywhere: Vec::new() };
        fleet.a().split(b"m".to_vec(), options, TIMEOUT * 4).await.unwrap();
        let split = sent.elapsed().as_millis() as u64;
        becomes(fleet.a(), b"z/moved", 0, sent, 10_000..=10_600 + split).await;
        expires_punctually(fleet, "z/new", 100).await;
    });
}

/// A wall clock that follows virtual time, plus an offset.
struct Jumping(Dice, Instant, u64, AtomicI64);

impl Chance for Jumping {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    fn wall_ms(&self) -> u64 {
        (self.2 + self.1.elapsed().as_millis() as u64).saturating_add_signed(self.3.load(Ordering::Relaxed))
    }
}

#[test]
fn a_jump_of_the_wall_clock_moves_only_deadlines_by_the_wall_clock() {
    run(async |fleet| {
        led_by_a(fleet).await;
        let clock = Arc::new(Jumping(Dice(AtomicU64::new(9)), Instant::now(), wall_ms(), AtomicI64::new(0)));
        let _entered = enter(clock.clone());
        for (jump, until) in [(3_600_000, 0..=500 + PUNCTUAL), (-1_000, 1_799..=1_800 + PUNCTUAL)] {
            let sent = put(fleet, "until", Lifetime::Until(wall_ms() + 800)).await;
            let ttl_sent = put(fleet, "ttl", Lifetime::Ttl(2_000)).await;
            clock.3.fetch_add(jump, Ordering::Relaxed);
            becomes(fleet.a(), b"until", 0, sent, until).await;
            becomes(fleet.a(), b"ttl", 0, ttl_sent, 2_000..=2_000 + PUNCTUAL).await;
        }
    });
}

#[test]
fn losing_and_regaining_a_quorum_within_a_term_expires_no_session() {
    simulate(async {
        // Neither of two servers can be elected while they are apart.
        let mut fleet = Fleet::new("ab", |config| config.session_ms = 1_000);
        led_by_a(&mut fleet).await;
        fleet.node("b").write(command(&Txn::put_for("owned", "", Lifetime::Session)), TIMEOUT).await.unwrap();
        let term = fleet.a().inspect().term;
        let mut within_the_term = 0;
        for ms in [600, 900, 1_100, 1_900, 15_000] {
            pause(2_130).await;
            fleet.network.separate("a", &["b"]);
            pause(ms).await;
            fleet.network.heal();
            pass(5).await;
            assert_eq!(count(fleet.a(), b"owned").await, 1, "after {ms} ms");
            within_the_term += u64::from(fleet.a().inspect().term == term);
        }
        assert!(within_the_term >= 2, "{within_the_term}");
        fleet.close_each("ab").await;
    });
}

/// A holder believes in its lock for the session's TTL after it sent its last renewal.
#[test]
fn a_session_outlasts_its_owners_belief_in_it_by_a_second() {
    run(async |fleet| {
        fleet.tune = |config| config.session_ms = 2_000;
        led_by_a(fleet).await;
        let sent = Instant::now();
        fleet.node("b").write(command(&Txn::put_for("owned", "", Lifetime::Session)), TIMEOUT).await.unwrap();
        // The first renewal follows at once.
        pause(100).await;
        fleet.network.separate("b", &["a", "c"]);
        becomes(fleet.a(), b"owned", 0, sent, 3_000..=3_000 + PUNCTUAL).await;
        fleet.network.heal();
    });
}
