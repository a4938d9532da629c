//! Recurring jobs. One command enqueues a tick's job and advances the schedule, so each tick is enqueued once.
//!
//! ```text
//! schedule := 2 u8 · next_tick u64 · last_fired u64 · queue name length u32 · recurrence bytes · value bytes
//!             · [1 u8]                                                          if it is exclusive
//! ```

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};

use super::entries::BYTE_ARRAY;
use super::jobs::Enqueued;
use super::layout::{self, Queue};
use super::recurrence::Recurrence;
use super::{catalog, jobs};
use crate::kv::commands::expiry::{LATEST_SCHEDULED, Timer};
use crate::kv::commands::step::{Abort, Step, invalid};
use crate::kv::op::{Enqueue, Schedule};
use crate::kv::record::mark::PRESENT;
use crate::kv::record::{DATA, EXPIRY, key_in};

/// Schedules whose queue is full stay due, so that the most overdue one gets the next free slot. Each tick reads them,
/// so those beyond these bounds are postponed instead.
const WAITING_MAX: usize = 256;
const WAITING_BYTES_MAX: usize = 4 << 20;
const POSTPONE_MS: u64 = 10_000;
/// As in cron, a clock that goes back further than this was wrong before, and schedules follow the new time.
const CORRECTION_MS: u64 = 3 * 3_600_000;
/// An id such as `[:invoice 7]` is not that of a job of the schedule `:invoice`, since its number is not a time within
/// these twenty years of the present.
const TICKS_WITHIN_MS: u64 = 20 * 366 * 86_400_000;
/// About what a job takes besides its value and the names in its keys: two records, each with a header.
const JOB_OVERHEAD_BYTES: usize = 128;

struct Stored {
    next: u64,
    /// No tick up to this time fires again, unless the clock is set back by more than [`CORRECTION_MS`].
    last: u64,
    name_bytes: u32,
    recurrence: Bytes,
    value: Bytes,
    exclusive: bool,
    /// Its queue is [extended](catalog::is_extended). Otherwise it is read as cluster version 2 reads it.
    is_extended: bool,
}

impl Stored {
    /// `None` if the key is absent or does not hold a schedule.
    fn read(step: &mut Step, key: &[u8]) -> Result<Option<Stored>, Failure> {
        let stored = step.value(key)?.and_then(|value| Stored::decode(value.strip_prefix(&[BYTE_ARRAY])?).ok());
        let Some(stored) = stored else { return Ok(None) };
        let is_extended = match layout::split_schedule(key, stored.name_bytes as usize) {
            Some((name, _)) => catalog::is_extended(step, Queue(name))?,
            None => false,
        };
        Ok(Some(Stored { exclusive: stored.exclusive && is_extended, is_extended, ..stored }))
    }

    fn ticks(&self) -> Option<Recurrence> {
        let is_known = self.is_extended || self.recurrence.first() != Some(&Schedule::SIX_FIELDS);
        Recurrence::decode(self.recurrence.clone()).ok().filter(|_| is_known)
    }

    fn decode(fields: &[u8]) -> Result<Stored, Failure> {
        let mut reader = Reader::new(Bytes::copy_from_slice(fields));
        let next = reader.u64()?;
        let last = reader.u64()?;
        let name_bytes = reader.u32()?;
        let recurrence = reader.bytes()?;
        let value = reader.bytes()?;
        Ok(Stored { next, last, name_bytes, recurrence, value, exclusive: reader.u8() == Ok(1), is_extended: false })
    }

    /// Whether an unfinished job of the schedule `id` prevents one for `tick`.
    fn excludes(&self, step: &Step, queue: Queue, id: &[u8], tick: u64) -> Result<bool, Failure> {
        if !self.exclusive || planted::is(Defect::ExclusiveTicksOverlap) {
            return Ok(false);
        }
        let around = [tick.saturating_sub(TICKS_WITHIN_MS), tick.saturating_add(TICKS_WITHIN_MS)];
        let [from, to] = around.map(|time| key_in(DATA, &queue.id(&job_id(id, time))));
        Ok(!step.overlay.keys(&from, &to, 1)?.is_empty())
    }

    /// Enqueues the job of the schedule `id` for `tick`. Returns false if an unfinished job prevents that.
    fn enqueue(&self, step: &mut Step, queue: Queue, id: &[u8], tick: u64) -> Result<bool, Abort> {
        if self.excludes(step, queue, id, tick)? {
            return Ok(false);
        }
        let job = Enqueue { id: job_id(id, tick).into(), value: self.value.clone(), ..Enqueue::default() };
        Ok(matches!(jobs::enqueue(step, queue, &job)?, Enqueued::Added))
    }

    fn write(&self, step: &mut Step, key: &[u8], wake_at: u64) -> Result<(), Failure> {
        let mut out = vec![BYTE_ARRAY];
        out.put_u64_le(self.next);
        out.put_u64_le(self.last);
        out.put_u32_le(self.name_bytes);
        put_bytes(&mut out, &self.recurrence);
        put_bytes(&mut out, &self.value);
        out.extend(self.exclusive.then_some(1));
        let set_at = self.last.max(step.command.time_ms);
        if set_at > latest(step)? {
            set_latest(step, set_at)?;
        }
        step.overlay.put_until(key, &out, Some(Timer::Schedule.mark(wake_at, set_at)), step.command.index).map(drop)
    }
}

/// Creates or replaces a schedule and returns its next tick.
pub fn set(step: &mut Step, queue: Queue, schedule: &Schedule) -> Result<u64, Abort> {
    let Schedule { options, id, recurrence, value, exclusive } = schedule.clone();
    layout::check_length(queue.0, &job_id(&id, u64::MAX)).map_err(Abort::Refused)?;
    let key = queue.schedule(&id);
    let now = step.command.time_ms;
    let previous = Stored::read(step, &key)?;
    let last = previous.as_ref().map_or(0, |previous| previous.last);
    let Some(upcoming) = Recurrence::decode(recurrence.clone()).map_err(Abort::Refused)?.after(now.max(last)) else {
        return Err(Abort::Refused(Failure::invalid("This schedule would never run. Check its days and months.")));
    };
    // Applications register their schedules at every start, which must not drop a tick that is due.
    let next = previous.as_ref().map(|previous| previous.next).filter(|next| *next <= now).unwrap_or(upcoming);
    if step.total(&queue.prefix())?.is_none() {
        jobs::create(step, queue, &options)?;
    }
    let is_extended = schedule.is_extended() && catalog::extend(step, queue)?;
    let name_bytes = queue.0.len() as u32;
    Stored { next, last, name_bytes, recurrence, value, exclusive, is_extended }.write(step, &key, next)?;
    Ok(next)
}

/// See [`QueueOp::RunSchedule`](crate::kv::op::QueueOp::RunSchedule). The regular ticks stay as they are.
pub fn run_now(step: &mut Step, queue: Queue, id: &[u8]) -> Result<i64, Abort> {
    let Some(schedule) = Stored::read(step, &queue.schedule(id))? else { return Ok(0) };
    if step.budget.is_spent() {
        return Err(invalid("This transaction does too much to also run a schedule. Use several transactions."));
    }
    step.budget.spend(schedule.value.len());
    // Its id must be neither that of an unfinished job nor that of the next tick, which may be overdue.
    let mut time = step.command.time_ms.max(1);
    while time == schedule.next || step.value(&queue.id(&job_id(id, time)))?.is_some() {
        time += 1;
    }
    Ok(if schedule.enqueue(step, queue, id, time)? { time as i64 } else { -1 })
}

/// Whether `job` is the id of a tick of an exclusive schedule that has an unfinished job.
pub fn excludes(step: &mut Step, queue: Queue, job: &[u8]) -> Result<bool, Failure> {
    let now = step.command.time_ms;
    for (id, tick) in layout::numbered(job).filter(|(_, tick)| tick.abs_diff(now) <= TICKS_WITHIN_MS) {
        if let Some(schedule) = Stored::read(step, &queue.schedule(id))? {
            step.budget.spend(schedule.value.len());
            return schedule.excludes(step, queue, id, tick);
        }
    }
    Ok(false)
}

fn latest(step: &mut Step) -> Result<u64, Failure> {
    let stored = step.overlay.found(EXPIRY, LATEST_SCHEDULED)?.unwrap_or_default();
    Ok(stored.last_chunk().map_or(0, |time| u64::from_le_bytes(*time)))
}

fn set_latest(step: &mut Step, time: u64) -> Result<(), Failure> {
    step.overlay.set(EXPIRY, LATEST_SCHEDULED, Some([&PRESENT[..], &time.to_le_bytes()].concat().into()))
}

/// Recomputes the schedules that a wrong clock moved into the future, which would otherwise stop until then.
fn follow_correction(step: &mut Step) -> Result<(), Failure> {
    let now = step.command.time_ms;
    if latest(step)? <= now.saturating_add(CORRECTION_MS) {
        return Ok(());
    }
    for key in Timer::Schedule.set_after(step.overlay, now)? {
        if step.budget.is_spent() {
            return Ok(());
        }
        let Some(schedule) = Stored::read(step, &key)? else { continue };
        step.budget.spend(schedule.value.len());
        let upcoming = schedule.ticks().and_then(|ticks| ticks.after(now));
        let next = upcoming.map_or(schedule.next, |upcoming| upcoming.min(schedule.next));
        Stored { next, last: now, ..schedule }.write(step, &key, next)?;
    }
    set_latest(step, now)
}

/// What the schedules did in one tick.
#[derive(Default)]
pub struct Round {
    /// The budget ran out, so more may be due.
    pub backlog: bool,
    /// The size of the jobs that they enqueued.
    pub added_bytes: u64,
}

/// A schedule whose job does not fit into what is left of `headroom_bytes` stays due.
pub fn fire_due(step: &mut Step, headroom_bytes: u64) -> Result<Round, Failure> {
    follow_correction(step)?;
    let mut round = Round::default();
    if headroom_bytes == 0 {
        return Ok(round);
    }
    let mut waiting = 0;
    let mut waiting_bytes = 0;
    let mut lacks_space = false;
    // Half of the budget is left for retention.
    let max = step.budget.removals / 2;
    let due = Timer::Schedule.due(step.overlay, step.command.time_ms, max)?;
    round.backlog = due.len() == max;
    for key in due {
        if step.budget.is_spent() {
            round.backlog = true;
            break;
        }
        match fire(step, &key, headroom_bytes, &mut round.added_bytes)? {
            Fired::Enqueued(schedule) => schedule.write(step, &key, schedule.next)?,
            Fired::Blocked(schedule) => {
                waiting += 1;
                waiting_bytes += schedule.value.len();
                if waiting > WAITING_MAX || waiting_bytes > WAITING_BYTES_MAX {
                    let later = step.command.time_ms.saturating_add(POSTPONE_MS);
                    schedule.write(step, &key, later)?;
                }
            }
            // Postponing it would write its value again.
            Fired::NoRoom => lacks_space = true,
            Fired::Ended => step.delete(&key).map(drop)?,
        }
    }
    // An immediate tick would only find the same schedules waiting.
    round.backlog &= !lacks_space;
    Ok(round)
}

enum Fired {
    /// With the advanced schedule. An exclusive one may have skipped the tick.
    Enqueued(Stored),
    /// The queue has no space.
    Blocked(Stored),
    /// The cluster has none.
    NoRoom,
    /// The schedule has no further tick, or was overwritten with something else.
    Ended,
}

/// Enqueues one job for all ticks that are due, unless that would take `added_bytes` beyond `headroom_bytes`.
fn fire(step: &mut Step, key: &[u8], headroom_bytes: u64, added_bytes: &mut u64) -> Result<Fired, Failure> {
    let Some(schedule) = Stored::read(step, key)? else { return Ok(Fired::Ended) };
    let Some((name, id)) = layout::split_schedule(key, schedule.name_bytes as usize) else { return Ok(Fired::Ended) };
    let Some(recurrence) = schedule.ticks() else { return Ok(Fired::Ended) };
    step.budget.spend(schedule.value.len());
    let job_bytes = (schedule.value.len() + 2 * key.len() + JOB_OVERHEAD_BYTES) as u64;
    if *added_bytes + job_bytes > headroom_bytes {
        return Ok(Fired::NoRoom);
    }
    step.position = step.extra_position();
    let now = step.command.time_ms;
    match schedule.enqueue(step, Queue(name), id, schedule.next) {
        Ok(_) if planted::is(Defect::TickEnqueuedTwice) => Ok(Fired::Enqueued(schedule)),
        Ok(is_added) => {
            *added_bytes += if is_added { job_bytes } else { 0 };
            let advance = |next| Fired::Enqueued(Stored { next, last: now, ..schedule });
            Ok(recurrence.after(now).map_or(Fired::Ended, advance))
        }
        Err(Abort::Full(_) | Abort::Refused(_)) => Ok(Fired::Blocked(schedule)),
        Err(Abort::Failed(failure)) => Err(failure),
    }
}

fn job_id(schedule: &[u8], tick: u64) -> Vec<u8> {
    layout::pair(schedule, &layout::integer(tick))
}
