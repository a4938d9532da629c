//! Commands on queues and logs. Kinds above 8 and settlements above 5 came with cluster version 3.
//!
//! ```text
//! queue-op := 1 u8 · options bytes · id bytes · replace u8 · due · value bytes     (enqueue)
//!           | 2 u8 · max u32                                                       (claim)
//!           | 3 u8 · place bytes · settlement                                      (settle)
//!           | 4 u8 · id bytes · place bytes                                        (cancel)
//!           | 5 u8 · id bytes · place bytes · due                                  (reschedule)
//!           | 6 u8 · n u32 · (place bytes)*                                        (release all except these)
//!           | 7 u8 · purge u8                                                      (0 delete, 1 purge)
//!           | 8 u8 · options bytes · id bytes · recurrence bytes · value bytes     (schedule)
//!           | 9 u8 · options bytes · id bytes · replace u8 · due · value bytes · key bytes · successor u8
//!           | 10 u8 · options bytes · id bytes · recurrence bytes · value bytes · exclusive u8
//!           | 11 u8 · id bytes                                                     (run a schedule)
//!           | 12 u8 · options bytes · dead-letter queue bytes · place bytes        (retry a dead letter)
//!           | 13 u8                                                                (refresh)
//! due        := 0 u8 | 1 u8 · delay_ms u64 | 2 u8 · epoch_ms u64
//! settlement := 1 u8                                   (done)
//!             | 2 u8 · delay_ms u64 · reason bytes     (retry; all bits set: after the queue's backoff)
//!             | 3 u8 · reason bytes                    (dead)
//!             | 4 u8                                   (release)
//!             | 5 u8 · ms u64                          (lease)
//!             | 6 u8 · due                             (postpone)
//!             | 7 u8 · delay_ms u64 · limit_ms u64 · reason bytes                  (skip)
//!             | 8 u8 · ms u64 · holder bytes           (lease to a named holder)
//! log-op   := 1 u8 · options bytes · weight u64 · value bytes                      (append)
//!           | 2 u8 · create u8 · options bytes                                     (refresh)
//!           | 3 u8                                                                 (delete)
//! ```
//!
//! A name or id is one encoded key element; an empty id means none. A place is the part of a job's key after its
//! state. `options` are stored only if the command creates the queue or log; empty means the defaults.

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;

use super::flag;

/// When a job becomes ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Due {
    /// Immediately.
    #[default]
    Now,
    /// After this many milliseconds of the replicated clock, which stops while there is no leader.
    After(u64),
    /// At this time of the leader's wall clock, in milliseconds since 1970.
    At(u64),
}

/// See [`QueueOp::Enqueue`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Enqueue {
    /// The queue's options, if this creates it.
    pub options: Bytes,
    /// The deduplication id, or empty.
    pub id: Bytes,
    /// Replace a job with this id unless it is held.
    pub replace: bool,
    /// When the job becomes ready.
    pub due: Due,
    /// The job.
    pub value: Bytes,
    /// The ordering key, or empty. Jobs with the same key run one at a time, in the order of their arrival.
    pub key: Bytes,
    /// With `replace`: if the job with this id is held, keep this one as its successor.
    pub successor: bool,
}

impl Enqueue {
    pub(crate) fn is_extended(&self) -> bool {
        self.successor || !self.key.is_empty()
    }
}

/// Selects the job with `id` or, if there is none, the one at `place`. Either may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobRef {
    /// The deduplication id.
    pub id: Bytes,
    /// The job's key after its state.
    pub place: Bytes,
}

/// How a delivery ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// Removes the job.
    Done,
    /// Requeues the job, or dead-letters it after its last attempt.
    Retry {
        /// `None` for the queue's backoff.
        delay_ms: Option<u64>,
        /// An encoded value for the dead letter.
        reason: Bytes,
    },
    /// Dead-letters the job with this encoded reason.
    Dead(Bytes),
    /// Requeues the job without counting the attempt.
    Release,
    /// Keeps the job held for this many milliseconds, independently of the session.
    Lease(u64),
    /// Requeues the job for later without counting the attempt.
    Postpone(Due),
    /// Leaves a job that the consumer cannot decode to others. It is postponed until `limit_ms` after its first skip,
    /// and from then on retried after the queue's backoff.
    Skip {
        /// How long the job is postponed each time.
        delay_ms: u64,
        /// See above.
        limit_ms: u64,
        /// An encoded value for the job's last error.
        reason: Bytes,
    },
    /// [`Settlement::Lease`] that also records its holder, an encoded value.
    LeaseTo(u64, Bytes),
}

/// See [`QueueOp::Schedule`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// The queue's options, if this creates it.
    pub options: Bytes,
    /// The schedule's id.
    pub id: Bytes,
    /// When it ticks, in the encoding of `kv::queues::recurrence`.
    pub recurrence: Bytes,
    /// The job to enqueue at each tick.
    pub value: Bytes,
    /// Skip a tick while an earlier job of this schedule is unfinished.
    pub exclusive: bool,
}

impl Schedule {
    /// The first byte of a recurrence with six fields.
    pub(crate) const SIX_FIELDS: u8 = 3;

    pub(crate) fn is_extended(&self) -> bool {
        self.exclusive || self.recurrence.first() == Some(&Schedule::SIX_FIELDS)
    }
}

/// A command on one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueOp {
    /// Adds a job, creating the queue if needed. The result is 0 (added), 1 (duplicate), 2 (replaced) or 3 (kept as a
    /// successor).
    Enqueue(Enqueue),
    /// Gives at most this many ready jobs to the sender's session, and dead-letters those with no attempts left.
    Claim(u32),
    /// Ends a delivery. The result is 0 (done), 1 (requeued or leased), 2 (dead-lettered) or -1 (not held).
    Settle {
        /// The held job.
        place: Bytes,
        /// What becomes of it.
        settlement: Settlement,
    },
    /// Removes a job. The result is its previous state: 0 (none), 1 (ready), 2 (delayed or blocked) or 3 (held).
    Cancel(JobRef),
    /// Changes when a job is due, unless it is held. The result is that of [`QueueOp::Cancel`].
    Reschedule(JobRef, Due),
    /// Releases the sender's jobs except those at these places, after a claim whose result is unknown.
    ReleaseExcept(Vec<Bytes>),
    /// Deletes the queue with its jobs, schedules and options. Repeat while the result says that there is more.
    Delete,
    /// Removes the ready and delayed jobs. Repeat while the result says that there is more.
    Purge,
    /// Creates or replaces a recurring job. The result is the time of its next tick.
    Schedule(Schedule),
    /// Enqueues a job of the schedule with this id now. The result is the time in the job's id, 0 if there is no such
    /// schedule, or -1 if an unfinished job of it prevents that.
    RunSchedule(Bytes),
    /// Moves a dead letter's job back to this queue. The result is 1, or 0 if the letter is missing, held or from
    /// another queue, or its job's id is in use, or it is a tick of an exclusive schedule that has an unfinished job.
    RetryDead {
        /// The queue's options, if this creates it.
        options: Bytes,
        /// The name of the dead-letter queue.
        from: Bytes,
        /// The letter.
        place: Bytes,
    },
    /// Applies a change of the queue's options: enables those of cluster version 3, and wakes the waiting consumers.
    Refresh,
}

/// A command on one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOp {
    /// Adds an entry, creating the log if needed.
    Append {
        /// The log's options, if this creates it.
        options: Bytes,
        /// What the entry counts towards the weight limit.
        weight: u64,
        /// The entry.
        value: Bytes,
    },
    /// Applies a change of the log's options or of a reader's position. The result is whether the log existed.
    Refresh {
        /// Create the log if needed.
        create: bool,
        /// The log's options, if this creates it.
        options: Bytes,
    },
    /// Deletes the log with its readers and options. Repeat while the result says that there is more.
    Delete,
}

fn unknown(what: &str, kind: u8) -> Failure {
    Failure::invalid(format!("there is no {what} {kind}."))
}

/// A command has one encoding, so that its cluster version follows from its content.
fn check_kind(kind: u8, needed: u8) -> Result<(), Failure> {
    if kind == needed {
        return Ok(());
    }
    Err(Failure::invalid(format!("this queue command must have kind {needed}, not {kind}.")))
}

fn put_number(out: &mut Vec<u8>, kind: u8, number: u64) {
    out.put_u8(kind);
    out.put_u64_le(number);
}

fn put_fields(out: &mut Vec<u8>, kind: u8, fields: &[&Bytes]) {
    out.put_u8(kind);
    fields.iter().for_each(|field| put_bytes(out, field));
}

impl Due {
    fn encode(self, out: &mut Vec<u8>) {
        match self {
            Due::Now => out.put_u8(0),
            Due::After(ms) => put_number(out, 1, ms),
            Due::At(epoch_ms) => put_number(out, 2, epoch_ms),
        }
    }

    fn decode(reader: &mut Reader) -> Result<Due, Failure> {
        match reader.u8()? {
            0 => Ok(Due::Now),
            1 => Ok(Due::After(reader.u64()?)),
            2 => Ok(Due::At(reader.u64()?)),
            other => Err(unknown("kind of due time", other)),
        }
    }
}

impl JobRef {
    fn decode(reader: &mut Reader) -> Result<JobRef, Failure> {
        Ok(JobRef { id: reader.bytes()?, place: reader.bytes()? })
    }
}

impl Settlement {
    const BACKOFF: u64 = u64::MAX;

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Settlement::Done => out.put_u8(1),
            Settlement::Retry { delay_ms, reason } => {
                put_number(out, 2, delay_ms.unwrap_or(Settlement::BACKOFF));
                put_bytes(out, reason);
            }
            Settlement::Dead(reason) => put_fields(out, 3, &[reason]),
            Settlement::Release => out.put_u8(4),
            Settlement::Lease(ms) => put_number(out, 5, *ms),
            Settlement::Postpone(due) => {
                out.put_u8(6);
                due.encode(out);
            }
            Settlement::Skip { delay_ms, limit_ms, reason } => {
                put_number(out, 7, *delay_ms);
                out.put_u64_le(*limit_ms);
                put_bytes(out, reason);
            }
            Settlement::LeaseTo(ms, holder) => {
                put_number(out, 8, *ms);
                put_bytes(out, holder);
            }
        }
    }

    fn decode(reader: &mut Reader) -> Result<Settlement, Failure> {
        match reader.u8()? {
            1 => Ok(Settlement::Done),
            2 => {
                let delay_ms = Some(reader.u64()?).filter(|ms| *ms != Settlement::BACKOFF);
                Ok(Settlement::Retry { delay_ms, reason: reader.bytes()? })
            }
            3 => Ok(Settlement::Dead(reader.bytes()?)),
            4 => Ok(Settlement::Release),
            5 => Ok(Settlement::Lease(reader.u64()?)),
            6 => Ok(Settlement::Postpone(Due::decode(reader)?)),
            7 => Ok(Settlement::Skip { delay_ms: reader.u64()?, limit_ms: reader.u64()?, reason: reader.bytes()? }),
            8 => Ok(Settlement::LeaseTo(reader.u64()?, reader.bytes()?)),
            other => Err(unknown("settlement", other)),
        }
    }
}

impl QueueOp {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            QueueOp::Enqueue(job @ Enqueue { options, id, replace, due, value, key, successor }) => {
                put_fields(out, if job.is_extended() { 9 } else { 1 }, &[options, id]);
                out.put_u8((*replace).into());
                due.encode(out);
                put_bytes(out, value);
                if job.is_extended() {
                    put_bytes(out, key);
                    out.put_u8((*successor).into());
                }
            }
            QueueOp::Claim(max) => {
                out.put_u8(2);
                out.put_u32_le(*max);
            }
            QueueOp::Settle { place, settlement } => {
                put_fields(out, 3, &[place]);
                settlement.encode(out);
            }
            QueueOp::Cancel(JobRef { id, place }) => put_fields(out, 4, &[id, place]),
            QueueOp::Reschedule(JobRef { id, place }, due) => {
                put_fields(out, 5, &[id, place]);
                due.encode(out);
            }
            QueueOp::ReleaseExcept(places) => {
                out.put_u8(6);
                out.put_u32_le(places.len() as u32);
                places.iter().for_each(|place| put_bytes(out, place));
            }
            QueueOp::Delete => out.put_slice(&[7, 0]),
            QueueOp::Purge => out.put_slice(&[7, 1]),
            QueueOp::Schedule(schedule @ Schedule { options, id, recurrence, value, exclusive }) => {
                put_fields(out, if schedule.is_extended() { 10 } else { 8 }, &[options, id, recurrence, value]);
                out.extend(schedule.is_extended().then_some(u8::from(*exclusive)));
            }
            QueueOp::RunSchedule(id) => put_fields(out, 11, &[id]),
            QueueOp::RetryDead { options, from, place } => put_fields(out, 12, &[options, from, place]),
            QueueOp::Refresh => out.put_u8(13),
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<QueueOp, Failure> {
        match reader.u8()? {
            kind @ (1 | 9) => {
                let options = reader.bytes()?;
                let id = reader.bytes()?;
                let replace = flag(reader.u8()?)?;
                let due = Due::decode(reader)?;
                let value = reader.bytes()?;
                let (key, successor) =
                    if kind == 9 { (reader.bytes()?, flag(reader.u8()?)?) } else { Default::default() };
                let job = Enqueue { options, id, replace, due, value, key, successor };
                check_kind(kind, if job.is_extended() { 9 } else { 1 }).map(|()| QueueOp::Enqueue(job))
            }
            2 => Ok(QueueOp::Claim(reader.u32()?)),
            3 => Ok(QueueOp::Settle { place: reader.bytes()?, settlement: Settlement::decode(reader)? }),
            4 => Ok(QueueOp::Cancel(JobRef::decode(reader)?)),
            5 => Ok(QueueOp::Reschedule(JobRef::decode(reader)?, Due::decode(reader)?)),
            6 => (0..reader.u32()?).map(|_| reader.bytes()).collect::<Result<_, _>>().map(QueueOp::ReleaseExcept),
            7 => Ok(if flag(reader.u8()?)? { QueueOp::Purge } else { QueueOp::Delete }),
            kind @ (8 | 10) => {
                let options = reader.bytes()?;
                let id = reader.bytes()?;
                let recurrence = reader.bytes()?;
                let value = reader.bytes()?;
                let schedule =
                    Schedule { options, id, recurrence, value, exclusive: kind == 10 && flag(reader.u8()?)? };
                check_kind(kind, if schedule.is_extended() { 10 } else { 8 }).map(|()| QueueOp::Schedule(schedule))
            }
            11 => Ok(QueueOp::RunSchedule(reader.bytes()?)),
            12 => Ok(QueueOp::RetryDead { options: reader.bytes()?, from: reader.bytes()?, place: reader.bytes()? }),
            13 => Ok(QueueOp::Refresh),
            other => Err(unknown("queue command", other)),
        }
    }
}

impl LogOp {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            LogOp::Append { options, weight, value } => {
                put_fields(out, 1, &[options]);
                out.put_u64_le(*weight);
                put_bytes(out, value);
            }
            LogOp::Refresh { create, options } => {
                out.put_slice(&[2, (*create).into()]);
                put_bytes(out, options);
            }
            LogOp::Delete => out.put_u8(3),
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<LogOp, Failure> {
        match reader.u8()? {
            1 => Ok(LogOp::Append { options: reader.bytes()?, weight: reader.u64()?, value: reader.bytes()? }),
            2 => Ok(LogOp::Refresh { create: flag(reader.u8()?)?, options: reader.bytes()? }),
            3 => Ok(LogOp::Delete),
            other => Err(unknown("log command", other)),
        }
    }
}
