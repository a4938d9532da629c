//! Claims and settlements.

use bytes::Bytes;
use quorate_engine::kv::layout::{Queue, State};
use quorate_engine::kv::op::{Due, Settlement, Written};

use super::QueueModel;
use super::job::{Job, Status, attempts_in, due_in};
use crate::queues::observation::{Observation, Rejection, ensure};

const FORMER_ATTEMPTS: u64 = 5;
const DEFAULT_ATTEMPTS: u64 = 25;
const DEFAULT_CRASHES: usize = 5;
const DEFAULT_JITTER_PERCENT: u64 = 20;
const DEFAULT_RETRY_MAX_MS: u64 = 3_600_000;
const DEFAULT_RETRY_MS: u64 = 1_000;

impl QueueModel {
    /// The limit that holds for all jobs, however their attempts end.
    fn attempts(&self, seen: &Observation) -> Option<u64> {
        self.option(":attempts").or((!seen.has_safe_defaults).then_some(FORMER_ATTEMPTS))
    }

    fn is_paused(&self) -> bool {
        self.applying_options(":paused").is_some()
    }

    /// How many more jobs may be delivered.
    pub(super) fn capacity(&self) -> usize {
        let held = self.places(|_, job| job.status.state() == State::Held).len();
        let limit = self.option(":concurrency").map_or(usize::MAX, |limit| limit as usize);
        if self.is_paused() { 0 } else { limit.saturating_sub(held) }
    }

    pub(super) fn claim(
        &mut self,
        seen: &mut Observation,
        max: usize,
        result: Option<&Written>,
    ) -> Result<(), Rejection> {
        let Some(Written::Claimed { jobs: claimed, again }) = result else {
            return Err(Rejection::Broken(format!("a claim has the result {result:?}")));
        };
        let queue = Queue(self.name);
        let attempts = self.attempts(seen);
        let capacity = self.capacity();
        let (rule, case) = match self.is_paused() {
            true => ("a paused queue delivers nothing", "paused"),
            false => ("no more jobs are held than the concurrency limit allows", "at the concurrency limit"),
        };
        ensure(claimed.len() <= capacity, || format!("{rule}, but a claim took {claimed:?}"))?;
        seen.cases.extend((capacity < max).then_some(case));

        // First, because the same claim can deliver the jobs that have waited for these.
        for place in self.places(|_, job| job.status == Status::Ready && is_exhausted(job, attempts)) {
            let is_gone =
                [State::Ready, State::Held].iter().all(|state| !seen.keys.contains_key(&queue.job(*state, &place)));
            if is_gone && let Some(job) = self.jobs.remove(&place) {
                seen.cases.push("dead-lettered by a claim");
                self.dead_letter(seen, job);
            }
        }
        let mut last = Bytes::new();
        for (key, value) in claimed {
            last = key.slice(queue.jobs(State::Held).len()..);
            match self.jobs.get_mut(&last) {
                Some(job)
                    if job.status == Status::Ready && !is_exhausted(job, attempts) && value.ends_with(&job.value) =>
                {
                    job.is_suspect = std::mem::take(&mut job.has_crashed);
                    if job.is_suspect && attempts.is_none() {
                        seen.cases.push("crash counted");
                        job.crashes.insert(job.attempts);
                        self.is_extended = true;
                    }
                    (job.status, job.attempts) = (Status::Held(seen.stored.by), job.attempts + 1);
                    job.rule = "a job has one holder";
                }
                job => return Err(Rejection::Broken(format!("{job:?} was delivered, of {attempts:?} attempts"))),
            }
        }
        let drained = claimed.len() < max.min(capacity) && !again;
        // Only a job that was delivered before can be in need of isolation.
        let left =
            self.places(|place, job| job.status == Status::Ready && (drained || (job.attempts == 0 && *place < last)));
        seen.cases.extend(again.then_some("isolated"));
        ensure(claimed.len() <= max && left.is_empty(), || format!("a claim took {claimed:?} and left {left:?}"))
    }

    pub(super) fn settle(
        &mut self,
        seen: &mut Observation,
        place: &Bytes,
        settlement: &Settlement,
    ) -> Result<u64, Rejection> {
        let mut job = match self.jobs.remove(place) {
            Some(job) if job.status == Status::Held(seen.stored.by) || matches!(job.status, Status::Leased(_)) => job,
            job => return Err(Rejection::Broken(format!("{job:?} was settled by a process that did not hold it"))),
        };
        let was_suspect = std::mem::take(&mut job.is_suspect);
        let refund = |job: &mut Job, status, rule| {
            (job.status, job.attempts, job.has_crashed, job.rule) = (status, job.attempts - 1, was_suspect, rule);
        };
        match settlement {
            Settlement::Done => {
                seen.cases.push("done");
                self.finish(seen, &job);
                return Ok(0);
            }
            Settlement::Dead(_) => return Ok(self.give_up(seen, job)),
            Settlement::Retry { delay_ms, reason } => return self.retry(seen, place, job, *delay_ms, reason),
            Settlement::Release => refund(&mut job, Status::Ready, "releasing uses no attempt"),
            Settlement::Postpone(due) => {
                seen.cases.push("postponed");
                refund(&mut job, Status::of(*due, seen), "postponing uses no attempt");
            }
            Settlement::Skip { delay_ms, limit_ms, reason } => {
                (job.error, self.is_extended) = (reason.clone(), true);
                if *job.skip_until.get_or_insert(seen.wall_ms + limit_ms) <= seen.wall_ms {
                    seen.cases.push("skipped for too long");
                    let counts = self.requeued(seen, place).is_none_or(|value| attempts_in(value) == job.attempts);
                    ensure(counts, || format!("skipping is bounded, but {job:?} was skipped at {}", seen.wall_ms))?;
                    return self.retry(seen, place, job, None, reason);
                }
                seen.cases.push("skipped");
                refund(&mut job, Status::of(Due::After(*delay_ms), seen), "skipping uses no attempt");
            }
            Settlement::Lease(ms) => job.status = Status::Leased(seen.start_ms + ms),
            Settlement::LeaseTo(ms, holder) => {
                (job.status, job.holder, self.is_extended) = (Status::Leased(seen.start_ms + ms), holder.clone(), true);
            }
        }
        self.jobs.insert(place.clone(), job);
        Ok(1)
    }

    fn retry(
        &mut self,
        seen: &mut Observation,
        place: &Bytes,
        mut job: Job,
        delay_ms: Option<u64>,
        reason: &Bytes,
    ) -> Result<u64, Rejection> {
        if is_exhausted(&job, self.attempts(seen)) {
            return Ok(self.give_up(seen, job));
        }
        let delay_ms = delay_ms.map_or_else(|| self.backoff_ms(seen, place, job.attempts), Ok)?;
        if seen.stored.stamp_ms.is_some() {
            (job.error, self.is_extended) = (reason.clone(), true);
        }
        (job.status, job.rule) = (Status::of(Due::After(delay_ms), seen), "a failed job is retried after its delay");
        self.jobs.insert(place.clone(), job);
        Ok(1)
    }

    /// The backoff that the store has chosen for the job at `place` after `attempt`.
    fn backoff_ms(&self, seen: &mut Observation, place: &[u8], attempt: u64) -> Result<u64, Rejection> {
        let uncapped = self.option(":retry-ms").unwrap_or(DEFAULT_RETRY_MS) << (attempt - 1).min(32);
        let most = self.option(":retry-max-ms").unwrap_or(DEFAULT_RETRY_MAX_MS).min(uncapped);
        let default_jitter = if seen.has_safe_defaults { DEFAULT_JITTER_PERCENT } else { 0 };
        let least = most - most * self.option(":retry-jitter-percent").unwrap_or(default_jitter) / 100;
        let chosen = self.requeued(seen, place).map_or(most, |value| due_in(value).saturating_sub(seen.wall_ms));
        seen.cases.extend((most < uncapped).then_some("backoff capped"));
        seen.cases.extend((chosen < most).then_some("backoff with jitter"));
        let what = || format!("a backoff keeps to its cap and jitter, but {chosen} ms is not in {least}..={most}");
        ensure((least..=most).contains(&chosen), what).map(|()| chosen)
    }

    /// The value with which the command has requeued the job at `place`.
    fn requeued<'a>(&self, seen: &Observation<'a>, place: &[u8]) -> Option<&'a Bytes> {
        seen.jobs_written(Queue(self.name)).find(|(_, at, _)| *at == place).map(|(.., value)| value)
    }

    fn give_up(&mut self, seen: &mut Observation, job: Job) -> u64 {
        seen.cases.push("dead-lettered by its holder");
        self.dead_letter(seen, job);
        2
    }

    fn dead_letter(&mut self, seen: &mut Observation, job: Job) {
        self.finish(seen, &job);
        self.dying.push(job);
    }
}

/// Whether `job` may not be tried again, in a queue whose [`QueueModel::attempts`] are these.
fn is_exhausted(job: &Job, attempts: Option<u64>) -> bool {
    let crashes = job.crashes.len() + usize::from(job.has_crashed && !job.crashes.contains(&job.attempts));
    let by_default = crashes >= DEFAULT_CRASHES || (job.key.is_empty() && job.attempts >= DEFAULT_ATTEMPTS);
    attempts.map_or(by_default, |attempts| job.attempts >= attempts)
}
