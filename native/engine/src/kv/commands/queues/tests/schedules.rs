use super::*;
use crate::kv::op::Schedule;

pub fn every(ms: u64) -> Schedule {
    let recurrence = [&[1][..], &ms.to_le_bytes(), &[0; 8]].concat().into();
    Schedule { id: "\x20report\0".into(), recurrence, value: "job".into(), ..Schedule::default() }
}

impl Store {
    /// Registers the schedule again, as a starting application does, and ticks.
    fn jobs_at(&mut self, time_ms: u64) -> usize {
        self.time_ms = time_ms;
        self.write(on_queue(MAIL, QueueOp::Schedule(every(10_000))));
        self.pass(0);
        self.ready().len()
    }

    fn drain(&mut self) {
        self.write(on_queue(MAIL, QueueOp::Purge));
    }
}

#[test]
fn each_tick_is_enqueued_once_even_if_the_clock_jumps() {
    let (_dir, mut store) = store();
    assert_eq!([1, 9_999, 10_000, 10_001].map(|ms| store.jobs_at(ms)), [0, 0, 1, 1]);
    store.drain();
    assert_eq!([5_000, 10_000, 20_000].map(|ms| store.jobs_at(ms)), [0, 0, 1], "set back");
    assert_eq!([95_000, 99_999, 100_000].map(|ms| store.jobs_at(ms)), [2, 2, 3], "missed ticks collapse");
    store.delete_all(on_queue(MAIL, QueueOp::Delete));
    store.assert_empty();
}

#[test]
fn a_tick_waits_for_space_in_a_full_queue() {
    let (_dir, mut store) = store();
    store.write(edn(MAIL.options(), "{:limit-count 1}"));
    assert_eq!([1, 10_000, 20_000].map(|ms| store.jobs_at(ms)), [0, 1, 1]);
    store.drain();
    store.time_ms = 21_000;
    store.tick(0);
    assert_eq!(store.ready(), ["job"]);
}

#[test]
fn schedules_resume_after_a_clock_that_was_far_ahead_is_corrected() {
    let (_dir, mut store) = store();
    store.jobs_at(1);
    let jobs = [365 * 86_400_000, 12_000, 20_000, 30_000].map(|time_ms| {
        store.time_ms = time_ms;
        store.tick(0);
        store.ready().len()
    });
    assert_eq!(jobs, [1, 1, 2, 3]);
}

#[test]
fn schedules_take_turns_in_a_full_queue() {
    let (_dir, mut store) = store();
    store.write(edn(MAIL.options(), "{:limit-count 1}"));
    for name in ["a", "b", "c"] {
        store
            .write(on_queue(MAIL, QueueOp::Schedule(Schedule { id: job(name).id, value: name.into(), ..every(1000) })));
    }
    let mut served = String::new();
    for _ in 0..6 {
        for _ in 0..3 {
            store.time_ms += 500;
            store.tick(500);
        }
        served += &store.ready().concat();
        store.drain();
    }
    assert_eq!(served, "abcabc");
}
