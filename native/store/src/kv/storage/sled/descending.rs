//! Reads a range backwards, using only forward scans.
//!
//! sled 0.34's reverse iterator (also behind `get_lt`, `last` and `pop_max`) guesses a key in the previous leaf. It
//! guesses wrong after keys with four `ff` bytes in a row, and then panics with a dump of the whole tree.
//!
//! So we look for a start from which a short forward scan reaches the end of the range, return those records in
//! reverse, and repeat with that start as the end. Any start gives the right result; a good one only saves work. The
//! search treats keys as strings of bits and doubles its strides, so it skips long common prefixes and empty stretches
//! in a logarithmic number of seeks. A scan takes time linear in the records returned, plus one search for the last key
//! of the range. That search is usually logarithmic in the size of the range, and never worse than linear in the length
//! of the keys.

use quorate_base::error::Failure;

use crate::kv::record::SharedBytes;
use crate::kv::storage::interface::{Entries, Stored};

/// A batch has at most this many records, and takes no more once it has this many bytes.
const BATCH_RECORDS: usize = 32;
const BATCH_BYTES: usize = 256 << 10;

/// The records of a range, the last one first. Like a forward scan, it may or may not see concurrent writes.
pub struct Descending<S> {
    /// Returns the records of a range in ascending order.
    scan: S,
    /// What is left to read: `from..end`.
    from: Vec<u8>,
    end: Vec<u8>,
    /// The length in bits of a prefix that is expected to have about one batch of keys.
    depth: usize,
    /// The records that were read but not returned, ascending.
    batch: Vec<Stored>,
}

impl<'a, S: Fn(&[u8], &[u8]) -> Entries<'a>> Descending<S> {
    pub fn new(from: &[u8], end: &[u8], scan: S) -> Descending<S> {
        Descending { scan, from: from.to_vec(), end: end.to_vec(), depth: 8 * end.len(), batch: Vec::new() }
    }

    /// Reads `start..end` as the next batch, which may be empty. If there are too many records for that, it leaves the
    /// range as it is and returns one of their keys, but not the first.
    fn read_from(&mut self, start: Vec<u8>) -> Result<Option<SharedBytes>, Failure> {
        if start >= self.end {
            return Ok(None);
        }
        let mut bytes = 0;
        for item in (self.scan)(&start, &self.end) {
            let (key, stored) = item?;
            if self.batch.len() == BATCH_RECORDS || bytes >= BATCH_BYTES {
                self.batch.clear();
                return Ok(Some(key));
            }
            bytes += key.len() + stored.len();
            self.batch.push((key, stored));
        }
        self.end = start;
        Ok(None)
    }

    /// Reads the next batch from the longest prefix before `end` that has any keys.
    fn refill(&mut self) -> Result<(), Failure> {
        self.depth = self.depth.min(8 * self.end.len());
        let mut too_deep = self.depth;
        let mut too_shallow = None;
        let mut stride = 1;
        loop {
            match self.read_from(prefix_before(&self.end, self.depth).max(self.from.clone()))? {
                Some(key) => too_shallow = Some((self.depth, key)),
                None if self.batch.is_empty() && self.from < self.end => too_deep = self.depth,
                None => break,
            }
            self.depth = match &too_shallow {
                None => too_deep.saturating_sub(stride),
                Some((depth, _)) if depth + 1 < too_deep => depth.midpoint(too_deep),
                Some((_, key)) => return self.refill_above(key.clone()),
            };
            stride = stride.saturating_mul(2);
        }
        if self.batch.len() <= BATCH_RECORDS / 4 {
            self.depth = self.depth.saturating_sub(1);
        }
        Ok(())
    }

    /// Reads the next batch from the top of `floor..end`, by finding the leading bits of the last key.
    fn refill_above(&mut self, mut floor: SharedBytes) -> Result<(), Failure> {
        // All keys of `floor..end` begin with this many bits of `floor`.
        let mut shared = 0;
        let mut stride = 1;
        // Concurrent deletes may empty the range.
        while self.batch.is_empty() && *floor < *self.end {
            shared = common_bits(&floor, &self.end).max(shared);
            self.depth = shared.saturating_add(stride).min(8 * floor.len());
            let start = if self.depth > shared {
                prefix_after(&floor, self.depth)
            } else if self.end.starts_with(&floor) {
                Some(self.end[..floor.len().midpoint(self.end.len())].to_vec())
            } else {
                Some(floor.to_vec())
            };
            match start.map_or(Ok(None), |start| self.read_from(start))? {
                Some(key) => (floor, stride) = (key, stride.div_ceil(2)),
                None => (shared, stride) = (self.depth, stride.saturating_mul(2)),
            }
        }
        Ok(())
    }
}

impl<'a, S: Fn(&[u8], &[u8]) -> Entries<'a>> Iterator for Descending<S> {
    type Item = Result<Stored, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.batch.is_empty() && self.from < self.end {
            if let Err(failure) = self.refill() {
                self.batch.clear();
                self.end.clear();
                return Some(Err(failure));
            }
        }
        self.batch.pop().map(Ok)
    }
}

/// The first `bits` of `key`, padded with zeros to whole bytes, and the value of the last of these bits in its byte.
fn prefix(key: &[u8], bits: usize) -> (Vec<u8>, u8) {
    let mut prefix = key[..bits.div_ceil(8).min(key.len())].to_vec();
    let unit = 1 << ((8 * prefix.len()).saturating_sub(bits));
    if let Some(last) = prefix.last_mut() {
        *last &= !(unit - 1);
    }
    (prefix, unit)
}

/// The greatest prefix of `bits` that sorts before `key`; empty if there is none.
fn prefix_before(key: &[u8], bits: usize) -> Vec<u8> {
    let (mut prefix, mut unit) = prefix(key, bits);
    if *prefix < *key {
        return prefix;
    }
    for at in (0..prefix.len()).rev() {
        let borrow;
        (prefix[at], borrow) = prefix[at].overflowing_sub(unit);
        if !borrow {
            return prefix;
        }
        unit = 1;
    }
    Vec::new()
}

/// The smallest key after all those that begin with the first `bits` of `key`, if there is one.
fn prefix_after(key: &[u8], bits: usize) -> Option<Vec<u8>> {
    let (mut prefix, mut unit) = prefix(key, bits);
    loop {
        if let Some(last) = prefix.pop()?.checked_add(unit) {
            prefix.push(last);
            return Some(prefix);
        }
        unit = 1;
    }
}

/// The length of the common prefix of `a` and `b`, in bits.
fn common_bits(a: &[u8], b: &[u8]) -> usize {
    let bytes = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    8 * bytes + a.get(bytes).zip(b.get(bytes)).map_or(0, |(a, b)| (a ^ b).leading_zeros() as usize)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
