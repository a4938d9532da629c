//! A replacement that arrives while its job is held waits as that job's one successor. It is enqueued when the job is
//! acknowledged or dead-lettered.

use bytes::Bytes;
use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};

use super::details::{Arrival, Details};
use super::entries::Header;
use super::jobs;
use super::layout::{END, Place, Queue};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::Enqueue;

fn key(queue: Queue, id: &[u8]) -> Vec<u8> {
    [&queue.successors(), id, &[END]].concat()
}

/// Keeps `job` as the successor of the one at `place`, instead of any earlier successor.
pub fn keep(step: &mut Step, queue: Queue, place: &[u8], job: &Enqueue) -> Result<(), Abort> {
    let replaces = step.delete(&key(queue, &job.id))?;
    jobs::check_limit(step, queue, &job.options, replaces)?;
    let arrival = Arrival { revision: step.command.index, position: step.position as u64, key: job.key.clone() };
    Details::update(step, queue, place, |details| details.successor = Some(arrival))?;
    let now = step.command.time_ms;
    step.put(&key(queue, &job.id), &Header::default().due(job.due, now).waiting(now, job.due).join(&job.value))?;
    Ok(())
}

/// Enqueues the successor of the job `id`, which had the ordering key `former_key` and has just been removed.
pub fn start(step: &mut Step, queue: Queue, id: &[u8], arrival: &Arrival, former_key: &Bytes) -> Result<(), Abort> {
    let Some(value) = step.value(&key(queue, id))? else { return Ok(()) };
    step.budget.spend(value.len());
    discard(step, queue, id)?;
    if planted::is(Defect::SuccessorDropped) {
        return Ok(());
    }
    // No job with that key can have started since the successor arrived, so it keeps its turn among them.
    let place = match !former_key.is_empty() && *former_key == arrival.key {
        true => Place { revision: arrival.revision, position: arrival.position, id },
        false => Place { revision: step.command.index, position: step.extra_position() as u64, id },
    };
    let (header, payload) = Header::split(&value);
    let (header, due) = header.done_waiting();
    jobs::add(step, queue, place, &arrival.key, &header.join(payload), due)
}

pub fn discard(step: &mut Step, queue: Queue, id: &[u8]) -> Result<(), Failure> {
    step.delete(&key(queue, id)).map(drop)
}
