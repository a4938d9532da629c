//! New values of keys, found by hash and listed in order.
//!
//! Every write looks up its key and replaces the value. A tree lookup costs about twenty cache misses, so the tree is
//! used only for new keys and for ranges.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

use crate::kv::record::SharedBytes;

/// A key (with its keyspace byte) and its new value; `None` if it is to be removed.
pub type Slot<'a> = (&'a SharedBytes, &'a Option<SharedBytes>);

/// A hash map with an ordered index of its keys.
#[derive(Debug, Default)]
pub struct Slots {
    values: HashMap<SharedBytes, Option<SharedBytes>>,
    /// The keys of `values`.
    keys: BTreeSet<SharedBytes>,
}

impl Slots {
    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn get(&self, key: &[u8]) -> Option<&Option<SharedBytes>> {
        self.values.get(key)
    }

    /// Returns what the key's slot held, if there was one.
    pub fn insert(&mut self, key: SharedBytes, stored: Option<SharedBytes>) -> Option<Option<SharedBytes>> {
        match self.values.entry(key) {
            Entry::Occupied(mut slot) => Some(slot.insert(stored)),
            Entry::Vacant(place) => {
                self.keys.insert(place.key().clone());
                place.insert(stored);
                None
            }
        }
    }

    /// Removes the key's slot, and returns what it held.
    pub fn remove(&mut self, key: &[u8]) -> Option<Option<SharedBytes>> {
        self.keys.remove(key);
        self.values.remove(key)
    }

    /// All slots, ascending.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Slot<'_>> {
        self.keys.iter().map(|key| (key, &self.values[key]))
    }

    /// The slots of `from..end`, ascending. `from` must not come after `end`.
    pub fn range<'a>(&'a self, from: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = Slot<'a>> + use<'a> {
        let keys = self.keys.range::<[u8], _>((Bound::Included(from), Bound::Excluded(end)));
        keys.map(|key| (key, &self.values[key]))
    }
}

impl<'a> FromIterator<Slot<'a>> for Slots {
    fn from_iter<I: IntoIterator<Item = Slot<'a>>>(slots: I) -> Slots {
        let values: HashMap<_, _> = slots.into_iter().map(|(key, stored)| (key.clone(), stored.clone())).collect();
        Slots { keys: values.keys().cloned().collect(), values }
    }
}
