//! The work of a descending scan, counted in seeks and steps over a sorted map.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use quorate_base::error::{Code, Failure};

use super::{BATCH_BYTES, BATCH_RECORDS, Descending};
use crate::kv::record::SharedBytes;
use crate::kv::state::walk::CHUNK_ENTRIES;
use crate::kv::storage::interface::Entries;
use crate::kv::tests::support::Rng;

#[derive(Default)]
struct Counted {
    records: BTreeMap<SharedBytes, SharedBytes>,
    seeks: Cell<usize>,
    steps: Cell<usize>,
}

impl Counted {
    fn of(keys: impl IntoIterator<Item = Vec<u8>>, value_bytes: usize) -> Counted {
        let value = SharedBytes::from(vec![0; value_bytes]);
        let records = keys.into_iter().map(|key| ([b"d", &key[..]].concat().into(), value.clone())).collect();
        Counted { records, ..Counted::default() }
    }

    fn scan(&self, from: &[u8], end: &[u8]) -> Entries<'_> {
        self.seeks.set(self.seeks.get() + 1);
        Box::new(self.records.range(SharedBytes::from(from)..SharedBytes::from(end)).map(|(key, value)| {
            self.steps.set(self.steps.get() + 1);
            Ok((key.clone(), value.clone()))
        }))
    }

    /// The seeks and steps that the last `count` keys take, if a new scan begins after each `chunk`, as in a cursor.
    fn work(&self, count: usize, chunk: usize) -> (usize, usize) {
        let mut found: Vec<SharedBytes> = Vec::new();
        while found.len() < count {
            let end = found.last().cloned().unwrap_or("e".into());
            let keys = Descending::new(b"d", &end, |from, end| self.scan(from, end)).map(|item| item.unwrap().0);
            let before = found.len();
            found.extend(keys.take(chunk.min(count - before)));
            assert!(found.len() > before, "the scan ended early");
        }
        assert!(found.iter().eq(self.records.keys().rev().take(count)));
        (self.seeks.take(), self.steps.take())
    }
}

/// Ways in which `count` keys may be distributed.
fn shapes(count: usize) -> Vec<(&'static str, Vec<Vec<u8>>)> {
    let mut rng = Rng::new(1);
    let mut random = |bytes: usize| (0..bytes).map(|_| rng.below(256) as u8).collect::<Vec<u8>>();
    let number = |n: usize| (n as u64).to_be_bytes().to_vec();
    let double = |n: usize| (!(-1.0 - (n / 20) as f64).to_bits()).to_be_bytes().to_vec();
    let keys = |key: &mut dyn FnMut(usize) -> Vec<u8>| (0..count).map(key).collect();
    vec![
        ("counters", keys(&mut |n| number(n))),
        ("inverted counters", keys(&mut |n| number(!n))),
        ("text", keys(&mut |n| format!("user/{n}/name").into())),
        ("random", keys(&mut |_| random(16))),
        ("negative doubles", keys(&mut |n| [double(n), number(n % 20)].concat())),
        ("long prefix", keys(&mut |n| [vec![b'p'; 1_000], number(n)].concat())),
        ("long suffix", keys(&mut |n| [number(n), vec![0xff; 1_000]].concat())),
        ("clusters", keys(&mut |n| [number(n / 100), vec![[0, 0xff][n / 100 % 2]; 300], number(n)].concat())),
        ("skewed", keys(&mut |n| [vec![0; n.trailing_ones() as usize * 9], number(n)].concat())),
    ]
}

#[test]
fn the_work_for_each_key_does_not_grow_with_the_range() {
    for (name, keys) in [1_000, 15_000].into_iter().flat_map(shapes) {
        let map = Counted::of(keys, 10);
        let count = map.records.len();
        let all = map.work(count, CHUNK_ENTRIES);
        let one = map.work(1, 1);
        assert!(all.0 <= count && all.1 <= 6 * count, "{name}: {all:?} for {count} keys");
        assert!(one.0 <= 80 && one.1 <= 40 * BATCH_RECORDS, "{name}: {one:?} for the last of {count} keys");
    }
}

#[test]
fn keys_of_the_maximum_length_take_few_seeks() {
    for fill in [0, b'p', 0xff] {
        let number = |n: u16| n.to_be_bytes().to_vec();
        let late = Counted::of((0..300).map(|n| [vec![fill; 65_534], number(n)].concat()), 10);
        let early = Counted::of((0..300).map(|n| [number(n), vec![fill; 65_534]].concat()), 10);
        for map in [late, early] {
            let all = map.work(300, 4);
            let one = map.work(1, 1);
            assert!(all.0 <= 20 * 300 && all.1 <= 20 * 300 && one.0 <= 100, "{fill}: {all:?}, {one:?}");
        }
    }
}

/// The worst case: each key branches off at another depth, so bisecting does not halve anything.
#[test]
fn nested_keys_take_linear_work() {
    for (fill, last) in [(0, &[][..]), (0, &[1]), (0xff, &[]), (0xff, &[0]), (b'a', b"b"), (b'b', b"a")] {
        for count in [500, 4_000] {
            let map = Counted::of((0..count).map(|n| [&vec![fill; n], last].concat()), 10);
            let all = map.work(count, 64);
            assert!(all.0 <= 5 * count && all.1 <= 40 * count, "{fill}, {last:?}, {count}: {all:?}");
        }
    }
}

#[test]
fn large_values_are_read_one_at_a_time() {
    for (name, keys) in shapes(2_000) {
        let map = Counted::of(keys, BATCH_BYTES);
        let (seeks, steps) = map.work(500, 1);
        assert!(seeks <= 35 * 500 && steps <= 15 * 500, "{name}: {seeks} seeks, {steps} steps");
        let mut scan = Descending::new(b"d", b"e", |from, end| map.scan(from, end));
        while scan.next().is_some() {
            assert!(scan.batch.is_empty(), "{name}");
        }
    }
}

#[test]
fn writes_between_the_seeks_hide_no_other_key() {
    for seed in 0..20 {
        let rng = RefCell::new(Rng::new(seed));
        let key = || {
            let mut rng = rng.borrow_mut();
            SharedBytes::from((0..1 + rng.below(9)).map(|_| [0, 1, 0xff][rng.below(3)]).collect::<Vec<u8>>())
        };
        let stable: BTreeSet<_> = (0..seed * 20).map(|_| key()).collect();
        let keys = RefCell::new(stable.clone());
        let scan = |from: &[u8], end: &[u8]| -> Entries {
            let mut keys = keys.borrow_mut();
            if rng.borrow_mut().one_in(3) {
                keys.clone_from(&stable);
            } else {
                keys.extend((0..100).map(|_| key()));
            }
            let found: Vec<_> = keys.range(SharedBytes::from(from)..SharedBytes::from(end)).cloned().collect();
            Box::new(found.into_iter().map(|key| Ok((key, SharedBytes::default()))))
        };
        let found: Vec<_> = Descending::new(&[0], &[0xff; 10], scan).map(|item| item.unwrap().0).collect();
        assert!(found.is_sorted_by(|a, b| a > b), "seed {seed}");
        assert!(found.iter().filter(|key| stable.contains(*key)).eq(stable.iter().rev()), "seed {seed}");
    }
}

#[test]
fn a_failure_ends_the_scan_without_a_partial_batch() {
    let failure = Failure::new(Code::Io, "on purpose");
    let items = [Ok(("d".into(), "".into())), Err(failure.clone())];
    let scan = Descending::new(b"d", b"e", |_, _| Box::new(items.clone().into_iter()));
    assert_eq!(scan.collect::<Vec<_>>(), [Err(failure)]);
}
