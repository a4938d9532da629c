//! Values by prefix. Finding those that cover a key takes one look-up for each length of a prefix, however many there
//! are.

use std::collections::BTreeMap;

use foldhash::HashMap;

/// A value for each of some prefixes.
pub struct Prefixes<V> {
    values: HashMap<Vec<u8>, V>,
    /// Number of prefixes of each length.
    lengths: BTreeMap<usize, usize>,
}

impl<V> Default for Prefixes<V> {
    fn default() -> Prefixes<V> {
        Prefixes { values: HashMap::default(), lengths: BTreeMap::new() }
    }
}

impl<V> Prefixes<V> {
    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn get_mut(&mut self, prefix: &[u8]) -> Option<&mut V> {
        self.values.get_mut(prefix)
    }

    /// The value of `prefix`; `value` from now on if there was none.
    pub fn get_or_insert(&mut self, prefix: &[u8], value: V) -> &mut V {
        let lengths = &mut self.lengths;
        self.values.entry(prefix.to_vec()).or_insert_with(|| {
            *lengths.entry(prefix.len()).or_default() += 1;
            value
        })
    }

    pub fn remove(&mut self, prefix: &[u8]) {
        if self.values.remove(prefix).is_some()
            && let Some(count) = self.lengths.get_mut(&prefix.len())
        {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }
    }

    /// Calls `f` with the value of each prefix of `key`.
    pub fn each_covering(&mut self, key: &[u8], mut f: impl FnMut(&mut V)) {
        for (len, _) in self.lengths.range(..=key.len()) {
            if let Some(value) = self.values.get_mut(&key[..*len]) {
                f(value);
            }
        }
    }

    /// The values of all prefixes of `key`, the shortest first.
    pub fn covering(&self, key: &[u8]) -> impl Iterator<Item = &V> {
        self.lengths.range(..=key.len()).filter_map(|(len, _)| self.values.get(&key[..*len]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_covered_by_its_prefixes_until_they_are_removed() {
        let mut prefixes = Prefixes::default();
        for prefix in ["", "ab", "abc", "b", "abcde"] {
            prefixes.get_or_insert(prefix.as_bytes(), prefix);
        }
        assert_eq!(*prefixes.get_or_insert(b"ab", "other"), "ab");
        let of = |prefixes: &Prefixes<&'static str>, key: &[u8]| prefixes.covering(key).copied().collect::<Vec<_>>();
        assert_eq!(of(&prefixes, b"abcd"), ["", "ab", "abc"]);
        assert_eq!(of(&prefixes, b"a"), [""]);
        ["ab", "ab", "", "b", "abcde"].iter().for_each(|prefix| prefixes.remove(prefix.as_bytes()));
        assert_eq!((of(&prefixes, b"abcd"), prefixes.len(), prefixes.lengths.len()), (vec!["abc"], 1, 1));
    }
}
