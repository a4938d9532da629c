//! A reference model of a queue. The store must hold exactly its jobs, so none is lost, duplicated or due early.
//!
//! It leaves open when a session ends, which the invariant `expiry` checks, which jobs a claim skips to isolate them
//! after a crash, the jitter of a backoff, and the order of the jobs that one command moves to the back.

mod comparison;
mod deliveries;
mod job;
mod schedule;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_engine::kv::layout::{Place, Queue, State};
use quorate_engine::kv::op::{Due, Enqueue, JobRef, QueueOp, Settlement, Write, Written};

use super::observation::{Observation, Rejection, ensure, field};
use super::queue_client::SCHEDULE;
use job::{Job, Status, Successor, while_waiting};
use schedule::Recurring;

/// The options of cluster version 3.
const EXTENDED_OPTIONS: [&str; 4] = [":retry-max-ms", ":retry-jitter-percent", ":concurrency", ":paused"];

#[derive(Clone, Debug, Default)]
pub struct QueueModel {
    name: &'static [u8],
    options: Option<Bytes>,
    /// The options of cluster version 3 apply.
    is_extended: bool,
    /// By their places, and so in the order of delivery.
    jobs: BTreeMap<Bytes, Job>,
    schedule: Option<Recurring>,
    /// The jobs that the current command must dead-letter.
    dying: Vec<Job>,
    /// The jobs in the dead letters, by the places of those.
    letters: BTreeMap<Bytes, Job>,
    /// No claim could succeed before the current command, so consumers must hear of it if one can afterwards.
    consumers_wait: bool,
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
            Write::Put { key, value } if *key == Queue(self.name).options() => {
                // Only a refresh wakes consumers, and clients of 0.4.0 send none.
                (self.options, self.consumers_wait) = (Some(value.clone()), false);
            }
            Write::Delete { key } if *key == Queue(self.name).schedule(SCHEDULE) => self.schedule = None,
            Write::Queue { name, op } if name == self.name => {
                let expected = self.execute(seen, position, op, result)?;
                let right = match result {
                    Some(Written::Number(number)) => *number as u64 == expected,
                    Some(Written::Existed(existed)) => u64::from(*existed) == expected,
                    Some(Written::Removed { count, more }) => u64::from(*count) == expected && !more,
                    _ => true,
                };
                ensure(right, || format!("the result of {op:?} is {result:?} instead of {expected}"))?;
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
        let before = self.count();
        Ok(match op {
            QueueOp::Enqueue(job) => self.enqueue(seen, position, job)?,
            QueueOp::Claim(max) => self.claim(seen, *max as usize, result).map(|()| 0)?,
            QueueOp::Settle { place, settlement } => self.settle(seen, place, settlement)?,
            QueueOp::Cancel(job) => {
                let Some(job) = self.jobs.remove(&self.place_of(job)) else { return Ok(0) };
                seen.cases.push("cancelled");
                self.unblock(seen, &job.key);
                job.status.number()
            }
            QueueOp::Reschedule(job, due) => self.reschedule(seen, job, *due),
            QueueOp::ReleaseExcept(kept) => {
                let released =
                    self.places(|place, job| job.status == Status::Held(seen.stored.by) && !kept.contains(place));
                released.iter().try_for_each(|place| self.settle(seen, place, &Settlement::Release).map(drop))?;
                released.len() as u64
            }
            QueueOp::Purge => {
                self.jobs.retain(|_, job| job.status.state() == State::Held);
                self.jobs.values_mut().for_each(|job| job.successor = None);
                before - self.count()
            }
            QueueOp::Delete => {
                seen.cases.push("queue deleted");
                *self = QueueModel { letters: std::mem::take(&mut self.letters), ..QueueModel::new(self.name) };
                before
            }
            QueueOp::Schedule(schedule) => self.set_schedule(seen, schedule),
            QueueOp::RunSchedule(_) => self.run_schedule(seen, position)?,
            QueueOp::RetryDead { options, from: _, place } => {
                let Some(job) = self.letters.get(place).filter(|job| self.with_id(&job.id).is_none()) else {
                    return Ok(0);
                };
                let Job { id, key, value, .. } = job.clone();
                if seen.has_safe_defaults && self.keeps_dead(seen, &id)? {
                    seen.cases.push("dead tick not retried");
                    return Ok(0);
                }
                seen.cases.push(if key.is_empty() { "letter retried" } else { "letter retried with its key" });
                self.letters.remove(place);
                let job = Enqueue { options: options.clone(), id, key, value, ..Enqueue::default() };
                self.enqueue(seen, position, &job).map(|_| 1)?
            }
            QueueOp::Refresh => {
                (self.is_extended, self.consumers_wait) = (self.options.is_some(), true);
                self.is_extended.into()
            }
        })
    }

    fn option(&self, keyword: &str) -> Option<u64> {
        field(self.applying_options(keyword)?, keyword)
    }

    /// The options, if they contain `keyword` and it has an effect.
    fn applying_options(&self, keyword: &str) -> Option<&Bytes> {
        let applies = self.is_extended || !EXTENDED_OPTIONS.contains(&keyword);
        self.options.as_ref().filter(|options| applies && contains(options, keyword.as_bytes()))
    }

    fn create(&mut self, seen: &Observation, options: &Bytes) {
        if self.options.is_none() {
            let has_extended = EXTENDED_OPTIONS.iter().any(|keyword| contains(options, keyword.as_bytes()));
            (self.options, self.is_extended) = (Some(options.clone()), has_extended && seen.stored.stamp_ms.is_some());
        }
    }

    /// The jobs and their successors.
    fn count(&self) -> u64 {
        self.jobs.values().map(|job| 1 + u64::from(job.successor.is_some())).sum()
    }

    fn places(&self, wanted: impl Fn(&Bytes, &Job) -> bool) -> Vec<Bytes> {
        self.jobs.iter().filter(|(place, job)| wanted(place, job)).map(|(place, _)| place.clone()).collect()
    }

    fn with_id(&self, id: &Bytes) -> Option<Bytes> {
        self.places(|_, job| !id.is_empty() && job.id == id).pop()
    }

    /// A job without an id is also found by the place from which it has moved.
    fn place_of(&self, job: &JobRef) -> Bytes {
        let moved =
            || self.places(|place, _| Place::parse(place).map(Place::unmoved) == Place::parse(&job.place)).pop();
        self.with_id(&job.id).or_else(moved).unwrap_or_else(|| job.place.clone())
    }

    fn check_limit(&self) -> Result<(), Rejection> {
        if self.option(":limit-count").is_some_and(|limit| self.count() >= limit) {
            Err(Rejection::Full)
        } else {
            Ok(())
        }
    }

    fn enqueue(&mut self, seen: &mut Observation, position: u64, new: &Enqueue) -> Result<u64, Rejection> {
        self.create(seen, &new.options);
        let place: Bytes = Place { revision: seen.stored.index, position, id: &new.id }.encode().into();
        let Some(existing) = self.with_id(&new.id) else {
            self.check_limit()?;
            self.add(seen, place, Job::new(new), new.due);
            return Ok(0);
        };
        let old = self.jobs[&existing].clone();
        match old.status.state() {
            State::Held if new.replace && new.successor => {
                old.successor.as_ref().map_or_else(|| self.check_limit(), |_| Ok(()))?;
                let job = Enqueue { due: while_waiting(new.due, seen), ..new.clone() };
                self.jobs.insert(existing, Job { successor: Some(Successor { arrival: place, job }), ..old });
                self.is_extended = true;
                Ok(3)
            }
            state if new.replace && state != State::Held => {
                seen.cases.push("replaced");
                self.jobs.remove(&existing);
                self.unblock(seen, &old.key);
                self.add(seen, place, Job::new(new), new.due);
                Ok(2)
            }
            _ => {
                seen.cases.push("duplicate");
                Ok(1)
            }
        }
    }

    fn add(&mut self, seen: &mut Observation, place: Bytes, mut job: Job, due: Due) {
        job.status = Status::of(due, seen);
        self.is_extended |= !job.key.is_empty();
        if !job.key.is_empty() && self.jobs.values().any(|other| other.key == job.key) {
            seen.cases.push("blocked");
            job.status = Status::Blocked(while_waiting(due, seen));
            job.rule = "jobs with the same key run one at a time, in order";
        }
        self.jobs.insert(place, job);
    }

    /// If all jobs with `key` are blocked, moves the earliest to the back of the queue.
    fn unblock(&mut self, seen: &mut Observation, key: &Bytes) {
        if self.jobs.values().any(|job| job.key == key && job.status.state() != State::Blocked) {
            return;
        }
        let Some(place) = self.places(|_, job| job.key == key).into_iter().next() else { return };
        let Some(job @ Job { status: Status::Blocked(due), .. }) = self.jobs.remove(&place) else { return };
        seen.cases.push(if due == Due::Now { "unblocked" } else { "unblocked with a delay" });
        let is_stuck = seen.keys.contains_key(&Queue(self.name).job(State::Blocked, &place));
        let rule = if is_stuck { "no key stays blocked" } else { "keys take turns" };
        self.jobs.insert(self.back(seen, &place), Job { status: Status::of(due, seen), rule, ..job });
    }

    /// Where the command has moved the job from `place` at the back of the queue, or else where it might have.
    fn back(&self, seen: &Observation, place: &[u8]) -> Bytes {
        let id = Place::parse(place).map(Place::identity).unwrap_or_default();
        let revision = seen.stored.index;
        let is_new = |new: &&[u8]| {
            *new > place && Place::parse(new).is_some_and(|new| (new.revision, new.id) == (revision, &id))
        };
        let found = seen.jobs_written(Queue(self.name)).map(|(_, place, _)| place).find(is_new);
        found.map_or_else(|| Place { revision, position: u64::MAX, id: &id }.encode(), <[u8]>::to_vec).into()
    }

    /// Lets the jobs proceed that have waited for `job`, which was acknowledged or dead-lettered.
    fn finish(&mut self, seen: &mut Observation, job: &Job) {
        if let Some(Successor { arrival, job: new }) = &job.successor {
            let next = Job { rule: "a successor is not lost", ..Job::new(new) };
            if !job.key.is_empty() && new.key == job.key {
                seen.cases.push("successor kept its turn");
                let status = Status::Blocked(while_waiting(new.due, seen));
                self.jobs.insert(arrival.clone(), Job { status, ..next });
            } else {
                seen.cases.push("successor started");
                self.add(seen, self.back(seen, arrival), next, new.due);
            }
        }
        self.unblock(seen, &job.key);
    }

    fn reschedule(&mut self, seen: &mut Observation, job: &JobRef, due: Due) -> u64 {
        let Some(job) = self.jobs.get_mut(&self.place_of(job)) else { return 0 };
        let before = job.status;
        job.status = match before.state() {
            State::Held => return before.number(),
            State::Blocked => Status::Blocked(while_waiting(due, seen)),
            State::Ready | State::Later => Status::of(due, seen),
        };
        seen.cases.push("rescheduled");
        before.number()
    }

    /// Applies a tick or a session command.
    pub fn pass_time(&mut self, seen: &mut Observation) -> Result<(), Rejection> {
        let queue = Queue(self.name);
        let tick = seen.tick.unwrap_or_default();
        for (place, job) in &mut self.jobs {
            seen.cases.push(match job.status {
                Status::Held(_) if !seen.keys.contains_key(&queue.job(State::Held, place)) => "holder lost",
                Status::Leased(until) if tick.ttls && until <= seen.clock_ms => "lease expired",
                Status::Delayed(until) if tick.ttls && until <= seen.clock_ms => "due after a delay",
                Status::DueAt(time) if tick.counts && time <= seen.wall_ms => "due by the wall clock",
                _ => continue,
            });
            job.has_crashed |= matches!(job.status, Status::Held(_));
            (job.status, job.rule) = (Status::Ready, "a job is ready when it is due");
        }
        self.fire_if_due(seen)
    }

    pub fn has_delays(&self) -> bool {
        self.jobs.values().any(|job| matches!(job.status, Status::Delayed(_) | Status::Leased(_)))
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    part.is_empty() || bytes.windows(part.len()).any(|window| window == part)
}
