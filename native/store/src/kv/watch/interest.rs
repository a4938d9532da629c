//! Finds the watches of a key without checking each watch.

use foldhash::HashMap;

use crate::kv::prefixes::Prefixes;

/// Ids of watches, by what they watch.
#[derive(Default)]
pub struct Interest {
    keys: HashMap<Vec<u8>, Vec<u64>>,
    prefixes: Prefixes<Vec<u64>>,
}

impl Interest {
    pub fn add(&mut self, id: u64, exact: bool, key: &[u8]) {
        let ids = match exact {
            true => self.keys.entry(key.to_vec()).or_default(),
            false => self.prefixes.get_or_insert(key, Vec::new()),
        };
        ids.push(id);
    }

    pub fn remove(&mut self, id: u64, exact: bool, key: &[u8]) {
        let ids = if exact { self.keys.get_mut(key) } else { self.prefixes.get_mut(key) };
        let Some(ids) = ids else { return };
        ids.retain(|other| *other != id);
        match (ids.is_empty(), exact) {
            (true, true) => drop(self.keys.remove(key)),
            (true, false) => self.prefixes.remove(key),
            (false, _) => {}
        }
    }

    /// The watches that cover `key`.
    pub fn of(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        let exact = self.keys.get(key).into_iter().flatten();
        exact.chain(self.prefixes.covering(key).flatten()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(interest: &Interest, key: &[u8]) -> Vec<u64> {
        let mut ids: Vec<u64> = interest.of(key).collect();
        ids.sort();
        ids
    }

    #[test]
    fn a_key_concerns_its_own_watches_and_those_of_its_prefixes() {
        let mut interest = Interest::default();
        interest.add(1, true, b"ab");
        interest.add(2, false, b"ab");
        interest.add(3, false, b"");
        interest.add(4, false, b"abc");
        interest.add(5, false, b"ab");
        assert_eq!(of(&interest, b"ab"), [1, 2, 3, 5]);
        assert_eq!(of(&interest, b"abcd"), [2, 3, 4, 5]);
        interest.remove(2, false, b"ab");
        assert_eq!(of(&interest, b"abx"), [3, 5]);
        interest.remove(5, false, b"ab");
        interest.remove(1, true, b"ab");
        interest.remove(3, false, b"");
        interest.remove(4, false, b"abc");
        assert!(of(&interest, b"abc").is_empty() && interest.prefixes.len() == 0 && interest.keys.is_empty());
    }
}
