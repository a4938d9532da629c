//! How keys, entries and the machine's metadata are stored.
//!
//! ```text
//! 'd' key    := create u64 · mod u64 · value         an entry; perhaps with a mark, see `lives`
//! 'e' prefix := create u64 · mod u64 · value         the total of a declared prefix, see `totals`
//! 'f' ...    :=                                       entries that end by themselves, see `lives`
//! 'm'        := version u8 · phase u8 · batches u64 · revision u64 · entries (count u64, sum u64) · notes (count u64, sum u64)
//! 'n' key    := bytes                                the engine's bookkeeping
//! ```
//!
//! The two [`Digest`]s reveal damage that sled itself does not report: it syncs neither its file nor its blob files,
//! and silently skips a lost blob. They are written in the batch that changes the records, so after a crash the
//! records either match them or are damaged.

pub mod clock;
pub mod coordination;
pub mod mark;
pub mod page;
pub mod totals;

use bytes::{Buf, BufMut};
use quorate_base::error::{Code, Failure};

/// Immutable bytes that are cheap to clone; short ones need no allocation. Using sled's type spares the default engine
/// a copy of every key and value.
pub type SharedBytes = sled::IVec;

pub const DATA: u8 = b'd';
/// Right after the entries, so that a snapshot reads both in one walk.
pub const TOTAL: u8 = DATA + 1;
pub const TOTAL_END: u8 = TOTAL + 1;
pub const EXPIRY: u8 = TOTAL_END;
/// The end of the state that all members have in common.
pub const STATE_END: u8 = EXPIRY + 1;
pub const NOTE: u8 = b'n';
pub const NOTE_END: u8 = NOTE + 1;
pub const META: &[u8] = b"m";

const META_VERSION: u8 = 1;
const META_BYTES: usize = 2 + 6 * 8;
pub const HEADER_BYTES: usize = 16;
/// The bit above it marks an entry that ends by itself.
pub const REVISION_MAX: u64 = u64::MAX >> 1;

/// A stored entry, borrowed.
#[derive(Clone, Copy)]
pub struct Record<'a> {
    pub create: u64,
    pub modified: u64,
    pub value: &'a [u8],
}

impl<'a> Record<'a> {
    /// Reads a stored entry. Fails with `Corrupt` when it is too short to be one.
    pub fn parse(stored: &'a [u8]) -> Result<Record<'a>, Failure> {
        if stored.len() < HEADER_BYTES {
            return Err(Failure::new(Code::Corrupt, format!("A stored entry has only {} bytes.", stored.len())));
        }
        let (mut stored, _) = mark::split(stored);
        Ok(Record { create: stored.get_u64_le() & REVISION_MAX, modified: stored.get_u64_le(), value: stored })
    }

    /// The value of a stored entry, sharing its memory.
    pub fn shared_value(stored: &SharedBytes) -> Result<SharedBytes, Failure> {
        Ok(stored.subslice(HEADER_BYTES, Record::parse(stored)?.value.len()))
    }

    /// Encodes the entry; `scratch` is reused memory.
    pub fn store(&self, scratch: &mut Vec<u8>) -> SharedBytes {
        self.store_with(None, scratch)
    }

    /// [`Record::store`] for an entry that may expire.
    pub fn store_with(&self, mark: Option<mark::Mark>, scratch: &mut Vec<u8>) -> SharedBytes {
        scratch.clear();
        scratch.reserve(HEADER_BYTES + self.value.len());
        scratch.put_u64_le(self.create);
        scratch.put_u64_le(self.modified);
        scratch.put_slice(self.value);
        mark.inspect(|mark| mark.append_to(scratch));
        SharedBytes::from(scratch.as_slice())
    }
}

/// The stored key of a user's key (`space` [`DATA`]), a declared prefix ([`TOTAL`]), the end of an entry ([`EXPIRY`]) or a note ([`NOTE`]).
pub fn key_in(space: u8, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(1 + key.len());
    full.push(space);
    full.extend_from_slice(key);
    full
}

/// The smallest key greater than every key with the prefix `start`, which begins with a space byte below 255.
pub fn end_of_prefix(start: &[u8]) -> Vec<u8> {
    let mut end = start.to_vec();
    while end.last() == Some(&u8::MAX) {
        end.pop();
    }
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}

/// The smallest key greater than `key`.
pub fn just_after(key: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next
}

/// Number and order-independent sum of the fingerprints of a set of records. Removing a record reverses adding it. That of the
/// entries includes the totals, but does not count them: users have never seen them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    pub count: u64,
    pub sum: u64,
}

impl Digest {
    pub fn add(&mut self, fingerprint: u64) {
        self.count = self.count.wrapping_add(1);
        self.sum = self.sum.wrapping_add(fingerprint);
    }

    pub fn remove(&mut self, fingerprint: u64) {
        self.count = self.count.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(fingerprint);
    }

    /// Adds the entry or total `stored` under `key`, which begins with its space byte. Returns its fingerprint.
    pub fn enter(&mut self, key: &[u8], stored: &[u8]) -> u64 {
        let fingerprint = fingerprint(key, stored);
        self.count = self.count.wrapping_add(u64::from(key[0] == DATA));
        self.sum = self.sum.wrapping_add(fingerprint);
        fingerprint
    }

    /// Reverses [`Digest::enter`].
    pub fn leave(&mut self, key: &[u8], stored: &[u8]) {
        self.count = self.count.wrapping_sub(u64::from(key[0] == DATA));
        self.sum = self.sum.wrapping_sub(fingerprint(key, stored));
    }

    /// Fingerprint of the whole set. Members of a cluster compare it, so it must never change.
    pub fn fingerprint(&self) -> u64 {
        fingerprint(&self.count.to_le_bytes(), &self.sum.to_le_bytes())
    }
}

/// 64 bits that depend on every byte of a record (multiply and fold, as the wyhash family does). Stored on disk and in
/// snapshots, so it must never change.
pub fn fingerprint(key: &[u8], stored: &[u8]) -> u64 {
    let hash = absorb(absorb(0x9e37_79b9_7f4a_7c15 ^ key.len() as u64, key), stored);
    fold(hash ^ stored.len() as u64)
}

fn absorb(mut hash: u64, data: &[u8]) -> u64 {
    let (words, rest) = data.as_chunks::<8>();
    for word in words {
        hash = fold(hash ^ u64::from_le_bytes(*word));
    }
    let mut tail = [0; 8];
    tail[..rest.len()].copy_from_slice(rest);
    fold(hash ^ u64::from_le_bytes(tail))
}

fn fold(hash: u64) -> u64 {
    let product = u128::from(hash ^ 0xa076_1d64_78bd_642f) * 0xe703_7ed1_a0b4_28db;
    (product as u64) ^ ((product >> 64) as u64) ^ hash.rotate_left(29)
}

/// Whether the records are a consistent state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// They are one consistent state.
    #[default]
    Ready = 0,
    /// Releases up to 0.3.0 were loading a snapshot in place; the records are unusable.
    Installing = 1,
}

/// The machine's metadata, rewritten with every batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    pub phase: Phase,
    /// How many batches were written so far; only the storage engine counts them.
    pub batches: u64,
    /// Revision of the last command applied.
    pub revision: u64,
    pub entries: Digest,
    pub notes: Digest,
    /// The size of the records that `entries` covers. It is not part of [`Meta::store`], which releases up to 0.3.0 must
    /// be able to read: each engine keeps it in its own way.
    pub bytes: u64,
}

impl Meta {
    /// Accounts for a new record of the replicated state, and returns its fingerprint.
    pub fn enter(&mut self, key: &[u8], stored: &[u8]) -> u64 {
        self.bytes += (key.len() + stored.len()) as u64;
        self.entries.enter(key, stored)
    }

    /// Reverses [`Meta::enter`].
    pub fn leave(&mut self, key: &[u8], stored: &[u8]) {
        self.entries.leave(key, stored);
        self.bytes = self.bytes.saturating_sub((key.len() + stored.len()) as u64);
    }

    /// [`Meta::leave`] for a user's entry of which only the `fingerprint` and the `bytes`, with its key, are known.
    pub fn leave_entry(&mut self, fingerprint: u64, bytes: usize) {
        self.entries.remove(fingerprint);
        self.bytes = self.bytes.saturating_sub(bytes as u64);
    }

    pub fn store(&self) -> SharedBytes {
        let mut out = Vec::with_capacity(META_BYTES);
        out.put_slice(&[META_VERSION, self.phase as u8]);
        let Meta { batches, revision, entries, notes, .. } = *self;
        [batches, revision, entries.count, entries.sum, notes.count, notes.sum].iter().for_each(|n| out.put_u64_le(*n));
        SharedBytes::from(out)
    }

    /// Reverses [`Meta::store`]. Fails with `Corrupt` on anything else.
    pub fn parse(mut stored: &[u8]) -> Result<Meta, Failure> {
        if stored.len() != META_BYTES || stored[0] != META_VERSION || stored[1] > Phase::Installing as u8 {
            return Err(Failure::new(Code::Corrupt, "The store's metadata is damaged or has another version."));
        }
        let phase = if stored[1] == Phase::Installing as u8 { Phase::Installing } else { Phase::Ready };
        stored.advance(2);
        let (batches, revision) = (stored.get_u64_le(), stored.get_u64_le());
        let mut digest = || Digest { count: stored.get_u64_le(), sum: stored.get_u64_le() };
        Ok(Meta { phase, batches, revision, entries: digest(), notes: digest(), bytes: 0 })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_forgets_the_order_and_notices_the_rest() {
        let (one, two) = (fingerprint(b"k1", b"v"), fingerprint(b"k2", b"v"));
        let mut digest = Digest::default();
        [two, one].iter().for_each(|print| digest.add(*print));
        digest.remove(two);
        assert_eq!(digest, Digest { count: 1, sum: one });
        let others =
            [fingerprint(b"k1", b"w"), fingerprint(b"k1v", b""), fingerprint(b"k", b"1v"), fingerprint(b"k1", b"v\0")];
        assert!(!others.contains(&one));
    }

    #[test]
    fn a_fingerprint_is_the_same_for_ever() {
        assert_eq!(fingerprint(b"key", b"a value that is longer than one word"), FINGERPRINT_OF_EVER);
    }

    const FINGERPRINT_OF_EVER: u64 = 16_478_398_000_887_666_040;

    #[test]
    fn the_own_record_comes_back_and_damage_is_seen() {
        let digest = |count| Digest { count, sum: u64::MAX - count };
        let meta =
            Meta { phase: Phase::Installing, batches: 8, revision: 7, entries: digest(3), notes: digest(4), bytes: 0 };
        let stored = meta.store();
        assert_eq!(Meta::parse(&stored).unwrap(), meta);
        (0..stored.len()).for_each(|len| assert!(Meta::parse(&stored[..len]).is_err()));
        assert!(Meta::parse(&[9; META_BYTES]).is_err());
    }

    #[test]
    fn the_end_of_a_prefix_is_past_all_its_keys() {
        assert_eq!(end_of_prefix(b"dab"), b"dac");
        assert_eq!(end_of_prefix(b"da\xff\xff"), b"db");
        assert_eq!(end_of_prefix(b"d\xff"), b"e");
        assert_eq!(end_of_prefix(b"d"), b"e");
    }
}
