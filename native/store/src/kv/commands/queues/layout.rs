//! The keys of queues and logs, in the key encoding of `quorate.kv`. Leading keywords are in the namespace
//! `quorate.queues`.
//!
//! ```text
//! [::queue name state r p id?]   a job that is :ready, :later or :held, enqueued at revision r by write p
//! [::queue name "blocked" r p id?]      a job that waits for an earlier one with its ordering key
//! [::queue name "successor" id]         the job that follows the one with this id
//! [::id name id]                 [r p] of the job with this id (0.3.0 stored true)
//! [::id name :details identity]  what else is known of a job; see [`Place::identity`]
//! [::id name :key key]           the one job with this ordering key that is not blocked
//! [::id name :key key r p id?]   a job that is blocked behind it
//! [::schedule name id]           a recurring job
//! [::worker name uuid]           a process that works on the queue, for listings
//! [::isolated node]              the job that this node runs, or is about to run, in isolation
//! [::log name r p]               a log entry
//! [::reader name reader]         a reader's position
//! [::options kind name]          the options of a :queue or :log
//! [::readers name], [::old name], [::mark name uuid]    retention state of 0.3.0
//! ```
//!
//! Clients of 0.4.0 list only the states that are keywords, and their tokens may read only that release's prefixes.

use bytes::BufMut;
use quorate_base::error::Failure;
use quorate_base::limits::KEY_BYTES_MAX;

const TYPED_SPACE: u8 = 1;
const INTEGER: u8 = 0x10;
/// Its tag, its length and its digits.
const INTEGER_BYTES_MAX: usize = 1 + 1 + 8;
const KEYWORD: u8 = 0x21;
const VECTOR: u8 = 0x30;
/// Ends a text or a vector.
pub(super) const END: u8 = 0;
/// Follows a zero byte that is part of a text. No element starts with it.
pub(super) const ESCAPE: u8 = 0xff;
/// An upper bound on the bytes of a key besides its name and id.
const OVERHEAD: usize = 80;
/// Follows a generated id where a place spells it out.
const GENERATED: &[u8] = b"\x21\x01generated\0";
/// The most that such an id adds to a key.
const GENERATED_BYTES_MAX: usize = 22 + GENERATED.len();

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Waiting for a consumer.
    Ready = 1,
    /// Not due yet.
    Later = 2,
    /// Delivered to a consumer.
    Held = 3,
    /// Waiting for an earlier job with the same ordering key.
    Blocked = 4,
}

impl State {
    /// All states of cluster version 2.
    pub const ALL: [State; 3] = [State::Ready, State::Later, State::Held];

    fn keyword(self) -> &'static [u8] {
        match self {
            State::Ready => b"\x21\x01ready\0",
            State::Later => b"\x21\x01later\0",
            State::Held => b"\x21\x01held\0",
            State::Blocked => b"\x20blocked\0",
        }
    }
}

/// A queue, by its name as an encoded key element.
#[derive(Clone, Copy, Debug)]
pub struct Queue<'a>(pub &'a [u8]);

impl Queue<'_> {
    /// The prefix of all its jobs, which is declared while the queue exists.
    pub fn prefix(self) -> Vec<u8> {
        key("queue", &[self.0])
    }

    /// The prefix of its jobs in `state`.
    pub fn jobs(self, state: State) -> Vec<u8> {
        self.job(state, b"")
    }

    /// The key of the job at `place`.
    pub fn job(self, state: State, place: &[u8]) -> Vec<u8> {
        key("queue", &[self.0, state.keyword(), place])
    }

    /// The key of its options.
    pub fn options(self) -> Vec<u8> {
        key("options", &[b"\x21\x01queue\0", self.0, &[END]])
    }

    /// The name of its default dead-letter queue, `[name :dead]`.
    pub fn dead_name(self) -> Vec<u8> {
        pair(self.0, b"\x21\x01dead\0")
    }

    /// The key of the schedule `id`.
    pub fn schedule(self, id: &[u8]) -> Vec<u8> {
        key("schedule", &[self.0, id, &[END]])
    }

    /// The prefix of its schedules.
    pub fn schedules(self) -> Vec<u8> {
        key("schedule", &[self.0])
    }

    pub(super) fn id(self, id: &[u8]) -> Vec<u8> {
        key("id", &[self.0, id, &[END]])
    }

    /// The key of the details of the job with `identity`.
    pub fn details(self, identity: &[u8]) -> Vec<u8> {
        key("id", &[self.0, b"\x21\x01details\0", identity, &[END]])
    }

    /// The prefix of the index of the jobs with this `ordering` key.
    pub fn ordered(self, ordering: &[u8]) -> Vec<u8> {
        key("id", &[self.0, b"\x21\x01key\0", ordering])
    }

    /// The prefix of its successors, each followed by its id.
    pub fn successors(self) -> Vec<u8> {
        key("queue", &[self.0, b"\x20successor\0"])
    }

    /// The prefix of its jobs' ids and of its other indexes.
    pub fn ids(self) -> Vec<u8> {
        key("id", &[self.0])
    }

    /// The prefix under which its workers register.
    pub fn workers(self) -> Vec<u8> {
        key("worker", &[self.0])
    }
}

/// A log, by its name as an encoded key element.
#[derive(Clone, Copy, Debug)]
pub struct Log<'a>(pub &'a [u8]);

impl Log<'_> {
    /// The prefix of its entries, which is declared while the log exists.
    pub fn prefix(self) -> Vec<u8> {
        key("log", &[self.0])
    }

    /// The key of its options.
    pub fn options(self) -> Vec<u8> {
        key("options", &[b"\x21\x01log\0", self.0, &[END]])
    }

    /// The key of the position of `reader`, an encoded key element.
    pub fn reader(self, reader: &[u8]) -> Vec<u8> {
        key("reader", &[self.0, reader, &[END]])
    }

    /// The prefix of its readers' positions.
    pub fn readers(self) -> Vec<u8> {
        key("reader", &[self.0])
    }

    /// The prefixes of the retention state of 0.3.0.
    pub(super) fn legacy_state(self) -> [Vec<u8>; 3] {
        ["readers", "mark", "old"].map(|kind| key(kind, &[self.0]))
    }
}

/// The part of a key after the job's state or the log's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place<'a> {
    /// The revision at which the entry was added.
    pub revision: u64,
    /// The position of that write in its command.
    pub position: u64,
    /// The deduplication id, or empty.
    pub id: &'a [u8],
}

impl<'a> Place<'a> {
    /// The end of the key.
    pub fn encode(self) -> Vec<u8> {
        [&integer(self.revision)[..], &integer(self.position), self.id, &[END]].concat()
    }

    /// The reverse of [`Place::encode`].
    pub fn parse(place: &'a [u8]) -> Option<Place<'a>> {
        let (revision, rest) = split_integer(place)?;
        let (position, rest) = split_integer(rest)?;
        Some(Place { revision, position, id: rest.strip_suffix(&[END])? })
    }

    /// What identifies the job even after it has moved to the back of its queue: its id, or else its generated id
    /// followed by `:generated`. A job that moves has that as the id of its new place, so consumers see the same id.
    pub fn identity(self) -> Vec<u8> {
        match (self.id, self.position) {
            ([_, ..], _) => self.id.to_vec(),
            (_, 0) => [&integer(self.revision), GENERATED].concat(),
            _ => [&pair(&integer(self.revision), &integer(self.position)), GENERATED].concat(),
        }
    }

    /// The place of a job with a generated id before it moved. Any other place is returned as it is.
    pub fn unmoved(self) -> Place<'a> {
        let first = || match self.id.strip_suffix(GENERATED)? {
            [VECTOR, both @ .., END] => {
                let (revision, rest) = split_integer(both)?;
                Some((revision, split_integer(rest)?.0))
            }
            revision => Some((split_integer(revision)?.0, 0)),
        };
        first().map_or(self, |(revision, position)| Place { revision, position, id: b"" })
    }
}

/// Fails with `Invalid` unless every key made of `name` and `id` is short enough.
pub(super) fn check_length(name: &[u8], id: &[u8]) -> Result<(), Failure> {
    let bytes = name.len() + id.len();
    let max = KEY_BYTES_MAX - OVERHEAD;
    if bytes <= max {
        return Ok(());
    }
    Err(Failure::invalid(format!("A name and id of {bytes} bytes are too long. Use at most {max} bytes.")))
}

/// [`check_length`] for a job with an `ordering` key, or without if that is empty.
pub(super) fn check_job_length(name: &[u8], id: &[u8], ordering: &[u8]) -> Result<(), Failure> {
    let bytes = name.len() + id.len() + ordering.len();
    let max = KEY_BYTES_MAX - OVERHEAD - GENERATED_BYTES_MAX;
    if ordering.is_empty() || bytes <= max {
        return check_length(name, id);
    }
    Err(Failure::invalid(format!("A name, id and key of {bytes} bytes are too long. Use at most {max} bytes.")))
}

pub(super) fn isolated(node: u64) -> Vec<u8> {
    key("isolated", &[&integer(node), &[END]])
}

/// The key that names the one node that is being drained for a suspect of `queue`.
pub(super) fn reserver(queue: Queue) -> Vec<u8> {
    key("isolated", &[b"\x21\x01queue\0", queue.0, &[END]])
}

/// The prefix of the jobs of all queues.
pub(super) fn all_queues() -> Vec<u8> {
    key("queue", &[])
}

/// The queue's name and the id in the key of a schedule.
pub(super) fn split_schedule(schedule: &[u8], name_bytes: usize) -> Option<(&[u8], &[u8])> {
    schedule.strip_prefix(key("schedule", &[]).as_slice())?.strip_suffix(&[END])?.split_at_checked(name_bytes)
}

/// The key element `[first second]`.
pub fn pair(first: &[u8], second: &[u8]) -> Vec<u8> {
    [&[VECTOR], first, second, &[END]].concat()
}

/// The ways to read `element` as a [`pair`] that ends with an [`integer`]. The engine cannot parse the first part, so
/// there may be several, of which only one has a whole element there.
pub(super) fn numbered(element: &[u8]) -> impl Iterator<Item = (&[u8], u64)> {
    let both = element.strip_prefix(&[VECTOR]).and_then(|rest| rest.strip_suffix(&[END])).unwrap_or_default();
    (both.len().saturating_sub(INTEGER_BYTES_MAX)..both.len()).filter_map(move |at| {
        let (first, second) = both.split_at(at);
        split_integer(second).filter(|(_, rest)| rest.is_empty()).map(|(number, _)| (first, number))
    })
}

/// `number` as a key element.
pub fn integer(number: u64) -> Vec<u8> {
    let unused = number.leading_zeros() as usize / 8;
    [&[INTEGER, 0x80 + (8 - unused) as u8], &number.to_be_bytes()[unused..]].concat()
}

fn split_integer(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let [INTEGER, length @ 0x80..=0x88, rest @ ..] = bytes else { return None };
    let (digits, rest) = rest.split_at_checked(usize::from(length - 0x80))?;
    Some((digits.iter().fold(0, |number, digit| (number << 8) | u64::from(*digit)), rest))
}

fn key(kind: &str, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(OVERHEAD + parts.iter().map(|part| part.len()).sum::<usize>());
    key.put_slice(&[TYPED_SPACE, VECTOR, KEYWORD]);
    key.put_slice(b"\x02quorate.queues\0");
    key.put_slice(kind.as_bytes());
    key.put_u8(END);
    parts.iter().for_each(|part| key.put_slice(part));
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_in_keys_are_those_of_quorate_kv_and_in_order() {
        assert_eq!(integer(0), [0x10, 0x80]);
        assert_eq!(integer(255), [0x10, 0x81, 255]);
        assert_eq!(integer(256), [0x10, 0x82, 1, 0]);
        let numbers = [0, 1, 127, 128, 255, 256, 65_535, 65_536, 1 << 40, u64::MAX];
        assert!(numbers.map(integer).is_sorted());
        for revision in numbers {
            let place = Place { revision, position: 3, id: b"\x20id\0" };
            assert_eq!(Place::parse(&place.encode()), Some(place));
        }
    }

    #[test]
    fn a_job_keeps_its_identity_when_it_moves() {
        for (revision, position, id) in [(7, 0, &b""[..]), (u64::MAX, u64::MAX, b""), (7, 1, b"\x20id\0")] {
            let first = Place { revision, position, id };
            let identity = first.identity();
            let moved = Place { revision: 900, position: 2, id: &identity };
            assert!(moved.identity() == identity && identity.len() <= GENERATED_BYTES_MAX);
            assert_eq!(moved.unmoved(), if id.is_empty() { first } else { moved });
        }
    }

    #[test]
    fn the_overhead_covers_the_longest_key() {
        let id = pair(b"", &integer(u64::MAX));
        let place = Place { revision: u64::MAX, position: u64::MAX, id: &id }.encode();
        assert!(Queue(&Queue(b"").dead_name()).job(State::Ready, &place).len() <= OVERHEAD);
    }
}
