//! Estimates the memory that a command's effects take beyond its own size, before it is logged.
//!
//! A log entry is applied as a whole, so only the leader can bound that memory: it spreads such commands over several
//! entries. Outcomes do not count, since the engine bounds them while it applies.

use bytes::Bytes;
use quorate_base::limits::{DELETE_RANGE_MAX, ENTRY_BYTES_MAX, LIVES_MOVED_BYTES};

use super::queues::layout::{Log, Queue};
use crate::kv::op::{ExpiryOp, LogOp, QueueOp, TwoPhase, Txn, Write};
use crate::kv::state::entry_sizes::Sizes;

/// What the overlay and the watch history take for a change of a short key.
const CHANGE_BYTES: usize = 512;
/// The same for a job, with its id and its details.
const JOB_BYTES: usize = 3 * CHANGE_BYTES;

/// The footprint of the command `body`, given the `sizes` of the entries below each prefix.
pub fn of(body: &Bytes, sizes: &impl Fn(&[u8]) -> Sizes) -> usize {
    if Txn::is_plain_put(body) {
        return 0;
    }
    let branch = |writes: &[Write]| writes.iter().map(|write| of_write(write, sizes)).fold(0, usize::saturating_add);
    let txn = |txn: &Txn| branch(&txn.writes).max(branch(&txn.else_writes));
    match ExpiryOp::decode(body) {
        // There is one tick in flight at a time.
        Some(ExpiryOp::Tick { .. } | ExpiryOp::Renew { .. }) => 0,
        Some(ExpiryOp::End) => LIVES_MOVED_BYTES,
        None => match Txn::decode(body.clone()) {
            Ok(decoded) => txn(&decoded),
            Err(_) => TwoPhase::decode(body).map_or(0, |step| step.part().map_or(0, txn)),
        },
    }
}

fn of_write(write: &Write, sizes: &impl Fn(&[u8]) -> Sizes) -> usize {
    match write {
        Write::DeleteRange { limit: 0, .. } => DELETE_RANGE_MAX * CHANGE_BYTES,
        Write::DeleteRange { limit, .. } => DELETE_RANGE_MAX.min(*limit as usize) * CHANGE_BYTES,
        Write::Take { .. } => ENTRY_BYTES_MAX,
        Write::Queue { name, op } => of_queue_op(name, op, |name| sizes(&Queue(name).prefix())),
        Write::Log { name, op: LogOp::Delete } => sizes(&Log(name).prefix()).count.min(DELETE_RANGE_MAX) * CHANGE_BYTES,
        Write::Log { op: LogOp::Append { .. } | LogOp::Refresh { .. }, .. }
        | Write::Put { .. }
        | Write::PutFor { .. }
        | Write::PutKeeping { .. }
        | Write::PutAside { .. }
        | Write::Append(_)
        | Write::Delete { .. }
        | Write::Add { .. }
        | Write::AddFor { .. }
        | Write::Get { .. }
        | Write::Declare { .. }
        | Write::Undeclare { .. } => 0,
    }
}

fn of_queue_op(name: &[u8], op: &QueueOp, jobs: impl Fn(&[u8]) -> Sizes) -> usize {
    let moving = |most: usize| {
        let Sizes { count, largest } = jobs(name);
        most.min(count).min(DELETE_RANGE_MAX).saturating_mul(JOB_BYTES + largest)
    };
    match op {
        QueueOp::Claim(most) => moving(*most as usize),
        QueueOp::ReleaseExcept(_) => moving(usize::MAX),
        QueueOp::Purge | QueueOp::Delete => jobs(name).count.min(DELETE_RANGE_MAX) * JOB_BYTES,
        // Each may rewrite a job: its own, the next of its ordering key, or the last ready one.
        QueueOp::Settle { .. } | QueueOp::Cancel(_) | QueueOp::Reschedule(..) | QueueOp::Refresh => jobs(name).largest,
        QueueOp::Enqueue(job) if job.replace => jobs(name).largest,
        QueueOp::RetryDead { from, .. } => jobs(from).largest,
        // Only the store knows the size of the schedule's job.
        QueueOp::RunSchedule(_) => ENTRY_BYTES_MAX,
        QueueOp::Enqueue(_) | QueueOp::Schedule(_) => 0,
    }
}
