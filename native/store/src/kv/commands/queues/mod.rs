//! The rules of queues and logs: limits, attempts, ordering, dead letters, schedules and retention.
//!
//! Jobs, entries, options and readers' positions are ordinary keys ([`layout`]), so clients read and watch them like
//! any others. Clients can also overwrite them, so malformed content must never make the store fail.
//!
//! Invariants:
//! - **Options are stored with the queue or log**, and the engine applies them. A log whose options are unknown is
//!   never trimmed (`queues::options`).
//! - **Commands of cluster version 1 keep their effect**, and the keys keep their layout, so mixed clusters work and
//!   nothing is migrated. Only commands of version 2 set the timers that ticks act on (`queues::on_tick`).
//! - **Wall-clock time comes from the log entry**, and a schedule carries its time zone's transitions, so all members
//!   enqueue the same jobs at the same revision (`recurrence`).
//! - **Dead-lettering cannot fail**: no limit applies, and the letter is built from the job's bytes.
//! - **The rules of cluster version 3 apply only to an *extended* queue**, a flag in its total that only that version
//!   can set. Older commands therefore keep their effect, and a plain queue looks up nothing more (`queues::catalog`).
//! - **Defaults follow the cluster version of the command** (`Step::has_safe_defaults`), never a changed constant.
//! - **Only the first job of an ordering key is ready, delayed or held**, so a claim never skips jobs
//!   (`queues::ordering`).
//! - **A job that becomes claimable causes an event under `:ready`**, the only prefix that consumers watch. Resuming a
//!   queue or freeing a slot therefore rewrites its last ready job (`queues::flow`).
//! - **One command does a bounded amount of work** (`step::Budget`). Deletion and trimming continue in later ones.

mod attempts;
mod catalog;
mod claims;
mod dead_letters;
mod details;
pub mod entries;
mod flow;
mod isolation;
mod jobs;
pub mod layout;
mod logs;
mod options;
mod ordering;
mod recurrence;
mod retention;
mod schedules;
mod successors;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use quorate_base::error::Failure;

use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{LogOp, QueueOp, Written};
pub use catalog::read_total;
use layout::{Log, Queue, State};
pub use options::dead_letter_queue;
pub use recurrence::Recurrence;

/// Runs a command on the queue `name`.
pub fn queue(step: &mut Step, name: &[u8], op: &QueueOp) -> Result<Written, Abort> {
    layout::check_length(name, b"").map_err(Abort::Refused)?;
    let queue = Queue(name);
    match op {
        QueueOp::Enqueue(job) => Ok(Written::Number(jobs::enqueue(step, queue, job)? as i64)),
        QueueOp::Claim(max) => claims::claim(step, queue, *max as usize),
        QueueOp::Settle { place, settlement } => {
            let settled = flow::waking(step, queue, |step| claims::settle(step, queue, place, settlement));
            Ok(Written::Number(settled? as i64))
        }
        QueueOp::Cancel(job) => flow::waking(step, queue, |step| jobs::cancel(step, queue, job)).map(previous_state),
        QueueOp::Reschedule(job, due) => jobs::reschedule(step, queue, job, *due).map(previous_state),
        QueueOp::ReleaseExcept(places) => flow::waking(step, queue, |step| claims::release_except(step, queue, places)),
        QueueOp::Delete => Ok(jobs::delete_queue(step, queue)?.into()),
        QueueOp::Purge => Ok(jobs::purge(step, queue)?.into()),
        QueueOp::Schedule(schedule) => Ok(Written::Number(schedules::set(step, queue, schedule)? as i64)),
        QueueOp::RunSchedule(id) => schedules::run_now(step, queue, id).map(Written::Number),
        QueueOp::RetryDead { options, from, place } => {
            Ok(Written::Number(dead_letters::retry(step, queue, options, Queue(from), place)?.into()))
        }
        QueueOp::Refresh => {
            let exists = catalog::extend(step, queue)?;
            flow::wake(step, queue)?;
            Ok(Written::Existed(exists))
        }
    }
}

fn previous_state(state: Option<State>) -> Written {
    // Clients of 0.4.0 know three states.
    let known = |state| if state == State::Blocked { State::Later } else { state };
    Written::Number(state.map_or(0, |state| known(state) as i64))
}

/// Runs a command on the log `name`.
pub fn log(step: &mut Step, name: &[u8], op: &LogOp) -> Result<Written, Abort> {
    layout::check_length(name, b"").map_err(Abort::Refused)?;
    let log = Log(name);
    match op {
        LogOp::Append { options, weight, value } => logs::append(step, log, options, *weight, value),
        LogOp::Refresh { create, options } => logs::refresh(step, log, create.then_some(options)).map(Written::Existed),
        LogOp::Delete => Ok(logs::delete(step, log)?.into()),
    }
}

/// Enqueues the recurring jobs that are due and fit into `headroom_bytes`, and trims logs. Only commands of cluster
/// version 2 set the timers for this, so a tick has the same effect on all members of a mixed cluster.
pub fn on_tick(step: &mut Step, headroom_bytes: u64) -> Result<schedules::Round, Failure> {
    let round = schedules::fire_due(step, headroom_bytes)?;
    retention::trim_due(step)?;
    Ok(round)
}
