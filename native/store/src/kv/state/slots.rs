//! New values of keys, found by hash and listed in order.
//!
//! Every write looks up its key and replaces the value. A tree lookup costs about twenty cache misses, so the tree is
//! used only for new keys and for ranges.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::ops::Bound;

use foldhash::HashMap;

use crate::kv::record::SharedBytes;

/// A key (with its keyspace byte) and its new value; `None` if it is to be removed.
pub type Slot<'a> = (&'a SharedBytes, &'a Option<SharedBytes>);

#[derive(Debug)]
struct Value {
    stored: Option<SharedBytes>,
    /// The key does not exist below these slots, so deleting it needs no tombstone. Most locks and jobs end that way.
    is_new: bool,
}

/// A hash map with an ordered index of its keys.
#[derive(Debug, Default)]
pub struct Slots {
    values: HashMap<SharedBytes, Value>,
    /// The keys of `values`.
    keys: BTreeSet<SharedBytes>,
}

impl Slots {
    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn get(&self, key: &[u8]) -> Option<&Option<SharedBytes>> {
        self.values.get(key).map(|value| &value.stored)
    }

    /// Sets the slot of a key that `was_absent` or not. Returns what it held, if there was one, and whether it remains.
    pub fn set(
        &mut self,
        key: SharedBytes,
        stored: Option<SharedBytes>,
        was_absent: bool,
    ) -> (Option<Option<SharedBytes>>, bool) {
        match self.values.entry(key) {
            Entry::Occupied(slot) if slot.get().is_new && stored.is_none() => {
                self.keys.remove(slot.key());
                (Some(slot.remove().stored), false)
            }
            Entry::Occupied(mut slot) => (Some(std::mem::replace(&mut slot.get_mut().stored, stored)), true),
            Entry::Vacant(place) => {
                self.keys.insert(place.key().clone());
                place.insert(Value { is_new: was_absent && stored.is_some(), stored });
                (None, true)
            }
        }
    }

    /// All slots, ascending.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Slot<'_>> {
        self.keys.iter().map(|key| (key, &self.values[key].stored))
    }

    /// The slots of `from..end`, ascending. `from` must not come after `end`.
    pub fn range<'a>(&'a self, from: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = Slot<'a>> + use<'a> {
        let keys = self.keys.range::<[u8], _>((Bound::Included(from), Bound::Excluded(end)));
        keys.map(|key| (key, &self.values[key].stored))
    }
}

impl<'a> FromIterator<Slot<'a>> for Slots {
    fn from_iter<I: IntoIterator<Item = Slot<'a>>>(slots: I) -> Slots {
        let slots: Vec<Slot> = slots.into_iter().collect();
        let value = |(key, stored): &Slot| ((*key).clone(), Value { stored: (*stored).clone(), is_new: false });
        // The tree is built fastest from keys that are still in order.
        Slots { keys: slots.iter().map(|(key, _)| (*key).clone()).collect(), values: slots.iter().map(value).collect() }
    }
}
