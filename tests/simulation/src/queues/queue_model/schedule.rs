//! The one schedule of a queue.

use bytes::Bytes;
use quorate_engine::kv::layout::{Place, Queue, integer, pair};
use quorate_engine::kv::op::{Enqueue, Schedule};

use super::{QueueModel, contains};
use crate::queues::observation::{Observation, Rejection, ensure};
use crate::queues::queue_client::{SCHEDULE, SIX_FIELDS, interval_ms};

#[derive(Clone, Debug)]
pub struct Recurring {
    every_ms: u64,
    value: Bytes,
    exclusive: bool,
    next: u64,
    /// No tick up to this time may be enqueued again.
    fired: u64,
    /// The latest wall-clock time that went into it.
    updated: u64,
}

impl Recurring {
    fn job(&self, tick: u64) -> Enqueue {
        Enqueue { id: pair(SCHEDULE, &integer(tick)).into(), value: self.value.clone(), ..Enqueue::default() }
    }
}

impl QueueModel {
    pub(super) fn set_schedule(&mut self, seen: &Observation, new: &Schedule) -> u64 {
        self.create(seen, &new.options);
        self.is_extended |= new.exclusive || new.recurrence.starts_with(&[SIX_FIELDS]);
        let every_ms = interval_ms(&new.recurrence);
        let wall_ms = seen.wall_ms;
        let (pending, fired) = self.schedule.as_ref().map_or((u64::MAX, 0), |old| (old.next, old.fired));
        let next = if pending <= wall_ms { pending } else { (wall_ms.max(fired) + 1).next_multiple_of(every_ms) };
        let value = new.value.clone();
        let updated = wall_ms.max(fired);
        self.schedule = Some(Recurring { every_ms, value, exclusive: new.exclusive, next, fired, updated });
        next
    }

    pub fn schedule_updated(&self) -> u64 {
        self.schedule.as_ref().map_or(0, |schedule| schedule.updated)
    }

    /// Brings back a schedule that a wrong clock has moved into the future.
    pub fn correct_clock(&mut self, seen: &mut Observation) {
        let now = seen.wall_ms;
        if let Some(schedule) = self.schedule.take_if(|schedule| schedule.updated > now) {
            seen.cases.push("clock corrected");
            let next = schedule.next.min((now + 1).next_multiple_of(schedule.every_ms));
            self.schedule = Some(Recurring { next, fired: now, updated: now, ..schedule });
        }
    }

    /// Whether an unfinished job of `schedule` prevents another. Checks that the command has added none then.
    fn is_excluded(&self, seen: &Observation, schedule: &Recurring) -> Result<bool, Rejection> {
        if !schedule.exclusive || !self.jobs.values().any(|job| contains(&job.id, SCHEDULE)) {
            return Ok(false);
        }
        let mut written = seen.jobs_written(Queue(self.name)).map(|(_, place, _)| place);
        let added = written.find(|place| contains(place, SCHEDULE) && !self.jobs.contains_key(*place));
        let what = || format!("the jobs of an exclusive schedule do not overlap, but {added:?} was enqueued");
        ensure(added.is_none(), what).map(|()| true)
    }

    /// Whether the dead letter of the job `id` is a tick that would overlap another.
    pub(super) fn keeps_dead(&self, seen: &Observation, id: &[u8]) -> Result<bool, Rejection> {
        let schedule = self.schedule.as_ref().filter(|_| contains(id, SCHEDULE));
        schedule.map_or(Ok(false), |schedule| self.is_excluded(seen, schedule))
    }

    pub(super) fn run_schedule(&mut self, seen: &mut Observation, position: u64) -> Result<u64, Rejection> {
        let Some(schedule) = self.schedule.clone() else { return Ok(0) };
        if self.is_excluded(seen, &schedule)? {
            seen.cases.push("schedule not run");
            return Ok(-1_i64 as u64);
        }
        let mut time = seen.wall_ms;
        while time == schedule.next || self.with_id(&schedule.job(time).id).is_some() {
            time += 1;
        }
        seen.cases.push("schedule run");
        self.enqueue(seen, position, &schedule.job(time)).map(|_| time)
    }

    pub(super) fn fire_if_due(&mut self, seen: &mut Observation) -> Result<(), Rejection> {
        let due = self.schedule.take_if(|schedule| seen.tick.is_some() && schedule.next <= seen.wall_ms);
        let Some(schedule) = due else { return Ok(()) };
        let next = (seen.wall_ms + 1).next_multiple_of(schedule.every_ms);
        // The position depends on the schedules of other queues.
        let written = seen.jobs_written(Queue(self.name)).filter_map(|(_, place, _)| Place::parse(place));
        let position = written.filter(|place| place.revision == seen.stored.index).map(|place| place.position).max();
        let case = if self.is_excluded(seen, &schedule)? {
            "tick skipped"
        } else {
            match self.enqueue(seen, position.unwrap_or(0), &schedule.job(schedule.next)) {
                Err(Rejection::Full) => {
                    seen.cases.push("tick postponed");
                    self.schedule = Some(schedule);
                    return Ok(());
                }
                Err(broken) => return Err(broken),
                Ok(_) if next > schedule.next + schedule.every_ms => "ticks collapsed",
                Ok(_) => "tick enqueued",
            }
        };
        seen.cases.push(case);
        self.schedule = Some(Recurring { next, fired: seen.wall_ms, updated: seen.wall_ms, ..schedule });
        Ok(())
    }
}
