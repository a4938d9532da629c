//! Compares the model with the store after each command.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_engine::kv::layout::{Place, Queue, State};

use super::job::{Job, Status, attempts_in};
use super::{QueueModel, contains};
use crate::queues::observation::{HEADER_BYTES, Observation, Rejection, ensure};
use crate::queues::queue_client::SCHEDULE;

impl QueueModel {
    /// Checks that the store has exactly these jobs, and that the command wrote exactly the expected dead letters.
    pub fn compare(&mut self, seen: &Observation) -> Result<(), Rejection> {
        let queue = Queue(self.name);
        self.jobs.iter().try_for_each(|(place, job)| compare_job(seen, queue, place, job))?;
        let stored: Vec<_> = seen.below(queue.prefix()).collect();
        ensure(stored.len() as u64 == self.count(), || format!("a queue has {stored:?} instead of {:?}", self.jobs))?;
        self.compare_indexes(seen)?;
        let same = seen.keys.get(&queue.options()) == self.options.as_ref()
            && seen.keys.contains_key(&queue.schedule(SCHEDULE)) == self.schedule.is_some();
        ensure(same, || format!("the options or the schedule of a queue differ from {self:?}"))?;
        self.compare_letters(seen)?;
        self.check_waking(seen)
    }

    /// Nothing is left of a job that has ended.
    fn compare_indexes(&self, seen: &Observation) -> Result<(), Rejection> {
        let keys = |job: &Job| {
            let has_details = job.successor.is_some()
                || !job.crashes.is_empty()
                || [&job.key, &job.error, &job.holder].iter().any(|it| !it.is_empty());
            [!job.id.is_empty(), !job.key.is_empty(), has_details].map(usize::from).iter().sum::<usize>()
        };
        let indexes: Vec<_> = seen.below(Queue(self.name).ids()).collect();
        let expected: usize = self.jobs.values().map(keys).sum();
        ensure(indexes.len() == expected, || format!("the indexes of {:?} are {indexes:?}", self.jobs))
    }

    fn compare_letters(&mut self, seen: &Observation) -> Result<(), Rejection> {
        let name = Queue(self.name).dead_name();
        let dying = std::mem::take(&mut self.dying);
        let mut written: BTreeMap<_, _> =
            seen.jobs_written(Queue(&name)).map(|(_, place, value)| (place, &value[HEADER_BYTES..])).collect();
        let wraps = |(letter, job): (&&[u8], &Job)| letter.ends_with(&job.value) && attempts_in(letter) == job.attempts;
        // An earlier letter is rewritten to wake the consumers of its queue.
        written.retain(|place, letter| !self.letters.get(*place).is_some_and(|job| wraps((letter, job))));
        let same = written.len() == dying.len() && written.values().zip(&dying).all(wraps);
        ensure(same, || format!("the dead letters of {dying:?} are {written:?}"))?;
        self.letters.extend(written.into_keys().map(Bytes::copy_from_slice).zip(dying));
        let stored: Vec<_> = seen.below(Queue(&name).prefix()).collect();
        ensure(stored.len() == self.letters.len(), || format!("the letters of {:?} are {stored:?}", self.letters))
    }

    /// Consumers that have found nothing claim again only when a ready job is written.
    fn check_waking(&mut self, seen: &Observation) -> Result<(), Rejection> {
        let can_claim = self.jobs.values().any(|job| job.status == Status::Ready) && self.capacity() > 0;
        if std::mem::replace(&mut self.consumers_wait, !can_claim) && can_claim {
            let woken = seen.jobs_written(Queue(self.name)).any(|(state, ..)| state == State::Ready);
            ensure(woken, || "consumers are woken when they can take a job, but no ready job was written".into())?;
        }
        Ok(())
    }
}

fn compare_job(seen: &Observation, queue: Queue, place: &Bytes, job: &Job) -> Result<(), Rejection> {
    let found = seen.keys.get(&queue.job(job.status.state(), place));
    let same = found.is_some_and(|value| attempts_in(value) == job.attempts && value[HEADER_BYTES..] == job.value);
    ensure(same, || format!("{}, but {job:?} at {place:?} is stored as {found:?}", job.rule))?;

    let details = Place::parse(place).and_then(|place| seen.keys.get(&queue.details(&place.identity())));
    let has = |field: &Bytes| contains(details.map_or(&[], |details| details), field);
    ensure([&job.key, &job.error, &job.holder].into_iter().all(has), || {
        format!("{job:?} has the details {details:?}")
    })?;

    let Some(successor) = &job.successor else { return Ok(()) };
    let found = seen.keys.get(&[&queue.successors(), &job.id[..], &[0]].concat());
    let same = found.is_some_and(|value| value[HEADER_BYTES..] == successor.job.value);
    ensure(same, || format!("a successor is not lost, but that of {job:?} is stored as {found:?}"))
}
