use quorate_base::error::Code;

use super::*;
use crate::kv::op::LimitedTick;

pub fn every(ms: u64) -> Schedule {
    let recurrence = [&[1][..], &ms.to_le_bytes(), &[0; 8]].concat().into();
    Schedule { id: "\x20report\0".into(), recurrence, value: "job".into(), ..Schedule::default() }
}

/// The six fields `* * * * * *`, in UTC.
pub fn every_second() -> Schedule {
    let fields = [&[Schedule::SIX_FIELDS][..], &[0xff; 19], &[0; 11], &[0xff; 8], &[0; 17]];
    Schedule { recurrence: fields.concat().into(), ..every(0) }
}

impl Store {
    /// The number of jobs in all states after a tick that is `ms` later.
    fn jobs_after(&mut self, ms: u64) -> usize {
        self.time_ms += ms;
        self.tick(0);
        self.payloads(&MAIL.prefix()).len()
    }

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
fn a_limited_tick_enqueues_the_jobs_that_fit_and_the_others_wait() {
    let (_dir, mut store) = store();
    for (id, bytes) in [("\x20large\0", 10_000), ("\x20one\0", 1_000), ("\x20two\0", 1_000)] {
        let schedule = Schedule { id: id.into(), value: vec![b'.'; bytes].into(), ..every(10_000) };
        store.write(on_queue(MAIL, QueueOp::Schedule(schedule)));
    }
    store.time_ms = 35_000;
    let jobs = [0, 900, 2_000, 2_000, 2_000, 20_000].map(|headroom_bytes| {
        store.run(9, 1, LimitedTick { term: 1, elapsed_ms: 0, headroom_bytes }.encode()).unwrap();
        store.ready().len()
    });
    assert_eq!(jobs, [0, 0, 1, 2, 2, 3]);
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

#[test]
fn an_exclusive_schedule_skips_its_ticks_while_a_job_is_unfinished() {
    let (_dir, mut store) = stamped();
    store.ask(QueueOp::Schedule(Schedule { exclusive: true, ..every_second() }));
    // Neither has an id of this schedule.
    let similar = Schedule { id: b"\x20report\0\xffx\0"[..].into(), value: "other".into(), ..every(3_600_000) };
    store.ask(QueueOp::Schedule(similar.clone()));
    store.ask(QueueOp::RunSchedule(similar.id));
    store.offer(job("report"));
    assert_eq!(store.claim(9).len(), 2);
    assert_eq!([(); 2].map(|()| store.jobs_after(1_000)), [3, 3]);
    let held = store.next("job");
    assert_eq!(store.jobs_after(1_000), 3);
    store.write(held.settle(retry(Some(0))));
    assert_eq!((store.jobs_after(1_000), store.ask(QueueOp::RunSchedule(every(0).id))), (3, -1));
    store.settle_next("job", Settlement::Dead("why".into()));
    assert_eq!([999, 1].map(|ms| store.jobs_after(ms)), [2, 3], "skipped ticks are not made up for");
}

#[test]
fn running_a_schedule_now_leaves_its_ticks_as_they_are() {
    let (_dir, mut store) = stamped();
    let run = || QueueOp::RunSchedule(every(0).id);
    assert_eq!(store.ask(run()), 0);
    store.assert_empty();
    let tick = store.ask(QueueOp::Schedule(every(1_000)));
    store.time_ms = tick as u64;
    assert_eq!([run(), run()].map(|op| store.ask(op)), [tick + 1, tick + 2]);
    assert_eq!([0, 999, 1].map(|ms| store.jobs_after(ms)), [3, 3, 4]);
    store.set_options("{:limit-count 4}");
    assert!(!store.writes([on_queue(MAIL, run())]).succeeded());
    assert_eq!(store.work().len(), 4);
    store.assert_drained();
}

#[test]
fn one_transaction_cannot_multiply_a_schedule_without_bound() {
    let (_dir, mut store) = stamped();
    store.ask(QueueOp::Schedule(Schedule { value: vec![0; 4 << 20].into(), ..every(1_000) }));
    let txn = Txn { writes: vec![on_queue(MAIL, QueueOp::RunSchedule(every(0).id)); 20], ..Txn::default() };
    assert_eq!(store.run(1, 1, txn.encode().unwrap()).unwrap_err().code, Code::Invalid);
    store.assert_drained();
}

#[test]
fn a_job_whose_id_merely_resembles_a_tick_does_not_stop_an_exclusive_schedule() {
    use crate::kv::layout;
    let (_dir, mut store) = stamped();
    store.time_ms = 1_800_000_000_000;
    store.ask(QueueOp::Schedule(Schedule { exclusive: true, ..every_second() }));
    let id = layout::pair(&every(0).id, &layout::integer(7));
    store.offer(Enqueue { id: id.into(), ..job("other") });
    assert_eq!([(); 2].map(|()| store.ask(QueueOp::RunSchedule(every(0).id))), [1_800_000_000_000, -1]);
}
