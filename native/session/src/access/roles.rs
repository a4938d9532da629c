//! The grants to produce for, consume from and administer one queue or log.
//!
//! Clients read queues and logs as ordinary keys, so a role also implies rights to some of those. It never includes the
//! right to write jobs or entries as keys, which would allow every command.

use std::iter::successors;

use quorate_store::kv::layout::{Log, Queue, State};

use super::key_set::Range;

/// The start of the keys of the locks that a log's readers hold; the log's name follows.
const READER_LOCKS: &[u8] = b"\x01\x30\x21\x02quorate.locks\0line\0\x30\x21\x02quorate.queues\0reader\0";
/// A queue, its default dead-letter queue, that queue's own, and the one that the latter's statistics count.
const DEAD_LETTER_LEVELS: usize = 4;

/// What a token may do with a queue or log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Produce,
    Consume,
    Administer,
}

impl Role {
    pub const ALL: [Role; 3] = [Role::Produce, Role::Consume, Role::Administer];

    /// As in the names of fields and options.
    pub fn word(self) -> &'static str {
        match self {
            Role::Produce => "produce",
            Role::Consume => "consume",
            Role::Administer => "administer",
        }
    }

    /// As in "not allowed to … the queue".
    pub fn action(self) -> &'static str {
        match self {
            Role::Produce => "produce for",
            Role::Consume => "consume from",
            Role::Administer => "administer",
        }
    }
}

/// A queue or log.
#[derive(Clone, Copy)]
pub enum Channel<'a> {
    Queue(Queue<'a>),
    Log(Log<'a>),
}

impl<'a> Channel<'a> {
    /// The reverse of [`Channel::prefix`].
    pub fn of(prefix: &'a [u8]) -> Option<Channel<'a>> {
        let name = |root: Vec<u8>| prefix.strip_prefix(root.as_slice()).filter(|name| !name.is_empty());
        let queue = name(Queue(b"").prefix()).map(|name| Channel::Queue(Queue(name)));
        queue.or_else(|| name(Log(b"").prefix()).map(|name| Channel::Log(Log(name))))
    }

    /// The prefix of its jobs or entries.
    pub fn prefix(self) -> Vec<u8> {
        match self {
            Channel::Queue(queue) => queue.prefix(),
            Channel::Log(log) => log.prefix(),
        }
    }

    pub fn noun(self) -> &'static str {
        match self {
            Channel::Queue(_) => "queue",
            Channel::Log(_) => "log",
        }
    }
}

/// All that a token's roles amount to.
#[derive(Default)]
pub struct Implied {
    /// With the prefix of each queue or log.
    pub roles: Vec<(Role, Vec<u8>)>,
    pub read: Vec<Range>,
    pub write: Vec<Range>,
    /// The prefixes of held jobs. A producer watches them while its queue is full, but must not see the jobs.
    pub signals: Vec<Vec<u8>>,
}

impl Implied {
    pub fn add(&mut self, role: Role, channel: Channel) {
        match channel {
            Channel::Queue(queue) if role == Role::Produce => {
                self.roles.push((role, queue.prefix()));
                self.read.push(Range::under(&queue.options()));
                self.signals.push(queue.jobs(State::Held));
            }
            Channel::Queue(queue) => {
                let levels = successors(Some(queue.0.to_vec()), |name| Some(Queue(name).dead_name()));
                levels.take(DEAD_LETTER_LEVELS).for_each(|name| self.add_queue(role, Queue(&name)));
            }
            Channel::Log(log) => self.add_log(role, log),
        }
    }

    fn add_queue(&mut self, role: Role, queue: Queue) {
        self.roles.push((role, queue.prefix()));
        self.read.extend(under([queue.prefix(), queue.options(), queue.ids(), queue.schedules(), queue.workers()]));
        if role == Role::Administer {
            // Retrying a dead letter enqueues its job.
            self.roles.push((Role::Produce, queue.prefix()));
            self.write.extend(under([queue.options(), queue.schedules()]));
        } else {
            self.write.extend(under([queue.workers()]));
        }
    }

    fn add_log(&mut self, role: Role, log: Log) {
        self.roles.push((role, log.prefix()));
        // A producer watches the readers while its log is full, and names the slowest.
        self.read.extend(under([log.options(), log.readers()]));
        if role != Role::Produce {
            let locks = [READER_LOCKS, log.0].concat();
            self.read.extend(under([log.prefix(), locks.clone()]));
            self.write.extend(under([log.readers(), locks]));
        }
        if role == Role::Administer {
            // Removing a reader writes its position.
            self.roles.push((Role::Consume, log.prefix()));
            self.write.extend(under([log.options()]));
        }
    }
}

fn under<const N: usize>(prefixes: [Vec<u8>; N]) -> [Range; N] {
    prefixes.map(|prefix| Range::under(&prefix))
}
