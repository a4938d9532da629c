//! Which keys of a lock's queue their permits admit. A key is admitted if fewer keys are ahead of it than the smallest
//! number of permits among them and itself, so those keys are the front of the queue.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use quorate_store::kv::lock_keys::permits_of;

use super::queue::Place;

/// The part of the front that has been examined. It grows on demand, so that each key is examined once.
#[derive(Default)]
pub struct Admission {
    /// The keys up to this place are admitted.
    last: Option<Place>,
    admitted: u64,
    /// How many of them name each number of permits.
    numbers: BTreeMap<u64, u64>,
}

/// A key that names no number limits nobody.
fn number(value: &[u8]) -> u64 {
    permits_of(value).unwrap_or(u64::MAX)
}

impl Admission {
    fn covers(&self, place: &Place) -> bool {
        self.last.as_ref().is_some_and(|last| place <= last)
    }

    /// Whether the key at `place` among `values` is admitted.
    pub fn admits(&mut self, values: &BTreeMap<Place, Bytes>, place: &Place) -> bool {
        for (next, value) in values.range((self.last.clone().map_or(Unbounded, Excluded), Unbounded)) {
            let permits = number(value);
            let smallest = self.numbers.keys().next().map_or(permits, |ahead| permits.min(*ahead));
            if self.covers(place) || self.admitted >= smallest {
                break;
            }
            self.last = Some(next.clone());
            self.admitted += 1;
            *self.numbers.entry(permits).or_default() += 1;
        }
        self.covers(place)
    }

    /// Notes that the key at `place` now has `value`, and had `previous`. Only a scan finds keys out of order.
    pub fn written(&mut self, place: &Place, previous: Option<&[u8]>, value: &[u8]) {
        if self.covers(place) && previous.map(number) != Some(number(value)) {
            *self = Admission::default();
        }
    }

    /// Notes that the key at `place`, which had `value`, is gone.
    pub fn removed(&mut self, place: &Place, value: &[u8]) {
        if !self.covers(place) {
            return;
        }
        self.admitted -= 1;
        let permits = number(value);
        if let Some(keys) = self.numbers.remove(&permits).filter(|keys| *keys > 1) {
            self.numbers.insert(permits, keys - 1);
        }
    }
}
