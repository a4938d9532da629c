//! A reference model of a queue. The store must hold exactly its jobs, so none is lost, duplicated or due early.
//!
//! It leaves two things open: when a session ends, which the invariant `expiry` checks, and which jobs a claim skips to
//! isolate them after a crash.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use quorate_engine::kv::SessionId;
use quorate_engine::kv::layout::{Place, Queue, State, integer, pair};
use quorate_engine::kv::op::{Due, Enqueue, Event, JobRef, QueueOp, Schedule, Settlement, Write, Written};

use super::observation::{HEADER_BYTES, Observation, Rejection, ensure, field};
use super::queue_client::{SCHEDULE, interval_ms};

const DEFAULT_ATTEMPTS: u64 = 5;
const DEFAULT_RETRY_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Ready,
    /// Until this time of the replicated clock.
    Delayed(u64),
    /// Until this time of the wall clock.
    DueAt(u64),
    Held(SessionId),
    /// Until this time of the replicated clock.
    Leased(u64),
}

impl Status {
    fn of(due: Due, seen: &Observation) -> Status {
        match due {
            Due::After(ms @ 1..) => Status::Delayed(seen.start_ms + ms),
            Due::At(wall_ms) if wall_ms > seen.wall_ms => Status::DueAt(wall_ms),
            _ => Status::Ready,
        }
    }

    fn state(self) -> State {
        match self {
            Status::Ready => State::Ready,
            Status::Delayed(_) | Status::DueAt(_) => State::Later,
            Status::Held(_) | Status::Leased(_) => State::Held,
        }
    }
}

#[derive(Clone, Debug)]
struct Job {
    id: Bytes,
    value: Bytes,
    status: Status,
    attempts: u64,
}

#[derive(Clone, Debug)]
struct Recurring {
    every_ms: u64,
    value: Bytes,
    next: u64,
    /// No tick up to this time may be enqueued again.
    fired: u64,
    /// The latest wall-clock time that went into it.
    updated: u64,
}

#[derive(Clone, Debug, Default)]
pub struct QueueModel {
    name: &'static [u8],
    options: Option<Bytes>,
    /// By their places, and so in the order of delivery.
    jobs: BTreeMap<Bytes, Job>,
    schedule: Option<Recurring>,
    /// The jobs that the current command must dead-letter.
    dying: Vec<Job>,
}

impl QueueModel {
    pub fn new(name: &'static [u8]) -> QueueModel {
        QueueModel { name, ..QueueModel::default() }
    }

    /// Applies the write at `position` of a command, if it concerns this queue, and checks its `result`.
    pub fn write(
        &mut self,
        seen: &mut Observation,
        position: u64,
        write: &Write,
        result: Option<&Written>,
    ) -> Result<(), Rejection> {
        match write {
            Write::Put { key, value } if *key == Queue(self.name).options() => self.options = Some(value.clone()),
            Write::Delete { key } if *key == Queue(self.name).schedule(SCHEDULE) => self.schedule = None,
            Write::Queue { name, op } if name == self.name => {
                let expected = self.execute(seen, position, op, result)?;
                let right = match result {
                    Some(Written::Number(number)) => *number as u64 == expected,
                    Some(Written::Removed { count, more }) => u64::from(*count) == expected && !more,
                    _ => true,
                };
                ensure(right, || format!("the result is {result:?} instead of {expected}"))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the number in the result.
    fn execute(
        &mut self,
        seen: &mut Observation,
        position: u64,
        op: &QueueOp,
        result: Option<&Written>,
    ) -> Result<u64, Rejection> {
        let before = self.jobs.len();
        match op {
            QueueOp::RunSchedule(_) | QueueOp::RetryDead { .. } | QueueOp::Refresh => {
                return Err(Rejection::Broken(format!("no client sends {op:?}")));
            }
            QueueOp::Enqueue(job) => return self.enqueue(seen, position, job),
            QueueOp::Settle { place, settlement } => return self.settle(seen, place, settlement),
            QueueOp::Schedule(schedule) => return Ok(self.set_schedule(seen.wall_ms, schedule)),
            QueueOp::Claim(max) => self.claim(seen, *max as usize, result)?,
            QueueOp::Cancel(job) => {
                let Some(job) = self.jobs.remove(&self.place_of(job)) else { return Ok(0) };
                seen.cases.push("cancelled");
                return Ok(job.status.state() as u64);
            }
            QueueOp::Reschedule(job, due) => {
                let Some(job) = self.jobs.get_mut(&self.place_of(job)) else { return Ok(0) };
                let state = job.status.state();
                if state != State::Held {
                    seen.cases.push("rescheduled");
                    job.status = Status::of(*due, seen);
                }
                return Ok(state as u64);
            }
            QueueOp::ReleaseExcept(kept) => {
                let released =
                    self.places(|place, job| job.status == Status::Held(seen.stored.by) && !kept.contains(place));
                released.iter().try_for_each(|place| self.settle(seen, place, &Settlement::Release).map(drop))?;
                return Ok(released.len() as u64);
            }
            QueueOp::Purge => self.jobs.retain(|_, job| job.status.state() == State::Held),
            QueueOp::Delete => {
                seen.cases.push("queue deleted");
                *self = QueueModel::new(self.name);
            }
        }
        Ok((before - self.jobs.len()) as u64)
    }

    fn option(&self, keyword: &str) -> Option<u64> {
        field(self.options.as_ref()?, keyword)
    }

    fn attempts(&self) -> u64 {
        self.option(":attempts").unwrap_or(DEFAULT_ATTEMPTS)
    }

    fn places(&self, wanted: impl Fn(&Bytes, &Job) -> bool) -> Vec<Bytes> {
        self.jobs.iter().filter(|(place, job)| wanted(place, job)).map(|(place, _)| place.clone()).collect()
    }

    fn with_id(&self, id: &Bytes) -> Option<Bytes> {
        self.places(|_, job| !id.is_empty() && job.id == id).pop()
    }

    fn place_of(&self, job: &JobRef) -> Bytes {
        self.with_id(&job.id).unwrap_or_else(|| job.place.clone())
    }

    fn enqueue(&mut self, seen: &mut Observation, position: u64, new: &Enqueue) -> Result<u64, Rejection> {
        let existing = self.with_id(&new.id);
        if let Some(place) = &existing {
            if !new.replace || self.jobs[place].status.state() == State::Held {
                seen.cases.push("duplicate");
                return Ok(1);
            }
            seen.cases.push("replaced");
            self.jobs.remove(place);
        }
        self.options.get_or_insert_with(|| new.options.clone());
        if existing.is_none() && self.option(":limit-count").is_some_and(|limit| self.jobs.len() as u64 >= limit) {
            return Err(Rejection::Full);
        }
        let job = Job { id: new.id.clone(), value: new.value.clone(), status: Status::of(new.due, seen), attempts: 0 };
        self.jobs.insert(Place { revision: seen.stored.index, position, id: &new.id }.encode().into(), job);
        Ok(if existing.is_some() { 2 } else { 0 })
    }

    fn claim(&mut self, seen: &mut Observation, max: usize, result: Option<&Written>) -> Result<(), Rejection> {
        let Some(Written::Claimed { jobs: claimed, again }) = result else {
            return Err(Rejection::Broken(format!("a claim has the result {result:?}")));
        };
        let (queue, attempts) = (Queue(self.name), self.attempts());
        let mut last = Bytes::new();
        for (key, value) in claimed {
            last = key.slice(queue.jobs(State::Held).len()..);
            match self.jobs.get_mut(&last) {
                Some(job) if job.status == Status::Ready && job.attempts < attempts && value.ends_with(&job.value) => {
                    (job.status, job.attempts) = (Status::Held(seen.stored.by), job.attempts + 1);
                }
                job => return Err(Rejection::Broken(format!("{job:?} was delivered, of {attempts} attempts"))),
            }
        }
        for place in self.places(|_, job| job.status == Status::Ready && job.attempts >= attempts) {
            if !seen.keys.contains_key(&queue.job(State::Ready, &place)) {
                seen.cases.push("dead-lettered by a claim");
                self.dying.extend(self.jobs.remove(&place));
            }
        }
        // Only a job that was delivered before can be in need of isolation.
        let drained = claimed.len() < max && !again;
        let left =
            self.places(|place, job| job.status == Status::Ready && (drained || (job.attempts == 0 && *place < last)));
        seen.cases.extend(again.then_some("isolated"));
        ensure(claimed.len() <= max && left.is_empty(), || format!("a claim took {claimed:?} and left {left:?}"))
    }

    fn settle(&mut self, seen: &mut Observation, place: &Bytes, settlement: &Settlement) -> Result<u64, Rejection> {
        let mut job = match self.jobs.remove(place) {
            Some(job) if job.status == Status::Held(seen.stored.by) || matches!(job.status, Status::Leased(_)) => job,
            job => return Err(Rejection::Broken(format!("{job:?} was settled by a process that did not hold it"))),
        };
        match settlement {
            Settlement::Postpone(_) | Settlement::Skip { .. } | Settlement::LeaseTo(..) => {
                return Err(Rejection::Broken(format!("no client sends {settlement:?}")));
            }
            Settlement::Done => {
                seen.cases.push("done");
                return Ok(0);
            }
            Settlement::Retry { delay_ms, .. } if job.attempts < self.attempts() => {
                let backoff_ms = self.option(":retry-ms").unwrap_or(DEFAULT_RETRY_MS) << (job.attempts - 1);
                job.status = Status::of(Due::After(delay_ms.unwrap_or(backoff_ms)), seen);
            }
            Settlement::Retry { .. } | Settlement::Dead(_) => {
                seen.cases.push("dead-lettered by its holder");
                self.dying.push(job);
                return Ok(2);
            }
            Settlement::Release => (job.status, job.attempts) = (Status::Ready, job.attempts - 1),
            Settlement::Lease(ms) => job.status = Status::Leased(seen.start_ms + ms),
        }
        self.jobs.insert(place.clone(), job);
        Ok(1)
    }

    fn set_schedule(&mut self, wall_ms: u64, new: &Schedule) -> u64 {
        self.options.get_or_insert_with(|| new.options.clone());
        let every_ms = interval_ms(&new.recurrence);
        let (pending, fired) = self.schedule.as_ref().map_or((u64::MAX, 0), |old| (old.next, old.fired));
        let next = if pending <= wall_ms { pending } else { (wall_ms.max(fired) + 1).next_multiple_of(every_ms) };
        let updated = wall_ms.max(fired);
        self.schedule = Some(Recurring { every_ms, value: new.value.clone(), next, fired, updated });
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

    /// Applies a tick or a session command.
    pub fn pass_time(&mut self, seen: &mut Observation) -> Result<(), Rejection> {
        let (queue, tick) = (Queue(self.name), seen.tick.unwrap_or_default());
        for (place, job) in &mut self.jobs {
            seen.cases.push(match job.status {
                Status::Held(_) if !seen.keys.contains_key(&queue.job(State::Held, place)) => "holder lost",
                Status::Leased(until) if tick.ttls && until <= seen.clock_ms => "lease expired",
                Status::Delayed(until) if tick.ttls && until <= seen.clock_ms => "due after a delay",
                Status::DueAt(time) if tick.counts && time <= seen.wall_ms => "due by the wall clock",
                _ => continue,
            });
            job.status = Status::Ready;
        }
        let due = self.schedule.take_if(|schedule| seen.tick.is_some() && schedule.next <= seen.wall_ms);
        due.map_or(Ok(()), |schedule| self.fire(seen, schedule))
    }

    fn fire(&mut self, seen: &mut Observation, schedule: Recurring) -> Result<(), Rejection> {
        let job = Enqueue {
            id: pair(SCHEDULE, &integer(schedule.next)).into(),
            value: schedule.value.clone(),
            ..Enqueue::default()
        };
        // The position depends on the schedules of other queues.
        let ready = seen.below(Queue(self.name).jobs(State::Ready)).filter_map(|(place, _)| Place::parse(place));
        let position = ready.filter(|place| place.revision == seen.stored.index).map(|place| place.position).max();
        let next = (seen.wall_ms + 1).next_multiple_of(schedule.every_ms);
        let (case, schedule) = match self.enqueue(seen, position.unwrap_or(0), &job) {
            Err(Rejection::Full) => ("tick postponed", schedule),
            Err(broken) => return Err(broken),
            Ok(_) => {
                let case = if next > schedule.next + schedule.every_ms { "ticks collapsed" } else { "tick enqueued" };
                (case, Recurring { next, fired: seen.wall_ms, updated: seen.wall_ms, ..schedule })
            }
        };
        seen.cases.push(case);
        self.schedule = Some(schedule);
        Ok(())
    }

    pub fn has_delays(&self) -> bool {
        self.jobs.values().any(|job| matches!(job.status, Status::Delayed(_) | Status::Leased(_)))
    }

    /// Checks that the store has exactly these jobs, and that the command wrote exactly the expected dead letters.
    pub fn compare(&mut self, seen: &Observation) -> Result<(), Rejection> {
        let queue = Queue(self.name);
        for state in State::ALL {
            let jobs = self.jobs.iter().filter(|(_, job)| job.status.state() == state);
            let expected: BTreeSet<_> =
                jobs.map(|(place, job)| (&place[..], job.attempts, job.value.clone())).collect();
            let jobs = seen.below(queue.jobs(state));
            let found: BTreeSet<_> =
                jobs.map(|(place, job)| (place, attempts_in(job), job.slice(HEADER_BYTES..))).collect();
            ensure(found == expected, || {
                format!("{state:?} jobs are missing: {:?}, or unexpected: {:?}", &expected - &found, &found - &expected)
            })?;
        }
        let same = seen.keys.get(&queue.options()) == self.options.as_ref()
            && seen.keys.contains_key(&queue.schedule(SCHEDULE)) == self.schedule.is_some();
        ensure(same, || format!("the options or the schedule of a queue differ from {self:?}"))?;

        let (dead, dying) = (Queue(&queue.dead_name()).jobs(State::Ready), std::mem::take(&mut self.dying));
        let mut letters = BTreeMap::new();
        for change in seen.stored.changes {
            match change {
                Event::Put { key, value, .. } if key.starts_with(&dead) => {
                    drop(letters.insert(key, value.slice(HEADER_BYTES..)))
                }
                Event::Delete { key, .. } => ensure(!key.starts_with(&dead), || "a dead letter is lost".into())?,
                _ => {}
            }
        }
        let wraps = |(letter, job): (&Bytes, &Job)| letter.ends_with(&job.value) && attempts_in(letter) == job.attempts;
        let same = letters.len() == dying.len() && letters.values().zip(&dying).all(wraps);
        ensure(same, || format!("the dead letters of {dying:?} are {letters:?}"))
    }
}

/// The attempts in a job's header or in a dead letter.
fn attempts_in(value: &[u8]) -> u64 {
    u64::from((&value[1..]).get_u32_le() & 0x3fff_ffff)
}
