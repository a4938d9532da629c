//! Caches the first keys of each queue. Dequeued entries leave tombstones in the in-memory layers, which every take
//! would otherwise have to skip.
//!
//! The cache always matches the current state, so all members take the same entries whatever they have cached.

use std::collections::BTreeSet;

use quorate_base::limits::{FRONT_KEYS_MAX, FRONTS_MAX};

use crate::kv::prefixes::Prefixes;
use crate::kv::record::SharedBytes;
use crate::kv::record::{DATA, end_of_prefix, just_after, key_in};

/// How many keys are looked up at once.
pub const PART: usize = FRONT_KEYS_MAX / 2;

/// The cached heads, by prefix. Keys include their keyspace byte.
#[derive(Default)]
pub struct QueueHeads(Prefixes<QueueHead>);

struct QueueHead {
    /// All keys of the prefix before `known`.
    keys: BTreeSet<SharedBytes>,
    known: Vec<u8>,
    /// All keys of the prefix are in `start..end`.
    start: Vec<u8>,
    end: Vec<u8>,
}

/// The answer of [`QueueHeads::first`].
pub enum First {
    /// The first keys.
    Keys(Vec<SharedBytes>),
    /// Look up the first [`PART`] keys of this range, and call [`QueueHeads::learn`].
    Unknown(Vec<u8>, Vec<u8>),
}

impl QueueHeads {
    /// The first keys of `prefix`, at most `max`.
    pub fn first(&mut self, prefix: &[u8], max: usize) -> First {
        if self.0.len() >= FRONTS_MAX && self.0.get_mut(prefix).is_none() {
            *self = QueueHeads::default();
        }
        let start = key_in(DATA, prefix);
        let end = end_of_prefix(&start);
        let head = self.0.get_or_insert(prefix, QueueHead { keys: BTreeSet::new(), known: start.clone(), start, end });
        if head.keys.len() >= max || head.known >= head.end {
            return First::Keys(head.keys.iter().take(max).cloned().collect());
        }
        First::Unknown(head.known.clone(), head.end.clone())
    }

    /// `found` are the first [`PART`] keys of the range that [`QueueHeads::first`] has returned.
    pub fn learn(&mut self, prefix: &[u8], found: Vec<SharedBytes>) {
        let Some(head) = self.0.get_mut(prefix) else { return };
        head.known = match found.last() {
            Some(last) if found.len() == PART => just_after(last),
            _ => head.end.clone(),
        };
        head.keys.extend(found);
    }

    /// `key` was written, or removed.
    pub fn note(&mut self, key: &SharedBytes, present: bool) {
        self.0.each_covering(&key[1..], |head| head.note(key, present));
    }

    /// Frees the head of `prefix`.
    pub fn remove(&mut self, prefix: &[u8]) {
        self.0.remove(prefix);
    }

    /// Invalidates the cache for all prefixes of `key`.
    pub fn forget(&mut self, key: &[u8]) {
        self.0.each_covering(&key[1..], |head| {
            head.keys.clear();
            head.known.clone_from(&head.start);
        });
    }
}

impl QueueHead {
    fn note(&mut self, key: &SharedBytes, present: bool) {
        if !present {
            self.keys.remove(key);
        } else if **key < *self.known {
            self.keys.insert(key.clone());
            if self.keys.len() > FRONT_KEYS_MAX
                && let Some(middle) = self.keys.iter().nth(PART).cloned()
            {
                self.keys.split_off(&middle);
                self.known = middle.to_vec();
            }
        }
    }
}
