//! What servers add to the reads that they route.
//!
//! ```text
//! routed := [11 u8 · splits u16] · (read | 12 u8 · exact u8 · key | 12 u8 · 2 u8 · barrier)
//! ```

use bytes::Bytes;
use quorate_base::error::Failure;

use super::span::{Keys, Span};
use super::{Barrier, Read, SplitQuery};

const ENVELOPE: u8 = 11;
const REVISION: u8 = 12;

/// Adds to `read` how many of the partition's splits its sender knows. A read fails with `Moved` if it overlaps a later
/// one, and otherwise leaves out the keys that have moved.
pub fn with_splits(known: u16, read: Vec<u8>) -> Vec<u8> {
    if known == 0 { read } else { [&[ENVELOPE][..], &known.to_le_bytes(), &read].concat() }
}

/// Reverses [`with_splits`].
pub fn open_envelope(operation: &[u8]) -> (u16, &[u8]) {
    match operation {
        [ENVELOPE, low, high, read @ ..] => (u16::from_le_bytes([*low, *high]), read),
        read => (0, read),
    }
}

/// A read whose answer is only the revision. It fails with `Moved` like a get of `key` (`exact`) or a scan of that
/// prefix; the empty key never moves.
pub fn revision_read(exact: bool, key: &[u8]) -> Vec<u8> {
    [&[REVISION, exact.into()], key].concat()
}

/// The [`revision_read`] of all keys, but it waits only for the transactions in the scope of `barrier`.
pub fn scoped_revision_read(barrier: &Barrier) -> Vec<u8> {
    [&[REVISION, 2], &barrier.encode()[..]].concat()
}

/// Anything that a store can be asked.
pub(in crate::kv) enum Routed<'a> {
    Read(Read),
    Revision(Option<Keys<'a>>),
    Split(SplitQuery),
}

impl Routed<'_> {
    /// The number of splits that the sender knows, and its question.
    pub fn decode(operation: &[u8]) -> Result<(u16, Routed<'_>), Failure> {
        let (known, read) = open_envelope(operation);
        let routed = match read {
            [REVISION, 1] => Routed::Revision(None),
            [REVISION, 1, key @ ..] => Routed::Revision(Some(Keys::One(key))),
            [REVISION, 0, prefix @ ..] => Routed::Revision(Some(Keys::Prefix(prefix))),
            [REVISION, 2, ..] => Routed::Revision(Some(Keys::Prefix(b""))),
            _ => match SplitQuery::decode(read) {
                Some(query) => Routed::Split(query),
                None => Routed::Read(Read::decode(read)?),
            },
        };
        Ok((known, routed))
    }

    /// The keys on which `operation` waits for prepared transactions. A revision read without a scope waits for all.
    pub fn awaited(operation: &[u8]) -> Option<Span> {
        if let [REVISION, 2, barrier @ ..] = open_envelope(operation).1 {
            return Some(Barrier::decode(&Bytes::copy_from_slice(barrier)).span());
        }
        // The read itself reports a malformed operation.
        let (_, read) = Routed::decode(operation).ok()?;
        let keys = if matches!(read, Routed::Revision(_)) { Keys::Prefix(b"") } else { read.keys()? };
        Some(vec![keys.range()].into())
    }

    /// The keys whose current state the answer shows.
    pub fn keys(&self) -> Option<Keys<'_>> {
        match self {
            Routed::Revision(keys) => *keys,
            Routed::Split(_) | Routed::Read(Read::Next { .. } | Read::End { .. }) => None,
            Routed::Read(Read::Get { key } | Read::Expiry { key } | Read::Session { key, .. }) => Some(Keys::One(key)),
            Routed::Read(Read::Walk { from, to, .. }) => Some(Keys::Between(from, to)),
            Routed::Read(
                Read::Scan { prefix, .. }
                | Read::Count { prefix }
                | Read::Total { prefix }
                | Read::Declared { prefix, .. },
            ) => Some(Keys::Prefix(prefix)),
        }
    }
}
