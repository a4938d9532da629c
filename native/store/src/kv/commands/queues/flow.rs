//! Pausing a queue, and limiting how many of its jobs are held at once.

use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};

use super::catalog;
use super::layout::{Queue, State};
use super::options::QueueOptions;
use crate::kv::commands::step::{Abort, Step};

/// How many more jobs may be delivered.
pub fn capacity(step: &mut Step, queue: Queue, options: &QueueOptions) -> Result<usize, Failure> {
    match options.concurrency {
        _ if options.paused && !planted::is(Defect::PauseIgnored) => Ok(0),
        None => Ok(usize::MAX),
        Some(limit) if planted::is(Defect::ConcurrencyPerClaim) => Ok(limit),
        Some(limit) => Ok(limit - step.overlay.first_keys(&queue.jobs(State::Held), limit)?.len()),
    }
}

/// Runs `command`, which may end deliveries, and wakes the consumers if that lets them take jobs again.
pub fn waking<T>(
    step: &mut Step,
    queue: Queue,
    command: impl FnOnce(&mut Step) -> Result<T, Abort>,
) -> Result<T, Abort> {
    if !catalog::is_extended(step, queue)? {
        return command(step);
    }
    let options = QueueOptions::read(step, queue)?;
    let was_stopped = capacity(step, queue, &options)? == 0;
    let result = command(step)?;
    if was_stopped && capacity(step, queue, &options)? > 0 {
        wake(step, queue)?;
    }
    Ok(result)
}

/// Follows the withdrawal of the job that was in `state` at `place`. If that was the last ready one, consumers may have
/// been [woken](wake) by it, and would sleep on.
pub fn withdrawn(step: &mut Step, queue: Queue, state: State, place: &[u8]) -> Result<(), Failure> {
    if state == State::Ready
        && catalog::is_extended(step, queue)?
        && step.overlay.last_key(&queue.jobs(state))?.is_some_and(|last| last[1..] < *queue.job(state, place))
    {
        wake(step, queue)?;
    }
    Ok(())
}

/// Consumers wake only for a write of a ready job, and those that are backing off only if that job is still ready a
/// moment later. So this rewrites the last one.
pub fn wake(step: &mut Step, queue: Queue) -> Result<(), Failure> {
    let ready = queue.jobs(State::Ready);
    // The cached head spares an empty queue the scan.
    if step.overlay.first_keys(&ready, 1)?.is_empty() || planted::is(Defect::ConsumersNotWoken) {
        return Ok(());
    }
    if let Some(last) = step.overlay.last_key(&ready)?
        && let Some(value) = step.value(&last[1..])?
    {
        step.budget.spend(value.len());
        step.put(&last[1..], &value)?;
    }
    Ok(())
}
