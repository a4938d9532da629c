//! The rights that commands need. The matches name every variant, so that a new one cannot go unchecked.
//!
//! Whatever reveals a value needs the right to read it. A writer learns only whether keys existed, and how many.

use bytes::Bytes;
use quorate_base::codec::Reader;
use quorate_base::error::Failure;
use quorate_store::kv::dead_letter_queue;
use quorate_store::kv::layout::{Log, Queue};
use quorate_store::kv::lock_keys::lock_of;
use quorate_store::kv::op::{Append, Condition, Enqueue, Guard, Lifetime, LogOp, QueueOp, Schedule, Txn, Write};

use super::key_set::{ESCAPE, Range, TYPED};
use super::rights::{QUEUES, Right, Rights};
use super::roles::{Channel, Role};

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

const CREATION: &str = "Opening a queue or log with new options stores them; open it without options instead.";

impl Rights {
    /// Checks the guards and both branches of `txn`.
    pub fn check_command(&self, txn: &Txn) -> Result<(), Failure> {
        let Txn { guards, writes, else_writes } = txn;
        guards.iter().try_for_each(|guard| self.check_guard(guard))?;
        let writes = writes.iter().chain(else_writes);
        writes.filter(|write| !self.takes_turn(write) && !self.contends(write)).try_for_each(|it| self.check_write(it))
    }

    /// Checks that `txn` changes no options of a queue whose dead letters go to another that the client may not use.
    /// `stored` reads a value. Clients guard such a change with the revision that they have read here.
    pub fn check_replaced_options(
        &self,
        txn: &Txn,
        stored: impl Fn(&Bytes) -> Result<Option<Bytes>, Failure>,
    ) -> Result<(), Failure> {
        for write in txn.writes.iter().chain(&txn.else_writes) {
            if let Write::Put { key, .. }
            | Write::PutFor { key, .. }
            | Write::PutKeeping { key, .. }
            | Write::PutAside { key, .. }
            | Write::Delete { key } = write
                && key.starts_with(QUEUE_OPTIONS)
                && !self.may_write_all_queues()
            {
                let action = "Changing the options of a queue with its own dead-letter queue";
                self.check_dead_letter_queue(action, &stored(key)?.unwrap_or_default())?;
            }
        }
        Ok(())
    }

    /// Commands carry their handle's options, in case they create the queue or log. This removes those that a mere
    /// producer or consumer may not set, and returns whether there were any.
    pub fn remove_options(&self, txn: &mut Txn) -> bool {
        let mut removed = false;
        for write in txn.writes.iter_mut().chain(&mut txn.else_writes) {
            let (channel, options) = match write {
                Write::Queue { name, op: QueueOp::Enqueue(job) } => (Channel::Queue(Queue(name)), &mut job.options),
                Write::Queue { name, op: QueueOp::RetryDead { options, .. } } => (Channel::Queue(Queue(name)), options),
                Write::Log { name, op: LogOp::Append { options, .. } | LogOp::Refresh { options, .. } } => {
                    (Channel::Log(Log(name)), options)
                }
                _ => continue,
            };
            if self.check_creation(channel, options).is_err() {
                (*options, removed) = (Bytes::new(), true);
            }
        }
        removed
    }

    fn check_creation(&self, channel: Channel, options: &[u8]) -> Result<(), Failure> {
        if options.is_empty() { Ok(()) } else { self.check_role(Role::Administer, channel) }
    }

    fn may_write_all_queues(&self) -> bool {
        self.write.covers(&Range::under(QUEUES))
    }

    /// Whether the holder may also write the keys that `txn` guards or gets.
    pub fn may_write_read_set(&self, txn: &Txn) -> bool {
        let guards = txn.guards.iter().map(|Guard { key, condition }| match condition {
            Condition::Unchanged(_) | Condition::AtMost(..) => self.check_range(Right::Write, &Range::under(key)),
            _ if self.local.locks.contains(key) => Ok(()),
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
            Write::PutFor { key, value, life: Lifetime::Ttl(..=TICKET_MS_MAX) } => (key, key.len() + value.len()),
            Write::Delete { key } => (key, key.len()),
            _ => return false,
        };
        let is_ticket = key.starts_with(TICKETS) && bytes <= TICKET_BYTES_MAX;
        is_ticket && self.may_read(key) && self.write.overlaps(&Range::prefix(&[TYPED]))
    }

    /// Whether `write` joins or leaves the queue of a lock in `:lock-prefixes`. Such a key ends with its session, so it
    /// cannot outlast the token.
    fn contends(&self, write: &Write) -> bool {
        let (Write::PutFor { key, life: Lifetime::Session, .. } | Write::Delete { key }) = write else { return false };
        self.local.locks.contains(key) && lock_of(key).is_some()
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
            Write::DeleteRange { from, to, limit: _ } => {
                let keys = Range::between(from, to);
                self.check_range(Right::Write, &keys)?;
                if keys.overlaps(&Range::prefix(QUEUE_OPTIONS)) { self.check_inert(&keys) } else { Ok(()) }
            }
            Write::Declare { prefix } => self.check_declaration(prefix),
            Write::Undeclare { prefix } => self.check_range(Right::Write, &Range::under(prefix)),
            Write::Append(Append { prefix, aside, end: _, value: _, weight: _ }) => {
                self.check_destination(&Range::under(prefix))?;
                aside.iter().try_for_each(|(aside, _)| self.check_destination(&Range::under(aside)))
            }
            Write::Take { prefix, aside, max: _ } => {
                self.check_range(Right::Read, &Range::prefix(prefix))?;
                [prefix, aside].into_iter().try_for_each(|keys| self.check_destination(&Range::prefix(keys)))
            }
            Write::Queue { name, op } => self.check_queue(Queue(name), op),
            Write::Log { name, op } => self.check_log(Channel::Log(Log(name)), op),
        }
    }

    /// Declaring the prefix of a queue or log creates it. A transaction that reads a whole map declares that too, in
    /// order to guard against changes.
    fn check_declaration(&self, prefix: &[u8]) -> Result<(), Failure> {
        let keys = Range::under(prefix);
        match Channel::of(prefix) {
            Some(channel) => self.check_role(Role::Administer, channel).map_err(explained(CREATION)),
            None if !prefix.starts_with(QUEUES) && self.read.covers(&keys) && !self.write.is_empty() => Ok(()),
            None => self.check_range(Right::Write, &keys),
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
        if redirects && !self.may_write_all_queues() {
            return Err(self.denied("write a queue's jobs, options or schedules as plain keys. Use the queue API"));
        }
        Ok(())
    }

    fn check_queue(&self, queue: Queue, op: &QueueOp) -> Result<(), Failure> {
        let channel = Channel::Queue(queue);
        let jobs = Range::under(&queue.prefix());
        match op {
            QueueOp::Enqueue(Enqueue { options, id, replace: _, due: _, value, key: _, successor: _ })
            | QueueOp::Schedule(Schedule { options, id, recurrence: _, value, exclusive: _ }) => {
                // A schedule outlives its token, and replaces any other with the same id.
                self.check_role(
                    if matches!(op, QueueOp::Enqueue(_)) { Role::Produce } else { Role::Administer },
                    channel,
                )?;
                self.check_id(id)?;
                self.check_creation(channel, options)?;
                self.check_options(&jobs.from, options)?;
                self.check_letters(value.clone())
            }
            QueueOp::Claim(_) | QueueOp::Settle { .. } => {
                self.check_role(Role::Consume, channel).and_then(|()| self.check_range(Right::Read, &jobs))
            }
            QueueOp::ReleaseExcept(_) => self.check_role(Role::Consume, channel),
            // Generated ids are easy to guess, so these could empty the queue.
            QueueOp::Cancel(job) | QueueOp::Reschedule(job, _) => {
                self.check_role(Role::Administer, channel).and_then(|()| self.check_id(&job.id))
            }
            QueueOp::RunSchedule(id) => self.check_role(Role::Administer, channel).and_then(|()| self.check_id(id)),
            // What the letter contains was checked when it was enqueued.
            QueueOp::RetryDead { options, from, place: _ } => {
                self.check_role(Role::Administer, Channel::Queue(Queue(from)))?;
                self.check_role(Role::Produce, channel)?;
                self.check_creation(channel, options)?;
                self.check_options(&jobs.from, options)
            }
            QueueOp::Delete | QueueOp::Purge | QueueOp::Refresh => self.check_role(Role::Administer, channel),
        }
    }

    fn check_log(&self, log: Channel, op: &LogOp) -> Result<(), Failure> {
        match op {
            LogOp::Append { options, weight: _, value: _ } => {
                self.check_role(Role::Produce, log).and_then(|()| self.check_creation(log, options))
            }
            // Opening a log refreshes it, and so does every commit of a reader.
            LogOp::Refresh { create: _, options } => {
                self.check_role(Role::Produce, log).or_else(|_| self.check_role(Role::Consume, log))?;
                self.check_creation(log, options)
            }
            LogOp::Delete => self.check_role(Role::Administer, log),
        }
    }

    /// An id follows the queue's name in a key, where an escape would turn it into another name.
    fn check_id(&self, id: &[u8]) -> Result<(), Failure> {
        if id.starts_with(&[ESCAPE]) { Err(self.denied("use an id that is not an encoded key")) } else { Ok(()) }
    }

    /// Retrying a dead letter moves its job, which may be a letter too, to the queue that it names.
    fn check_letters(&self, mut job: Bytes) -> Result<(), Failure> {
        if self.may_write_all_queues() {
            return Ok(());
        }
        let malformed = || self.denied("enqueue a value that is neither a job nor a dead letter");
        while job.starts_with(&[LETTER]) {
            let source;
            (source, job) = open_letter(job).map_err(|_| malformed())?;
            self.check_role(Role::Produce, Channel::Queue(Queue(&source)))?;
        }
        if job.first().is_some_and(|format| WRAPPERS.contains(format)) { Err(malformed()) } else { Ok(()) }
    }

    /// Choosing the dead-letter queue amounts to reading the queue of the key `source`, and writing the other.
    fn check_options(&self, source: &[u8], options: &[u8]) -> Result<(), Failure> {
        if dead_letter_queue(options).is_some() {
            self.check_key(Right::Read, source)?;
        }
        self.check_dead_letter_queue("Setting a dead-letter queue", options)
    }

    fn check_dead_letter_queue(&self, action: &str, options: &[u8]) -> Result<(), Failure> {
        let Some(dead) = dead_letter_queue(options) else { return Ok(()) };
        let checked = self.check_role(Role::Produce, Channel::Queue(Queue(&dead)));
        checked.map_err(explained(&format!("{action} requires access to it.")))
    }
}

/// Puts `reason` before a denial that the request alone does not explain.
fn explained(reason: &str) -> impl Fn(Failure) -> Failure {
    move |failure| Failure::new(failure.code, format!("{reason} {failure}"))
}

/// The source queue's name and the job; see `kv::commands::queues::dead_letters`.
fn open_letter(letter: Bytes) -> Result<(Bytes, Bytes), Failure> {
    let mut reader = Reader::new(letter);
    let _format = reader.u8()?;
    let _attempts = reader.u32()?;
    let source = reader.bytes()?;
    let _place = reader.bytes()?;
    let _reason = reader.bytes()?;
    Ok((source, reader.take(reader.remaining())?))
}
