//! The rights that commands need. The matches name every variant, so that a new one cannot go unchecked.
//!
//! Whatever reveals a value needs the right to read it. A writer learns only whether keys existed, and how many.

use bytes::Bytes;

use super::key_set::{ESCAPE, Range, TYPED};
use super::rights::{QUEUES, Right, Rights};
use crate::base::codec::Reader;
use crate::base::error::Failure;
use crate::kv::dead_letter_queue;
use crate::kv::layout::{Log, Queue};
use crate::kv::op::{Append, Condition, Enqueue, Guard, Life, LogOp, QueueOp, Schedule, Txn, Write};

// A value under these prefixes can name another queue, to which jobs then move.
const JOBS: &[u8] = b"\x01\x30\x21\x02quorate.queues\0queue\0";
const QUEUE_OPTIONS: &[u8] = b"\x01\x30\x21\x02quorate.queues\0options\0\x21\x01queue\0";
const SCHEDULES: &[u8] = b"\x01\x30\x21\x02quorate.queues\0schedule\0";

/// The first byte of a dead letter, and those of the other values that wrap a value.
const LETTER: u8 = 5;
const WRAPPERS: [u8; 2] = [3, 4];

/// All writers of shared data take turns through small, short-lived keys here; see `quorate.impl.data.turns`.
const TICKETS: &[u8] = b"\x01\x30\x21\x02quorate.data\0turn\0";
const TICKET_MS_MAX: u64 = 10_000;
const TICKET_BYTES_MAX: usize = 128;

impl Rights {
    /// Checks the guards and both branches of `txn`.
    pub fn check_command(&self, txn: &Txn) -> Result<(), Failure> {
        let Txn { guards, writes, else_writes } = txn;
        guards.iter().try_for_each(|guard| self.check_guard(guard))?;
        let mut writes = writes.iter().chain(else_writes).filter(|write| !self.takes_turn(write));
        writes.try_for_each(|write| self.check_write(write))
    }

    /// Whether the holder may also write the keys that `txn` guards or gets.
    pub fn may_write_read_set(&self, txn: &Txn) -> bool {
        let guards = txn.guards.iter().map(|Guard { key, condition }| match condition {
            Condition::Unchanged(_) | Condition::AtMost(..) => self.check_range(Right::Write, &Range::under(key)),
            _ => self.check_key(Right::Write, key),
        });
        let gets = txn.writes.iter().chain(&txn.else_writes).map(|write| match write {
            Write::Get { key } => self.check_key(Right::Write, key),
            _ => Ok(()),
        });
        guards.chain(gets).all(|checked| checked.is_ok())
    }

    fn check_guard(&self, Guard { key, condition }: &Guard) -> Result<(), Failure> {
        match condition {
            Condition::Exists
            | Condition::Absent
            | Condition::Value(_)
            | Condition::ModRevision(_)
            | Condition::CreateRevision(_) => self.check_key(Right::Read, key),
            Condition::Unchanged(_) | Condition::AtMost(..) => self.check_range(Right::Read, &Range::under(key)),
        }
    }

    fn takes_turn(&self, write: &Write) -> bool {
        let (key, bytes) = match write {
            Write::PutFor { key, value, life: Life::Ttl(..=TICKET_MS_MAX) } => (key, key.len() + value.len()),
            Write::Delete { key } => (key, key.len()),
            _ => return false,
        };
        let is_ticket = key.starts_with(TICKETS) && bytes <= TICKET_BYTES_MAX;
        is_ticket && self.may_read(key) && self.write.overlaps(&Range::prefix(&[TYPED]))
    }

    fn check_write(&self, write: &Write) -> Result<(), Failure> {
        match write {
            Write::Put { key, value }
            | Write::PutFor { key, value, life: _ }
            | Write::PutKeeping { key, value, life: _ } => self.check_put(key, value),
            Write::PutAside { key, value, ms: _, home } => {
                self.check_put(key, value)?;
                // Anybody may replace the value before it moves, so checking this one is not enough.
                self.check_key(Right::Read, key)?;
                self.check_key(Right::Write, home)?;
                self.check_inert(&Range::between(home, &[&home[..], &[0]].concat()))
            }
            Write::Delete { key } => self.check_key(Right::Write, key),
            Write::Get { key } => self.check_key(Right::Read, key),
            Write::Add { key, number: _ } | Write::AddFor { key, number: _, keep: _, life: _ } => {
                self.check_key(Right::Write, key).and_then(|()| self.check_key(Right::Read, key))
            }
            Write::DeleteRange { from, to, limit: _ } => self.check_range(Right::Write, &Range::between(from, to)),
            // A transaction that reads a whole map declares it, in order to guard against changes.
            Write::Declare { prefix } if self.read.covers(&Range::under(prefix)) && !self.write.is_empty() => Ok(()),
            Write::Declare { prefix } | Write::Undeclare { prefix } => {
                self.check_range(Right::Write, &Range::under(prefix))
            }
            Write::Append(Append { prefix, aside, end: _, value: _, weight: _ }) => {
                self.check_destination(&Range::under(prefix))?;
                aside.iter().try_for_each(|(aside, _)| self.check_destination(&Range::under(aside)))
            }
            Write::Take { prefix, aside, max: _ } => {
                self.check_range(Right::Read, &Range::prefix(prefix))?;
                [prefix, aside].into_iter().try_for_each(|keys| self.check_destination(&Range::prefix(keys)))
            }
            Write::Queue { name, op } => self.check_queue(Queue(name), op),
            Write::Log { name, op: LogOp::Append { .. } | LogOp::Refresh { .. } | LogOp::Delete } => {
                self.check_range(Right::Write, &Range::under(&Log(name).prefix()))
            }
        }
    }

    fn check_put(&self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        self.check_key(Right::Write, key)?;
        if key.starts_with(JOBS) || key.starts_with(SCHEDULES) {
            return self.check_inert(&Range::prefix(key));
        }
        if key.starts_with(QUEUE_OPTIONS) { self.check_options(key, value) } else { Ok(()) }
    }

    fn check_destination(&self, keys: &Range) -> Result<(), Failure> {
        self.check_range(Right::Write, keys).and_then(|()| self.check_inert(keys))
    }

    /// Checks that arbitrary values in `keys` cannot redirect jobs to a queue that the client may not write.
    fn check_inert(&self, keys: &Range) -> Result<(), Failure> {
        let redirects = [JOBS, QUEUE_OPTIONS, SCHEDULES].iter().any(|prefix| Range::prefix(prefix).overlaps(keys));
        if redirects && !self.write.covers(&Range::under(QUEUES)) {
            return Err(self.denied("write a queue's jobs, options or schedules as plain keys. Use the queue API"));
        }
        Ok(())
    }

    /// The right to a queue's jobs stands for its ids, options, schedules and current dead-letter queue.
    fn check_queue(&self, queue: Queue, op: &QueueOp) -> Result<(), Failure> {
        let jobs = Range::under(&queue.prefix());
        self.check_range(Right::Write, &jobs)?;
        match op {
            QueueOp::Enqueue(Enqueue { options, id, replace: _, due: _, value })
            | QueueOp::Schedule(Schedule { options, id, recurrence: _, value }) => {
                self.check_id(id)?;
                self.check_options(&jobs.from, options)?;
                self.check_letters(value.clone())
            }
            QueueOp::Claim(_) | QueueOp::Settle { .. } => self.check_range(Right::Read, &jobs),
            QueueOp::Cancel(job) | QueueOp::Reschedule(job, _) => self.check_id(&job.id),
            QueueOp::ReleaseExcept(_) | QueueOp::Delete | QueueOp::Purge => Ok(()),
        }
    }

    /// An id follows the queue's name in a key, where an escape would turn it into another name.
    fn check_id(&self, id: &[u8]) -> Result<(), Failure> {
        if id.starts_with(&[ESCAPE]) { Err(self.denied("use an id that is not an encoded key")) } else { Ok(()) }
    }

    /// Retrying a dead letter moves its job, which may be a letter too, to the queue that it names.
    fn check_letters(&self, mut job: Bytes) -> Result<(), Failure> {
        if self.write.covers(&Range::under(QUEUES)) {
            return Ok(());
        }
        let malformed = || self.denied("enqueue a value that is neither a job nor a dead letter");
        while job.starts_with(&[LETTER]) {
            let source;
            (source, job) = open_letter(job).map_err(|_| malformed())?;
            self.check_range(Right::Write, &Range::under(&Queue(&source).prefix()))?;
        }
        if job.first().is_some_and(|format| WRAPPERS.contains(format)) { Err(malformed()) } else { Ok(()) }
    }

    /// Choosing the dead-letter queue amounts to reading the queue of the key `source`, and writing the other.
    fn check_options(&self, source: &[u8], options: &[u8]) -> Result<(), Failure> {
        let Some(dead) = dead_letter_queue(options) else { return Ok(()) };
        self.check_key(Right::Read, source)?;
        self.check_range(Right::Write, &Range::under(&Queue(&dead).prefix())).map_err(|failure| {
            Failure::new(failure.code, format!("Setting a dead-letter queue requires access to it. {failure}"))
        })
    }
}

/// The source queue's name and the job; see `kv::commands::queues::dead_letters`.
fn open_letter(letter: Bytes) -> Result<(Bytes, Bytes), Failure> {
    let mut reader = Reader::new(letter);
    let (_format, _attempts, source) = (reader.u8()?, reader.u32()?, reader.bytes()?);
    let (_place, _reason) = (reader.bytes()?, reader.bytes()?);
    Ok((source, reader.take(reader.remaining())?))
}
