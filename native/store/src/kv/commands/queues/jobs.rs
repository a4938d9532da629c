//! Adding, finding, moving and removing jobs.

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};

use super::catalog::{self, Removal};
use super::details::Details;
use super::entries::Header;
use super::layout::{self, Place, Queue, State};
use super::options::{self, QueueOptions};
use super::ordering::Ordered;
use super::{flow, successors};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{Due, Enqueue, JobRef, Lifetime, check_key};
use crate::kv::record::Record;
use crate::kv::record::SharedBytes;
use crate::kv::record::totals::{Sums, Total};

/// The result of an enqueue.
pub enum Enqueued {
    Added = 0,
    Duplicate = 1,
    Replaced = 2,
    Successor = 3,
}

/// Why a job is removed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// It was acknowledged or dead-lettered, so its successor follows.
    Finished,
    /// Its successor goes with it.
    Cancelled,
}

struct Job {
    state: State,
    place: Vec<u8>,
    value: SharedBytes,
}

pub fn enqueue(step: &mut Step, queue: Queue, job: &Enqueue) -> Result<Enqueued, Abort> {
    layout::check_job_length(queue.0, &job.id, &job.key).map_err(Abort::Refused)?;
    let mut result = Enqueued::Added;
    if !job.id.is_empty() && step.value(&queue.id(&job.id))?.is_some() {
        if !job.replace {
            return Ok(Enqueued::Duplicate);
        }
        match with_id(step, queue, &job.id)? {
            Some(Job { state: State::Held, place, .. }) if job.successor => {
                return successors::keep(step, queue, &place, job).map(|()| Enqueued::Successor);
            }
            Some(Job { state: State::Held, .. }) => return Ok(Enqueued::Duplicate),
            Some(Job { state, place, .. }) => {
                step.delete(&queue.job(state, &place))?;
                remove_details(step, queue, state, &place, End::Cancelled)?;
                result = Enqueued::Replaced;
            }
            None => {}
        }
    }
    check_limit(step, queue, &job.options, matches!(result, Enqueued::Replaced))?;
    let place = Place { revision: step.command.index, position: step.position as u64, id: &job.id };
    let value = Header::default().due(job.due, step.command.time_ms).join(&job.value);
    add(step, queue, place, &job.key, &value, job.due)?;
    Ok(result)
}

/// Creates a queue that does not exist, and returns its total. A handle does that after its queue was deleted, and all
/// of its `options` must apply again.
pub fn create(step: &mut Step, queue: Queue, options: &[u8]) -> Result<Total, Abort> {
    let total = catalog::create(step, &queue.prefix(), &queue.options(), options)?;
    if step.is_stamped() && options::are_extended(&step.value(&queue.options())?.unwrap_or_default()) {
        catalog::extend(step, queue)?;
    }
    Ok(total)
}

/// Creates the queue with `options` if needed, and fails unless it has room. A job that `replaces` another does not add
/// to the count.
pub fn check_limit(step: &mut Step, queue: Queue, options: &[u8], replaces: bool) -> Result<(), Abort> {
    let prefix = queue.prefix();
    let total = step.total(&prefix)?.map_or_else(|| create(step, queue, options), Ok)?;
    let limit = QueueOptions::read_limit(step, queue)?;
    let is_full = |total: Total| {
        let count = total.count.saturating_sub(planted::is(Defect::LimitOffByOne).into());
        limit.is_reached_by(Sums { count: if replaces { 0 } else { count }, bytes: total.bytes, weight: 0 })
    };
    if is_full(total) && is_full(catalog::without_longer_names(step, &prefix, total)?) {
        return Err(catalog::full(step, &prefix));
    }
    Ok(())
}

/// Stores a new job, whose ordering `key` may be empty.
pub fn add(step: &mut Step, queue: Queue, place: Place, key: &Bytes, value: &[u8], due: Due) -> Result<(), Abort> {
    match key.is_empty() {
        true => store(step, queue, &place.encode(), value, due)?,
        false => Ordered { queue, key }.add(step, place, value, due)?,
    }
    Ok(index_id(step, queue, place)?)
}

/// Records where the job with the id of `place` is, if that has one.
pub fn index_id(step: &mut Step, queue: Queue, place: Place) -> Result<(), Failure> {
    if !place.id.is_empty() {
        step.put(&queue.id(place.id), format!("\u{1}[{} {}]", place.revision, place.position).as_bytes())?;
    }
    Ok(())
}

/// Writes a job as ready or delayed.
pub fn store(step: &mut Step, queue: Queue, place: &[u8], value: &[u8], due: Due) -> Result<(), Abort> {
    let ready = queue.job(State::Ready, place);
    check_key(&ready).map_err(Abort::Refused)?;
    let delay = match due {
        Due::After(ms) if ms > 0 => Some(Lifetime::Ttl(ms)),
        Due::At(epoch_ms) if epoch_ms > step.command.time_ms => Some(Lifetime::Until(epoch_ms)),
        _ => None,
    };
    match delay {
        Some(delay) => step.put_aside(&queue.job(State::Later, place), value, delay, &ready)?,
        None => step.put(&ready, value)?,
    };
    Ok(())
}

/// Removes a job and frees its id.
pub fn remove(step: &mut Step, queue: Queue, state: State, place: &[u8], end: End) -> Result<(), Abort> {
    step.delete(&queue.job(state, place))?;
    free_id(step, queue, place)?;
    remove_details(step, queue, state, place, end)
}

/// Lets the jobs proceed that have waited for the one that was at `place`.
fn remove_details(step: &mut Step, queue: Queue, state: State, place: &[u8], end: End) -> Result<(), Abort> {
    if end == End::Cancelled {
        flow::withdrawn(step, queue, state, place)?;
    }
    let Details { key, successor, .. } = Details::take(step, queue, place)?;
    // First, because the successor may be the next job with that key.
    if let (Some(arrival), Some(Place { id, .. })) = (successor, Place::parse(place)) {
        match end {
            End::Finished => successors::start(step, queue, id, &arrival, &key)?,
            End::Cancelled => successors::discard(step, queue, id)?,
        }
    }
    if key.is_empty() { Ok(()) } else { Ordered { queue, key: &key }.remove(step, state, place) }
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
    remove(step, queue, state, &place, End::Cancelled)?;
    Ok(Some(state))
}

/// Returns the job's previous state.
pub fn reschedule(step: &mut Step, queue: Queue, job: &JobRef, due: Due) -> Result<Option<State>, Abort> {
    let Some(Job { state, place, value }) = find(step, queue, job)? else { return Ok(None) };
    let (header, payload) = Header::split(&value);
    let header = header.due(due, step.command.time_ms);
    match state {
        State::Held => {}
        State::Blocked => {
            step.put(&queue.job(state, &place), &header.waiting(step.command.time_ms, due).join(payload))?;
        }
        State::Ready | State::Later => {
            step.delete(&queue.job(state, &place))?;
            flow::withdrawn(step, queue, state, &place)?;
            store(step, queue, &place, &header.join(payload), due)?;
        }
    }
    Ok(Some(state))
}

pub(super) fn purge(step: &mut Step, queue: Queue) -> Result<Removal, Abort> {
    let mut removal = Removal::default();
    remove_all(step, queue, &[State::Ready, State::Later], &mut removal)?;
    Ok(removal)
}

/// The order of the steps leaves a consistent queue after each command.
pub(super) fn delete_queue(step: &mut Step, queue: Queue) -> Result<Removal, Abort> {
    let mut removal = Removal::default();
    removal.clear(step, &queue.schedules())?;
    remove_all(step, queue, &State::ALL, &mut removal)?;
    removal.clear(step, &queue.ids())?;
    Ok(removal.finish(step, &queue.prefix(), &queue.options())?)
}

/// Removes the jobs in `states`. Those that wait for them go first, so that none takes their place.
fn remove_all(step: &mut Step, queue: Queue, states: &[State], removal: &mut Removal) -> Result<(), Abort> {
    let is_extended = catalog::is_extended(step, queue)?;
    if is_extended {
        for key in removal.clear(step, &queue.successors())? {
            // The details are found by the id alone.
            let place = [&layout::integer(0).repeat(2), &key[1 + queue.successors().len()..]].concat();
            Details::update(step, queue, &place, |details| details.successor = None)?;
            removal.count += 1;
        }
    }
    for state in is_extended.then_some(&State::Blocked).into_iter().chain(states) {
        let prefix = queue.jobs(*state);
        for key in removal.clear(step, &prefix)? {
            let place = &key[1 + prefix.len()..];
            free_id(step, queue, place)?;
            let key = &Details::take(step, queue, place)?.key;
            if !key.is_empty() {
                Ordered { queue, key }.forget(step, *state, place)?;
            }
            removal.count += 1;
        }
    }
    Ok(())
}

fn find(step: &mut Step, queue: Queue, job: &JobRef) -> Result<Option<Job>, Failure> {
    if let Some(found) = with_id(step, queue, &job.id)? {
        return Ok(Some(found));
    }
    match at(step, queue, &job.place)? {
        None => moved_from(step, queue, &job.place),
        found => Ok(found),
    }
}

/// Finds the job that has left `place` when it became the head of its ordering key.
fn moved_from(step: &mut Step, queue: Queue, place: &[u8]) -> Result<Option<Job>, Failure> {
    let key = &Details::read(step, queue, place)?.key;
    let head = if key.is_empty() { None } else { Ordered { queue, key }.head(step)? };
    match head {
        Some((_, head)) if Place::parse(&head).map(Place::unmoved) == Place::parse(place) => at(step, queue, &head),
        _ => Ok(None),
    }
}

fn at(step: &mut Step, queue: Queue, place: &[u8]) -> Result<Option<Job>, Failure> {
    for state in State::ALL.into_iter().chain(catalog::is_extended(step, queue)?.then_some(State::Blocked)) {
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
