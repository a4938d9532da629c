//! Keeps a poison job, one that crashes its process, from using up the attempts of the jobs that run beside it.
//!
//! A job whose consumer crashed is a *suspect*. Its last attempt is isolated:
//!
//! - it never shares a session with another suspect of its queue;
//! - until it is settled, that session gets no other job of the queue and no suspect of any queue. This ends after
//!   [`ISOLATION_MS`], so that a long job does not stall the queue.
//!
//! It does not wait for suspects of other queues, because those may in turn be waiting for its result.

use super::entries::{BYTE_ARRAY, Header};
use super::layout::{self, Queue, State};
use crate::base::error::Failure;
use crate::base::limits::DELETE_RANGE_MAX;
use crate::kv::expiry;
use crate::kv::op::Life;
use crate::kv::step::{Abort, Step};

const ISOLATION_MS: u64 = 60_000;

/// The key of the job that the sender's session runs in isolation.
pub fn current(step: &mut Step) -> Result<Option<Vec<u8>>, Failure> {
    let Some(marker) = step.value(&layout::isolated(step.command.id.node))? else { return Ok(None) };
    let job = marker.get(1..).unwrap_or_default();
    let held = step.overlay.get(job)?.is_some_and(|stored| expiry::is_owned_by(&stored, step.command));
    Ok(held.then(|| job.to_vec()))
}

/// The highest attempt among the suspects of `queue` that the sender's session holds; 0 if it holds none.
pub fn highest_suspect(step: &mut Step, queue: Queue) -> Result<u32, Failure> {
    let mut highest = 0;
    for key in expiry::owned_keys(step.overlay, step.command, &queue.jobs(State::Held), DELETE_RANGE_MAX)? {
        let header = Header::split(&step.value(&key)?.unwrap_or_default()).0;
        if header.suspect {
            highest = highest.max(header.taken);
        }
    }
    Ok(highest)
}

pub fn begin(step: &mut Step, job: &[u8]) -> Result<(), Abort> {
    let marker = [&[BYTE_ARRAY], job].concat();
    step.put_for(&layout::isolated(step.command.id.node), &marker, Some(Life::Ttl(ISOLATION_MS))).map(drop)
}

/// Ends the isolation of the held `job`, if it has any.
pub fn end(step: &mut Step, job: &[u8]) -> Result<(), Failure> {
    if current(step)?.is_some_and(|isolated| isolated == job) {
        step.delete(&layout::isolated(step.command.id.node))?;
    }
    Ok(())
}
