//! The queue of one lock, and which of its waiting claims are due. Events are applied on the apply thread, so their
//! cost must not grow with the number of holders or waiters.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;

use super::admission::Admission;

/// A key's token and the key, by which a queue is ordered.
pub type Place = (u64, Bytes);

/// The claims that wait with the same number of permits.
struct Waiters {
    /// The first key that has at least that many ahead of it.
    limit: Option<Place>,
    /// With their ids; never empty.
    claims: BTreeSet<(Place, u64)>,
}

#[derive(Default)]
pub struct Queue {
    values: BTreeMap<Place, Bytes>,
    /// By their permits.
    waiters: BTreeMap<u64, Waiters>,
    admission: Admission,
}

impl Queue {
    /// The token and value of the first key.
    pub fn holder(&self) -> Option<(u64, Bytes)> {
        self.values.first_key_value().map(|((token, _), value)| (*token, value.clone()))
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub fn insert(&mut self, place: Place, value: Bytes) {
        self.admission.written(&place, self.values.get(&place).map(Bytes::as_ref), &value);
        if self.values.insert(place.clone(), value).is_some() {
            return;
        }
        for (permits, Waiters { limit, .. }) in &mut self.waiters {
            match limit {
                Some(limit_place) if place < *limit_place => {
                    *limit = self.values.range(..limit_place.clone()).next_back().map(|(place, _)| place.clone());
                }
                None if self.values.len() as u64 > *permits => *limit = self.values.keys().next_back().cloned(),
                _ => {}
            }
        }
    }

    pub fn remove(&mut self, place: &Place) {
        let Some(value) = self.values.remove(place) else { return };
        self.admission.removed(place, &value);
        for Waiters { limit, .. } in self.waiters.values_mut() {
            if let Some(previous) = limit.take_if(|limit| place <= &*limit) {
                *limit = self.values.range((Excluded(previous), Unbounded)).next().map(|(place, _)| place.clone());
            }
        }
    }

    /// Lets the claim `id` of the key at `place` wait until fewer than `permits` keys are ahead of it.
    pub fn wait(&mut self, place: Place, id: u64, permits: u64) {
        let mut places = self.values.keys();
        let len = self.values.len() as u64;
        let new = || {
            let limit = match len.checked_sub(permits) {
                None | Some(0) => None,
                Some(beyond) if beyond < permits => places.nth_back(beyond as usize - 1),
                Some(_) => places.nth(permits as usize),
            };
            Waiters { limit: limit.cloned(), claims: BTreeSet::new() }
        };
        self.waiters.entry(permits).or_insert_with(new).claims.insert((place, id));
    }

    /// Undoes [`Queue::wait`].
    pub fn withdraw(&mut self, place: Place, id: u64, permits: u64) {
        let Some(Waiters { claims, .. }) = self.waiters.get_mut(&permits) else { return };
        claims.remove(&(place, id));
        if claims.is_empty() {
            self.waiters.remove(&permits);
        }
    }

    /// Removes the claims whose turn has come, and returns their ids.
    pub fn take_due(&mut self) -> Vec<u64> {
        let mut due = Vec::new();
        self.waiters.retain(|_, Waiters { limit, claims }| {
            while let Some((place, id)) = claims.first()
                && limit.as_ref().is_none_or(|limit| place < limit)
            {
                // A claim whose key is gone learns that from the key's event.
                if self.values.contains_key(place) {
                    if !self.admission.admits(&self.values, place) {
                        break;
                    }
                    due.push(*id);
                }
                claims.pop_first();
            }
            !claims.is_empty()
        });
        due
    }
}
