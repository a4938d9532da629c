//! Every storage engine against a `BTreeMap`, through rewrites, conversions, restarts and crashes.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_base::storage::Storage;

use super::interface::ALL;
use super::{Change, Check, Order, Step, Store, StoreOptions, Stored, recover, storage_of};
use crate::kv::record::{META, Meta, SharedBytes};
use crate::kv::tests::support::{Rng, copy_store};

/// Many shares make memtables, tables and the steps of a rewrite small.
fn open(dir: &Path, storage: Option<Storage>) -> Store {
    let opened = recover::open(dir, StoreOptions { storage, shares: 16 }, Check::Full, |_| Ok(())).unwrap();
    assert_eq!(opened.reset, None);
    opened.store
}

struct Model {
    records: BTreeMap<SharedBytes, SharedBytes>,
    meta: Meta,
    rng: Rng,
    key: fn(&mut Rng) -> Vec<u8>,
    value_bytes: usize,
}

fn short_key(rng: &mut Rng) -> Vec<u8> {
    format!("d{}", rng.below(1_500)).into()
}

/// Keys around the length beyond which fjall needs help, which differ only near their ends.
fn long_key(rng: &mut Rng) -> Vec<u8> {
    let mut key = vec![b'd'; [64_998, 64_999, 65_000, 65_552][rng.below(4)]];
    key.extend((0..rng.below(3)).map(|_| [0, b'd', 255][rng.below(3)]));
    key
}

impl Model {
    fn new(key: fn(&mut Rng) -> Vec<u8>, value_bytes: usize) -> Model {
        Model { records: BTreeMap::new(), meta: Meta::default(), rng: Rng::new(5), key, value_bytes }
    }

    fn write(&mut self, store: &mut Store, count: usize) {
        let mut changes = BTreeMap::new();
        for _ in 0..count {
            let key = SharedBytes::from((self.key)(&mut self.rng));
            let value = (!self.rng.one_in(3)).then(|| vec![self.rng.below(128) as u8; self.value_bytes].into());
            self.records.remove(&key).inspect(|former| self.meta.leave(&key, former));
            if let Some::<SharedBytes>(value) = &value {
                self.meta.enter(&key, value);
                self.records.insert(key.clone(), value.clone());
            }
            changes.insert(key, value);
        }
        self.meta.revision += 1;
        store.write(&changes.into_iter().collect::<Vec<Change>>(), &self.meta, &mut |_, _| ()).unwrap();
    }

    fn check(&mut self, store: &Store) {
        assert_eq!(Meta { batches: 0, ..store.meta() }, self.meta);
        let reader = store.reader();
        let all = reader.range(ALL.0, META, Order::Ascending).map(Result::unwrap);
        assert!(all.eq(self.records.clone()), "{} at revision {}", store.storage(), self.meta.revision);
        for _ in 0..8 {
            let [from, end] = [0; 2].map(|_| SharedBytes::from((self.key)(&mut self.rng)));
            assert!(reader.get(&from).unwrap().as_ref() == self.records.get(&from));
            if from < end {
                let expected = self.records.range(from.clone()..end.clone()).map(|(k, v)| (k.clone(), v.clone()));
                let found = |order| reader.range(&from, &end, order).map(Result::<Stored, _>::unwrap);
                assert!(found(Order::Ascending).eq(expected.clone()) && found(Order::Descending).eq(expected.rev()));
            }
        }
    }

    /// Checks what a crash would leave of `dir`: a store with the engine `expected`, and no leftovers.
    fn check_crashed(&mut self, dir: &Path, expected: Storage) {
        let copy = tempfile::tempdir().unwrap();
        copy_store(dir, copy.path());
        let store = open(copy.path(), None);
        assert_eq!(store.storage(), expected);
        self.check(&store);
        assert_eq!(super::directory::Listing::of(copy.path()).unwrap().leftovers, []);
    }
}

#[test]
fn each_engine_is_an_ordered_map_that_survives_restarts_and_conversions() {
    for (key, count) in [(short_key as fn(&mut Rng) -> Vec<u8>, 200), (long_key, 8)] {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(key, 400);
        for storage in [Storage::Fjall, Storage::Fjall, Storage::Sled, Storage::Sled, Storage::Fjall, Storage::Fjall] {
            let mut store = open(dir.path(), Some(storage));
            assert_eq!(storage_of(dir.path()).unwrap(), Some(storage));
            for _ in 0..6 {
                model.check(&store);
                model.write(&mut store, count);
            }
            store.close();
        }
    }
}

#[test]
fn a_rewrite_loses_no_concurrent_write_and_may_crash_at_any_step() {
    for (from, to) in Storage::ALL.into_iter().flat_map(|from| Storage::ALL.map(|to| (from, to))) {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(short_key, 6_000);
        let mut store = open(dir.path(), Some(from));
        model.write(&mut store, 3_000);
        let mut steps = 0;
        let next = loop {
            let step = store.continue_rewrite(to).unwrap();
            model.check_crashed(dir.path(), from);
            match step {
                Step::Finished(next) => break next,
                Step::Copied(_) => model.write(&mut store, 40),
            }
            steps += 1;
        };
        assert!(steps >= 2, "{steps} steps");
        let reader = store.reader();
        store.switch_to(*next).unwrap();
        model.write(&mut store, 40);
        assert!(!store.delete_retired(), "the old files are still being read");
        model.check_crashed(dir.path(), to);
        drop(reader);
        assert!(store.delete_retired());
        model.check(&store);
    }
}

#[test]
fn fjall_keeps_a_snapshot_through_flushes_and_merges() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(short_key, 3_000);
    let mut store = open(dir.path(), Some(Storage::Fjall));
    (0..3).for_each(|_| model.write(&mut store, 700));
    let snapshot = store.reader().snapshot(ALL.0, META).unwrap();
    let expected = model.records.clone();
    (0..30).for_each(|_| model.write(&mut store, 700));
    assert!(snapshot.map(Result::unwrap).eq(expected));
    model.check(&store);
    store.close();
    model.check(&open(dir.path(), None));
}

#[test]
fn a_rewrite_that_would_fill_the_disk_is_refused_and_harms_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(short_key, 20);
    let mut store = open(dir.path(), None);
    model.meta.bytes = 1 << 60;
    model.write(&mut store, 10);
    let failure = store.continue_rewrite(Storage::Sled).map(drop).unwrap_err();
    assert!(failure.message.contains("Free some space"), "{failure}");
    model.write(&mut store, 10);
    model.check(&store);
}

#[test]
fn a_rewrite_does_not_copy_damage() {
    for storage in Storage::ALL {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(short_key, 20);
        let mut store = open(dir.path(), Some(storage));
        model.write(&mut store, 10);
        store.write_partly(&[(model.records.pop_first().unwrap().0, None)]).unwrap();
        let failure = store.continue_rewrite(storage).map(drop).unwrap_err();
        assert!(failure.message.contains("do not match its digest"), "{failure}");
    }
}

#[test]
fn a_verification_follows_concurrent_writes_and_finds_damage() {
    for storage in Storage::ALL {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(short_key, 6_000);
        let mut store = open(dir.path(), Some(storage));
        model.write(&mut store, 1_500);
        let mut steps = 0;
        while !store.continue_verification().unwrap() {
            model.write(&mut store, 40);
            steps += 1;
        }
        assert!(steps >= 2, "{steps} steps");
        store.write_partly(&[(model.records.pop_first().unwrap().0, None)]).unwrap();
        let outcome = std::iter::repeat_with(|| store.continue_verification()).find(|step| *step != Ok(false));
        assert!(outcome.unwrap().unwrap_err().message.contains("do not match its digest"));
    }
}
