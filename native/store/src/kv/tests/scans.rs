//! Scans of both storage engines against a sorted map, with keys that are awkward for a B-tree.
//!
//! `QUORATE_SCAN_SEED` sets the first seed, and `QUORATE_SCAN_SEEDS` their number.

use std::collections::BTreeMap;

use super::support::{Rng, STORAGE, also_on_fjall, options};
use crate::kv::record::{DATA, Meta, SharedBytes, TOTAL, just_after};
use crate::kv::storage::{Change, Check, Order, Store, recover};

const ROUNDS: usize = 6;
/// A leaf of sled has up to 16 keys, and an index node up to 256 children.
const PUTS: usize = 1_000;
const SCANS: usize = 25;

fn piece(rng: &mut Rng) -> Vec<u8> {
    let small = rng.below(40) as u64;
    match rng.below(8) {
        0 => vec![0; 1 + rng.below(9)],
        1 => vec![0xff; 1 + rng.below(9)],
        2 => small.to_be_bytes().into(),
        3 => (!small).to_be_bytes().into(),
        4 => (!(-(small as f64)).to_bits()).to_be_bytes().into(),
        5 => small.to_string().into(),
        // Longer than the prefix that sled factors out of a node.
        6 if rng.one_in(8) => vec![[0, b'p', 0xff][rng.below(3)]; 300],
        _ => vec![rng.below(256) as u8],
    }
}

struct Model {
    records: BTreeMap<SharedBytes, SharedBytes>,
    /// Every key that was ever written: deleted ones may live on as the bounds of leaves.
    known: Vec<SharedBytes>,
    meta: Meta,
    rng: Rng,
}

impl Model {
    /// A known key, or one near it, or an unrelated one.
    fn key(&mut self) -> SharedBytes {
        let rng = &mut self.rng;
        let known = &self.known[rng.below(self.known.len())];
        match rng.below(6) {
            0 => known.clone(),
            1 => just_after(known).into(),
            2 => known[..=rng.below(known.len())].into(),
            3 => [&known[..=rng.below(known.len())], &piece(rng)].concat().into(),
            _ => [vec![DATA], piece(rng), piece(rng)].concat().into(),
        }
    }

    /// Puts clusters of keys, and deletes single keys and whole stretches.
    fn write(&mut self, store: &mut Store) {
        let mut changes = BTreeMap::new();
        while changes.len() < PUTS {
            let stem = self.key();
            for _ in 0..=self.rng.below(30) {
                let key = SharedBytes::from([&stem[..], &piece(&mut self.rng)].concat());
                let bytes = if self.rng.one_in(400) { 150_000 } else { 16 + self.rng.below(20) };
                changes.insert(key.clone(), Some(SharedBytes::from(vec![self.rng.below(128) as u8; bytes])));
                self.known.push(key);
            }
        }
        for _ in 0..40 {
            let from = self.key();
            let count = if self.rng.one_in(8) { self.rng.below(150) } else { 1 };
            changes.extend(self.records.range(from..).take(count).map(|(key, _)| (key.clone(), None)));
        }
        for (key, value) in &changes {
            self.records.remove(key).inspect(|former| self.meta.leave(key, former));
            if let Some(value) = value {
                self.meta.enter(key, value);
                self.records.insert(key.clone(), value.clone());
            }
        }
        self.meta.revision += 1;
        store.write(&changes.into_iter().collect::<Vec<Change>>(), &self.meta, &mut |_, _| ()).unwrap();
    }

    fn compare(&self, store: &Store, from: &SharedBytes, end: &SharedBytes, limit: usize) {
        let reader = store.reader();
        let expected = self.records.range(from.clone()..end.clone()).map(|(key, value)| (key.clone(), value.clone()));
        let found = |order| reader.range(from, end, order).take(limit).map(Result::unwrap);
        assert!(found(Order::Ascending).eq(expected.clone().take(limit)), "{limit} of {from:?}..{end:?}");
        assert!(found(Order::Descending).eq(expected.rev().take(limit)), "the last {limit} of {from:?}..{end:?}");
    }

    fn check(&mut self, store: &Store) {
        self.compare(store, &(&[DATA]).into(), &(&[TOTAL]).into(), usize::MAX);
        for _ in 0..SCANS {
            let mut bounds = [self.key(), self.key()];
            bounds.sort();
            let [from, end] = &bounds;
            let limit = [1, 2, 40, 600][self.rng.below(4)];
            assert!(store.reader().get(from).unwrap().as_ref() == self.records.get(from), "{from:?}");
            if from < end {
                self.compare(store, from, end, limit);
            }
        }
    }
}

#[test]
fn scans_in_both_directions_match_a_sorted_map() {
    let setting = |name, default| std::env::var(name).map_or(default, |number| number.parse::<u64>().unwrap());
    let first = setting("QUORATE_SCAN_SEED", 1);
    for seed in first..first + setting("QUORATE_SCAN_SEEDS", 2) {
        println!("{} with QUORATE_SCAN_SEED={seed}", STORAGE.get());
        let dir = tempfile::tempdir().unwrap();
        let (records, meta) = Default::default();
        let mut model = Model { records, known: vec![(&[DATA]).into()], meta, rng: Rng::new(seed) };
        for _restart in 0..2 {
            let mut store = recover::open(dir.path(), options(), Check::Full, |_| Ok(())).unwrap().store;
            for _ in 0..ROUNDS / 2 {
                model.write(&mut store);
                model.check(&store);
            }
            store.close();
        }
    }
}

also_on_fjall!(scans_in_both_directions_match_a_sorted_map);
