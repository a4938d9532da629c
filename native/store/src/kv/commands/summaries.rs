//! Caches what an overwrite needs to know of the entry that it replaces, so that it need not read the storage.
//!
//! A summary takes 32 bytes whatever the size of its key and value, so this covers far more keys than the storage
//! engine's cache can. Keys are identified by 96 bits of a hash whose secret never leaves the process.

use std::hash::{BuildHasher, RandomState};

use quorate_base::limits::SUMMARY_CACHE_BYTES;
use quorate_base::memory::{ENGINES, Reservation};

use crate::kv::record::Record;
use crate::kv::record::mark::Mark;

/// The summaries in one set. When all are taken, a new key evicts one.
const WAYS: usize = 8;
const SETS_MIN: usize = 16;

/// A user's entry that does not expire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The revision that created it.
    pub create: u64,
    /// See [`crate::kv::record::fingerprint`].
    pub fingerprint: u64,
    /// Its stored size, which is never 0.
    pub bytes: u32,
}

impl Summary {
    /// That of the entry `stored`, which has this `fingerprint`, unless it expires.
    pub fn of((stored, fingerprint): (&[u8], u64)) -> Option<Summary> {
        let record = Record::parse(stored).ok().filter(|_| Mark::of(stored).is_none())?;
        Some(Summary { create: record.create, fingerprint, bytes: u32::try_from(stored.len()).ok()? })
    }
}

/// A key's hash, and its summary. Unused if `bytes` is 0.
#[derive(Clone, Copy, Default)]
struct Way {
    high: u64,
    low: u32,
    bytes: u32,
    create: u64,
    fingerprint: u64,
}

impl Way {
    fn holds(&self, (high, low): (u64, u32)) -> bool {
        self.bytes > 0 && (self.high, self.low) == (high, low)
    }
}

/// A set-associative cache that grows with the store. It must be told of every change.
#[derive(Default)]
pub struct Summaries {
    sets: Vec<[Way; WAYS]>,
    used: usize,
    hashers: [RandomState; 2],
    claim: Reservation<ENGINES>,
}

impl Summaries {
    /// The summary of the entry under `key`, if it is cached.
    pub fn get(&self, key: &[u8]) -> Option<Summary> {
        let hash = self.hash(key);
        let way = self.sets.get(self.set_of(hash.0))?.iter().find(|way| way.holds(hash))?;
        Some(Summary { create: way.create, fingerprint: way.fingerprint, bytes: way.bytes })
    }

    /// Records the new state of `key`: `None` if it is deleted or expires.
    pub fn update(&mut self, key: &[u8], summary: Option<Summary>) {
        let (high, low) = self.hash(key);
        let Summary { create, fingerprint, bytes } = summary.unwrap_or_default();
        self.put(Way { high, low, bytes, create, fingerprint });
    }

    /// Adjusts the size for one of so many `shares` of a store: it doubles when half full, and shrinks only with its
    /// limit.
    pub fn fit(&mut self, shares: usize) {
        let limit = SUMMARY_CACHE_BYTES.min(self.claim.allowance() / 4) / shares / size_of::<[Way; WAYS]>();
        let wanted = if 2 * self.used >= WAYS * self.sets.len() { 2 * self.sets.len() } else { self.sets.len() };
        let sets = wanted.min(limit).max(SETS_MIN);
        // The limit varies a little whenever another store's caches change.
        if 4 * sets.abs_diff(self.sets.len()) < self.sets.len() {
            return;
        }
        let former = std::mem::replace(&mut self.sets, vec![Default::default(); sets]);
        self.used = 0;
        former.into_iter().flatten().filter(|way| way.bytes > 0).for_each(|way| self.put(way));
        self.claim.hold(size_of_val(&self.sets[..]));
    }

    fn put(&mut self, new: Way) {
        let at = self.set_of(new.high);
        let Some(set) = self.sets.get_mut(at) else { return };
        let way = match set.iter().position(|way| way.holds((new.high, new.low))) {
            Some(own) => own,
            None if new.bytes == 0 => return,
            None => set.iter().position(|way| way.bytes == 0).unwrap_or(new.fingerprint as usize % WAYS),
        };
        self.used = self.used + usize::from(new.bytes > 0) - usize::from(set[way].bytes > 0);
        set[way] = new;
    }

    fn hash(&self, key: &[u8]) -> (u64, u32) {
        (self.hashers[0].hash_one(key), self.hashers[1].hash_one(key) as u32)
    }

    /// Keeps the order of the hashes, so that resizing copies sequentially.
    fn set_of(&self, high: u64) -> usize {
        ((u128::from(high) * self.sets.len() as u128) >> u64::BITS) as usize
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn summary(n: u64) -> Summary {
        Summary { create: n, fingerprint: n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 9, bytes: 16 }
    }

    #[test]
    fn it_never_returns_an_outdated_summary_while_it_grows_evicts_and_shrinks() {
        let mut cache = Summaries::default();
        let mut truth = HashMap::new();
        let mut hits = 0;
        for step in 0..200_000u64 {
            let random = step.wrapping_mul(0xe703_7ed1_a0b4_28db).rotate_left(29).wrapping_mul(0xa076_1d64_78bd_642f);
            let key = ((random >> 40) % 5_000).to_le_bytes();
            cache.fit(if step / 50_000 % 2 == 0 { 1 } else { 1_000 });
            if let Some(cached) = cache.get(&key) {
                assert_eq!(Some(&Some(cached)), truth.get(&key));
                hits += 1;
            }
            let new = (step % 7 != 0).then(|| summary(step));
            cache.update(&key, new);
            truth.insert(key, new);
        }
        assert!((80_000..160_000).contains(&hits), "{hits}");
        assert_eq!(cache.used, cache.sets.iter().flatten().filter(|way| way.bytes > 0).count());
    }

    #[test]
    fn its_size_follows_the_live_keys_up_to_its_limit() {
        let bytes_after = |keys: u64, deleted: bool| {
            let mut cache = Summaries::default();
            for n in 0..keys {
                cache.fit(64);
                cache.update(&n.to_le_bytes(), Some(summary(n)));
                cache.update(&n.to_le_bytes(), (!deleted).then(|| summary(n)));
            }
            cache.claim.bytes()
        };
        assert_eq!(bytes_after(100_000, true), 4 << 10);
        assert_eq!(bytes_after(1_000, false), 64 << 10);
        assert_eq!(bytes_after(100_000, false), SUMMARY_CACHE_BYTES / 64);
    }
}
