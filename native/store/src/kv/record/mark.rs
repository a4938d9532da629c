//! The expiry mark, a suffix of a stored entry. The otherwise unused top bit of the create revision flags its presence.

use bytes::Buf;

use crate::kv::record::HEADER_BYTES;
use crate::kv::record::SharedBytes;

/// Bytes of a mark.
pub const MARK_BYTES: usize = 17;

/// The byte of a stored entry, and its bit, that tell whether there is a mark.
const FLAG_AT: usize = 7;
const FLAG: u8 = 0x80;

pub const AT: u8 = 1;
pub const WITH: u8 = 2;
pub const SESSION: u8 = 3;
pub const UNTIL: u8 = 5;
pub const SCHEDULE: u8 = 7;

/// The record header that snapshots expect at the start of every value.
pub const PRESENT: [u8; 16] = [0; 16];

/// A session: one incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId {
    /// The node's id.
    pub node: u64,
    /// Its incarnation.
    pub incarnation: u64,
}

/// When an entry expires; also the prefix of its key in the expiry index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark([u8; MARK_BYTES]);

impl Mark {
    /// Expires at `deadline`.
    pub fn at(deadline: u64) -> Mark {
        Mark::new(AT, deadline, 0)
    }

    /// Expires with `session`.
    pub fn with(session: SessionId) -> Mark {
        Mark::new(WITH, session.node, session.incarnation)
    }

    pub fn new(kind: u8, first: u64, second: u64) -> Mark {
        let mut mark = [kind; MARK_BYTES];
        mark[1..9].copy_from_slice(&first.to_be_bytes());
        mark[9..].copy_from_slice(&second.to_be_bytes());
        Mark(mark)
    }

    /// Whether it depends on time rather than on a session.
    pub fn is_deadline(&self) -> bool {
        self.0[0] != WITH
    }

    /// Its kind and its first number, such as the deadline.
    pub fn parts(&self) -> (u8, u64) {
        (self.0[0], (&self.0[1..]).get_u64())
    }

    /// Expires at `deadline`, which has no slack, after a TTL of `ttl_ms`.
    pub fn exactly_at(deadline: u64, ttl_ms: u64) -> Mark {
        Mark::new(AT, deadline, ttl_ms.saturating_add(1))
    }

    /// The TTL of a mark from [`Mark::exactly_at`].
    pub fn exact_ttl(&self) -> Option<u64> {
        (&self.0[9..]).get_u64().checked_sub(1).filter(|_| self.0[0] == AT)
    }

    /// The session with which it expires, if any.
    pub fn session(&self) -> Option<SessionId> {
        let mut numbers = self.0.strip_prefix(&[WITH])?;
        Some(SessionId { node: numbers.get_u64(), incarnation: numbers.get_u64() })
    }

    /// The mark of a stored entry, if it has one.
    pub fn of(stored: &[u8]) -> Option<Mark> {
        let (_, mark) = split(stored);
        mark.try_into().ok().map(Mark)
    }

    /// Appends this mark to the unmarked entry `stored`.
    pub fn put_on(&self, stored: &[u8]) -> SharedBytes {
        let mut marked = stored.to_vec();
        self.append_to(&mut marked);
        SharedBytes::from(marked)
    }

    /// The same in place.
    pub fn append_to(&self, stored: &mut Vec<u8>) {
        stored.extend_from_slice(&self.0);
        stored[FLAG_AT] |= FLAG;
    }

    /// The expiry index key for the entry `key`, without the keyspace byte.
    pub fn key(&self, key: &[u8]) -> Vec<u8> {
        [&self.0, key].concat()
    }
}

/// A stored entry without its mark, but with the flag, and the mark; this is empty if there is none.
pub fn split(stored: &[u8]) -> (&[u8], &[u8]) {
    let marked = stored.len() >= HEADER_BYTES + MARK_BYTES && stored[FLAG_AT] & FLAG != 0;
    stored.split_at(if marked { stored.len() - MARK_BYTES } else { stored.len() })
}
