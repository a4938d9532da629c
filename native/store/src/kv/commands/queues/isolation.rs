//! Keeps a poison job, one that crashes its process, from using up the attempts of the jobs that run beside it.
//!
//! A job whose consumer crashed is a *suspect*. Its last attempt is isolated, as is any attempt of a job that has
//! one crash left ([`attempts`]):
//!
//! - It never shares a session with another suspect of its queue.
//! - It waits for the session's other jobs, in all queues, until they are settled or have run for [`QUIET_MS`]
//!   (suspects: [`ISOLATION_MS`]). The session gets no new jobs while it waits for the ordinary ones.
//! - Until it is settled, the session gets no job at all for [`QUIET_MS`], and no suspect or job of the same queue for
//!   [`ISOLATION_MS`].
//!
//! Every wait across queues is bounded, because a job may depend on the result of one in another queue.

use quorate_base::error::Failure;
use quorate_base::limits::DELETE_RANGE_MAX;

use super::attempts::{self, Attempts};
use super::entries::{BYTE_ARRAY, Header};
use super::layout::{self, Queue, State};
use crate::kv::commands::expiry;
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::Lifetime;

const ISOLATION_MS: u64 = 60_000;
/// A job that has run for this long without a crash is presumed harmless.
const QUIET_MS: u64 = 10_000;
/// How long a reservation lasts unless its consumer claims again.
const RESERVATION_MS: u64 = 2_000;

/// What a session may claim from a queue.
#[derive(PartialEq, Eq)]
pub enum Allowed {
    Anything,
    NoSuspects,
    Nothing,
}

/// The jobs of a session that may yet crash its process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Neighbours {
    None,
    Ordinary,
    Suspects,
}

/// The suspects of one queue that a session holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HeldSuspects {
    None,
    /// All of them would survive a crash.
    Sharing,
    /// One of them would not.
    Isolated,
}

/// The key of the job that the sender's session runs in isolation or, if that job is ready, is reserved for.
fn marked(step: &mut Step) -> Result<Option<Vec<u8>>, Failure> {
    let marker = step.value(&layout::isolated(step.command.id.node))?;
    Ok(marker.map(|marker| marker.get(1..).unwrap_or_default().to_vec()))
}

/// How long ago a held job was claimed. A jump of the clock, in either direction, only ends a wait early.
fn age_ms(step: &Step, header: Header) -> u64 {
    step.command.time_ms.abs_diff(header.claimed_ms())
}

pub fn allowed(step: &mut Step, queue: Queue) -> Result<Allowed, Failure> {
    let Some(job) = marked(step)? else { return Ok(Allowed::Anything) };
    let Some(value) = step.value(&job)? else { return Ok(Allowed::Anything) };
    let header = Header::split(&value).0;
    if step.overlay.get(&job)?.is_some_and(|stored| expiry::is_owned_by(&stored, step.command)) {
        let alone = job.starts_with(&queue.jobs(State::Held)) || age_ms(step, header) < QUIET_MS;
        return Ok(if alone { Allowed::Nothing } else { Allowed::NoSuspects });
    }
    // A held job always expires, with its session or its lease.
    let ready = step.overlay.get(&job)?.is_some_and(|stored| !expiry::expires(&stored));
    Ok(if ready && !job.starts_with(&queue.jobs(State::Ready)) { Allowed::Nothing } else { Allowed::Anything })
}

pub fn neighbours(step: &mut Step) -> Result<Neighbours, Failure> {
    let mut found = Neighbours::None;
    for key in expiry::owned_keys(step.overlay, step.command, &layout::all_queues(), DELETE_RANGE_MAX)? {
        let header = Header::split(&step.value(&key)?.unwrap_or_default()).0;
        if header.suspect && age_ms(step, header) < ISOLATION_MS {
            return Ok(Neighbours::Suspects);
        }
        if age_ms(step, header) < QUIET_MS {
            found = Neighbours::Ordinary;
        }
    }
    Ok(found)
}

/// The suspects of `queue` that the sender's session holds.
pub fn held_suspects(step: &mut Step, queue: Queue, attempts: Attempts) -> Result<HeldSuspects, Failure> {
    let held = queue.jobs(State::Held);
    let mut found = HeldSuspects::None;
    for key in expiry::owned_keys(step.overlay, step.command, &held, DELETE_RANGE_MAX)? {
        let header = Header::split(&step.value(&key)?.unwrap_or_default()).0;
        if header.taken == 0 || !attempts::may_be_isolated(step, header) {
            continue;
        }
        if attempts.of_held(step, queue, &key[held.len()..], header)?.needs_isolation(header.taken, header.suspect) {
            return Ok(HeldSuspects::Isolated);
        }
        if header.suspect {
            found = HeldSuspects::Sharing;
        }
    }
    Ok(found)
}

fn mark(step: &mut Step, job: &[u8], ms: u64) -> Result<(), Abort> {
    let marker = [&[BYTE_ARRAY], job].concat();
    step.put_for(&layout::isolated(step.command.id.node), &marker, Some(Lifetime::Ttl(ms))).map(drop)
}

/// Withholds other queues' jobs from the sender's session, so that the ready `job` gets its turn in a busy process.
pub fn reserve(step: &mut Step, queue: Queue, job: &[u8]) -> Result<(), Abort> {
    let node = sender(step);
    step.put_for(&layout::reserver(queue), &node, Some(Lifetime::Ttl(RESERVATION_MS)))?;
    mark(step, job, RESERVATION_MS)
}

/// One session at a time is drained for a queue, so that a suspect does not stall every consumer.
pub fn is_reserved_by_another(step: &mut Step, queue: Queue) -> Result<bool, Failure> {
    let node = sender(step);
    Ok(step.value(&layout::reserver(queue))?.is_some_and(|reserver| reserver[..] != node[..]))
}

fn sender(step: &Step) -> Vec<u8> {
    [&[BYTE_ARRAY][..], &step.command.id.node.to_le_bytes()].concat()
}

pub fn begin(step: &mut Step, job: &[u8]) -> Result<(), Abort> {
    mark(step, job, ISOLATION_MS)
}

/// Ends the isolation of the held `job`, if it has any.
pub fn end(step: &mut Step, job: &[u8]) -> Result<(), Failure> {
    if marked(step)?.is_some_and(|isolated| isolated == job) {
        step.delete(&layout::isolated(step.command.id.node))?;
    }
    Ok(())
}
