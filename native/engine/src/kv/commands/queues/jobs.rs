//! Adding, finding, moving and removing jobs.

use super::catalog::{self, Removal};
use super::entries::Header;
use super::layout::{self, Place, Queue, State};
use super::options::{self, QueueOptions};
use crate::base::error::Failure;
use crate::base::planted::{self, Defect};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{Due, Enqueue, JobRef, Life, check_key};
use crate::kv::record::Record;
use crate::kv::record::SharedBytes;
use crate::kv::record::totals::{Sums, Total};

/// The result of an enqueue.
pub enum Enqueued {
    Added = 0,
    Duplicate = 1,
    Replaced = 2,
}

struct Job {
    state: State,
    place: Vec<u8>,
    value: SharedBytes,
}

pub fn enqueue(step: &mut Step, queue: Queue, job: &Enqueue) -> Result<Enqueued, Abort> {
    layout::check_length(queue.0, &job.id).map_err(Abort::Refused)?;
    let prefix = queue.prefix();
    let mut result = Enqueued::Added;
    if !job.id.is_empty() && step.value(&queue.id(&job.id))?.is_some() {
        if !job.replace {
            return Ok(Enqueued::Duplicate);
        }
        if let Some(Job { state, place, .. }) = with_id(step, queue, &job.id)? {
            if state == State::Held {
                return Ok(Enqueued::Duplicate);
            }
            step.delete(&queue.job(state, &place))?;
            result = Enqueued::Replaced;
        }
    }
    let total = catalog::create(step, &prefix, &queue.options(), &job.options)?;
    let limit = QueueOptions::read(step, queue)?.limit;
    let is_full = |total: Total| {
        let count = total.count.saturating_sub(planted::is(Defect::LimitOffByOne).into());
        // A replacement does not add to the count.
        let count = if matches!(result, Enqueued::Replaced) { 0 } else { count };
        limit.is_reached_by(Sums { count, bytes: total.bytes, weight: 0 })
    };
    if is_full(total) && is_full(catalog::without_longer_names(step, &prefix, total)?) {
        return Err(catalog::full(step, &prefix));
    }
    let place = Place { revision: step.command.index, position: step.position as u64, id: &job.id };
    let value = Header::default().due(job.due, step.command.time_ms).join(&job.value);
    store(step, queue, &place.encode(), &value, job.due)?;
    if !job.id.is_empty() {
        step.put(&queue.id(&job.id), format!("\u{1}[{} {}]", place.revision, place.position).as_bytes())?;
    }
    Ok(result)
}

/// Writes a job as ready or delayed.
pub fn store(step: &mut Step, queue: Queue, place: &[u8], value: &[u8], due: Due) -> Result<(), Abort> {
    let ready = queue.job(State::Ready, place);
    check_key(&ready).map_err(Abort::Refused)?;
    let delay = match due {
        Due::After(ms) if ms > 0 => Some(Life::Ttl(ms)),
        Due::At(epoch_ms) if epoch_ms > step.command.time_ms => Some(Life::Until(epoch_ms)),
        _ => None,
    };
    match delay {
        Some(delay) => step.put_aside(&queue.job(State::Later, place), value, delay, &ready)?,
        None => step.put(&ready, value)?,
    };
    Ok(())
}

/// Removes a job and frees its id.
pub fn remove(step: &mut Step, queue: Queue, state: State, place: &[u8]) -> Result<(), Failure> {
    step.delete(&queue.job(state, place))?;
    free_id(step, queue, place)
}

fn free_id(step: &mut Step, queue: Queue, place: &[u8]) -> Result<(), Failure> {
    if let Some(Place { id, .. }) = Place::parse(place).filter(|place| !place.id.is_empty()) {
        step.delete(&queue.id(id))?;
    }
    Ok(())
}

/// Returns the job's previous state.
pub fn cancel(step: &mut Step, queue: Queue, job: &JobRef) -> Result<Option<State>, Abort> {
    let Some(Job { state, place, .. }) = find(step, queue, job)? else { return Ok(None) };
    remove(step, queue, state, &place)?;
    Ok(Some(state))
}

/// Returns the job's previous state.
pub fn reschedule(step: &mut Step, queue: Queue, job: &JobRef, due: Due) -> Result<Option<State>, Abort> {
    let Some(Job { state, place, value }) = find(step, queue, job)? else { return Ok(None) };
    if state != State::Held {
        step.delete(&queue.job(state, &place))?;
        let (header, payload) = Header::split(&value);
        store(step, queue, &place, &header.due(due, step.command.time_ms).join(payload), due)?;
    }
    Ok(Some(state))
}

pub(super) fn purge(step: &mut Step, queue: Queue) -> Result<Removal, Failure> {
    let mut removal = Removal::default();
    remove_all(step, queue, &[State::Ready, State::Later], &mut removal)?;
    Ok(removal)
}

/// The order of the steps leaves a consistent queue after each command.
pub(super) fn delete_queue(step: &mut Step, queue: Queue) -> Result<Removal, Failure> {
    let mut removal = Removal::default();
    removal.clear(step, &queue.schedules())?;
    remove_all(step, queue, &State::ALL, &mut removal)?;
    removal.clear(step, &queue.ids())?;
    removal.finish(step, &queue.prefix(), &queue.options())
}

fn remove_all(step: &mut Step, queue: Queue, states: &[State], removal: &mut Removal) -> Result<(), Failure> {
    for prefix in states.iter().map(|state| queue.jobs(*state)) {
        for key in removal.clear(step, &prefix)? {
            free_id(step, queue, &key[1 + prefix.len()..])?;
            removal.count += 1;
        }
    }
    Ok(())
}

fn find(step: &mut Step, queue: Queue, job: &JobRef) -> Result<Option<Job>, Failure> {
    match with_id(step, queue, &job.id)? {
        None => at(step, queue, &job.place),
        found => Ok(found),
    }
}

fn at(step: &mut Step, queue: Queue, place: &[u8]) -> Result<Option<Job>, Failure> {
    for state in State::ALL {
        if let Some(value) = step.value(&queue.job(state, place))? {
            return Ok(Some(Job { state, place: place.to_vec(), value }));
        }
    }
    Ok(None)
}

fn with_id(step: &mut Step, queue: Queue, id: &[u8]) -> Result<Option<Job>, Failure> {
    let Some(stored) = step.overlay.get(&queue.id(id))? else { return Ok(None) };
    let marker = Record::parse(&stored)?;
    let mut numbers = options::tokens(marker.value).map_while(|token| token.parse().ok());
    match (numbers.next(), numbers.next()) {
        (Some(revision), Some(position)) => at(step, queue, &Place { revision, position, id }.encode()),
        // 0.3.0 did not store the place, but it wrote the id and the job in one command.
        _ => search(step, queue, marker.modified, id),
    }
}

/// Finds the job with `id` among those that were enqueued at `revision`.
fn search(step: &mut Step, queue: Queue, revision: u64, id: &[u8]) -> Result<Option<Job>, Failure> {
    for state in State::ALL {
        let start = 1 + queue.jobs(state).len();
        let keys = catalog::keys(step, &queue.job(state, &layout::integer(revision)), u16::MAX.into(), usize::MAX)?;
        let mut places = keys.iter().map(|key| &key[start..]);
        if let Some(place) = places.find(|place| Place::parse(place).is_some_and(|place| place.id == id)) {
            return at(step, queue, place);
        }
    }
    Ok(None)
}
