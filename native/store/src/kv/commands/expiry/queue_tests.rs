//! Appending, taking and requeuing entries.

use bytes::Bytes;
use quorate_base::limits::{DELETE_RANGE_MAX, FRONT_KEYS_MAX, FRONTS_MAX, LIVES_MOVED_BYTES, SESSION_MS};
use quorate_base::machine::StateMachine;

use super::tests::{Store, store};
use crate::kv::op::{Append, Condition, ExpiryOp, Guard, Lifetime, Measure, Txn, Write, Written};
use crate::kv::tests::support::{Rng, count, get, scan_all};

/// The size of an appended entry's header.
const NUMBERS: usize = 29;

impl Store {
    fn append(&mut self, value: &str) -> Bytes {
        match self.txn(&Txn::append("q/", value.to_string())).results.remove(0) {
            Written::Appended(key) => key,
            other => panic!("{other:?}"),
        }
    }

    /// Takes entries and returns their values and delivery counts.
    fn take(&mut self, max: u32) -> Vec<(String, u8)> {
        self.taken(max).into_iter().map(|(_, value)| read(&value)).collect()
    }

    fn taken(&mut self, max: u32) -> Vec<(Bytes, Bytes)> {
        match self.txn(&Txn::take("q/", "held/", max)).results.remove(0) {
            Written::Taken(entries) => entries,
            other => panic!("{other:?}"),
        }
    }

    fn under(&self, prefix: &str) -> Vec<(String, u8)> {
        scan_all(&self.reader, prefix.as_bytes(), 0).iter().map(|found| read(&found.entry.value)).collect()
    }
}

fn read(value: &Bytes) -> (String, u8) {
    (String::from_utf8(value[NUMBERS..].to_vec()).unwrap(), value[1])
}

fn all(values: &[(&str, u8)]) -> Vec<(String, u8)> {
    values.iter().map(|(value, taken)| (value.to_string(), *taken)).collect()
}

#[test]
fn what_was_taken_goes_back_to_its_place_when_its_session_ends() {
    let (_dir, mut store) = store();
    ["a", "b", "c"].iter().for_each(|value| drop(store.append(value)));
    assert_eq!(store.take(2), all(&[("a", 1), ("b", 1)]));
    assert_eq!(store.take(2), all(&[("c", 1)]));
    assert_eq!(store.take(2), []);
    assert_eq!(count(&store.reader, b"held/").count, 3);
    store.append("d");
    store.run(1, 1, ExpiryOp::End.encode()).unwrap();
    assert_eq!(store.under("q/"), all(&[("a", 1), ("b", 1), ("c", 1), ("d", 0)]));
    assert_eq!(store.under("held/"), []);
    assert_eq!(store.take(0), all(&[("a", 2), ("b", 2), ("c", 2), ("d", 1)]));
}

#[test]
fn a_snapshot_has_what_was_taken_and_where_it_belongs() {
    let (_dir, mut store) = store();
    ["a", "b"].iter().for_each(|value| drop(store.append(value)));
    store.take(1);
    let mut snapshot = Vec::new();
    store.machine.freeze().unwrap().write_to(&mut snapshot).unwrap();
    let other = tempfile::tempdir().unwrap();
    let mut restored = Store::open(other.path());
    restored.machine.install(store.revision, &mut &snapshot[..], &[]).unwrap();
    restored.revision = store.revision;
    for store in [&mut store, &mut restored] {
        store.run(1, 1, ExpiryOp::End.encode()).unwrap();
        assert_eq!((store.under("q/"), store.under("held/")), (all(&[("a", 1), ("b", 0)]), vec![]));
    }
    assert_eq!(restored.machine.meta.entries, store.machine.meta.entries);
}

#[test]
fn what_is_done_or_written_anew_does_not_come_back() {
    let (_dir, mut store) = store();
    ["a", "b", "c"].iter().for_each(|value| drop(store.append(value)));
    let taken = store.taken(0);
    store.txn(&Txn::delete(taken[0].0.clone()));
    store.txn(&Txn::put(taken[1].0.clone(), taken[1].1.clone()));
    store.txn(&Txn::put_for(taken[2].0.clone(), taken[2].1.clone(), Lifetime::Session));
    store.pass(SESSION_MS + 1_000);
    assert_eq!(store.under("q/"), []);
    assert_eq!(store.under("held/"), all(&[("b", 1)]));
}

#[test]
fn an_entry_can_wait_before_it_comes_to_its_place() {
    let (_dir, mut store) = store();
    let append = Append { prefix: "q/".into(), value: "late".into(), ..Append::default() };
    let append = Append { aside: Some(("later/".into(), 2_000)), ..append };
    store.txn(&Txn { writes: vec![Write::Append(append)], ..Txn::default() });
    store.append("soon");
    let home = Write::PutAside { key: "k".into(), value: "new".into(), ms: 2_000, home: "home".into() };
    store.txn(&Txn { writes: vec![Write::Put { key: "home".into(), value: "old".into() }, home], ..Txn::default() });
    store.pass(2_999);
    assert_eq!((store.under("later/"), store.under("q/")), (all(&[("late", 0)]), all(&[("soon", 0)])));
    assert!(store.has("k"));
    store.tick(1);
    assert_eq!((store.under("later/"), store.under("q/")), (vec![], all(&[("late", 0), ("soon", 0)])));
    assert_eq!(get(&store.reader, b"home").found.unwrap().value, "new");
    assert!(!store.has("k") && !store.expiries().timed);
}

#[test]
fn entries_are_taken_in_order_each_once_whatever_is_known_of_them() {
    let (_dir, mut store) = store();
    let mut rng = Rng::new(7);
    let mut waiting = std::collections::BTreeSet::new();
    let mut next = 0;
    let name = |n: usize| format!("q/{n:06}");
    for step in 0..600 {
        let mut writes = Vec::new();
        for _ in 0..rng.below(if step < 300 { 40 } else { 10 }) {
            // Some come before those that are there.
            let n = if rng.one_in(5) && next > 0 { rng.below(next) } else { next };
            next = next.max(n + 1);
            writes.push(Write::Put { key: name(n).into(), value: "v".into() });
            waiting.insert(name(n));
        }
        if rng.one_in(4)
            && let Some(any) = waiting.iter().nth(rng.below(waiting.len().max(1))).cloned()
        {
            writes.push(Write::Delete { key: any.clone().into() });
            waiting.remove(&any);
        }
        store.txn(&Txn { writes, ..Txn::default() });
        if rng.one_in(9) {
            let mut refused = Txn::take("q/", "held/", 5);
            refused.writes.push(Write::Put { key: "q/".into(), value: "v".into() });
            refused.writes.push(Write::Add { key: "q/".into(), number: 1 });
            assert!(store.run(1, 1, refused.encode().unwrap()).is_err());
        }
        let max = if rng.one_in(50) { 2 * FRONT_KEYS_MAX } else { rng.below(25) } as u32 + 1;
        let keys: Vec<String> =
            store.taken(max).iter().map(|(key, _)| format!("q/{}", std::str::from_utf8(&key[5..]).unwrap())).collect();
        let expected: Vec<String> = waiting.iter().take(max as usize).cloned().collect();
        assert_eq!(keys, expected, "step {step}");
        expected.iter().for_each(|key| assert!(waiting.remove(key)));
    }
    assert!(next > 3 * FRONT_KEYS_MAX);
}

#[test]
fn so_many_queues_as_one_likes() {
    let (_dir, mut store) = store();
    for round in 0..2 {
        for n in 0..FRONTS_MAX + 5 {
            let prefix = format!("{n}/");
            let key = format!("{n}/{round}");
            let put = Write::Put { key: key.into(), value: "v".into() };
            let take = Write::Take { prefix: prefix.into(), aside: "held/".into(), max: 0 };
            let results = store.txn(&Txn { writes: vec![put, take], ..Txn::default() }).results;
            assert!(matches!(&results[1], Written::Taken(entries) if entries.len() == 1));
        }
    }
}

#[test]
fn one_command_takes_a_bounded_number_and_size() {
    let (_dir, mut store) = store();
    let large = vec![b'x'; 3 << 20];
    (0..4).for_each(|_| drop(store.txn(&Txn::append("large/", large.clone()))));
    let take = || Write::Take { prefix: "large/".into(), aside: "held/".into(), max: 0 };
    let outcome = store.txn(&Txn { writes: vec![take(), take()], ..Txn::default() });
    let counts = outcome.results.iter().map(|result| match result {
        Written::Taken(entries) => entries.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(counts.collect::<Vec<_>>(), [2, 0]);
    let puts = (0..DELETE_RANGE_MAX + 5).map(|n| Write::Put { key: format!("q/{n:05}").into(), value: "".into() });
    store.txn(&Txn { writes: puts.collect(), ..Txn::default() });
    assert_eq!([store.taken(0).len(), store.taken(0).len()], [DELETE_RANGE_MAX, 5]);
}

#[test]
fn large_entries_go_back_in_portions() {
    let (_dir, mut store) = store();
    let count = LIVES_MOVED_BYTES / (4 << 20) + 2;
    (0..count).for_each(|_| drop(store.txn(&Txn::append("q/", vec![b'x'; 4 << 20]))));
    (0..count).for_each(|_| assert_eq!(store.taken(1).len(), 1));
    store.run(1, 1, ExpiryOp::End.encode()).unwrap();
    let back = store.under("q/").len();
    assert!(0 < back && back < count, "{back}");
    store.pass(0);
    assert_eq!(store.under("q/").len(), count);
}

#[test]
fn a_declared_prefix_sums_up_what_was_appended_and_limits_it() {
    let (_dir, mut store) = store();
    store.txn(&Txn { writes: vec![Write::Declare { prefix: "q/".into() }], ..Txn::default() });
    let append = |weight| Append { prefix: "q/".into(), value: "v".into(), weight, ..Append::default() };
    let two = Txn { writes: vec![Write::Append(append(3)), Write::Append(append(4))], ..Txn::default() };
    let first = store.txn(&two).revision;
    let found = scan_all(&store.reader, b"q/", 0);
    let expected: [&[u8]; 2] = [&[0x10, 0x81, first as u8, 0x10, 0x80], &[0x10, 0x81, first as u8, 0x10, 0x81, 1]];
    let sizes: Vec<u64> = found.iter().map(|found| (found.key.len() + found.entry.value.len()) as u64).collect();
    assert_eq!([&found[0].key[2..], &found[1].key[2..]], expected);
    let sums =
        |at: usize| found[at].entry.value[5..NUMBERS].chunks(8).map(|n| u64::from_le_bytes(n.try_into().unwrap()));
    assert_eq!(sums(0).collect::<Vec<_>>(), [1, sizes[0], 3]);
    assert_eq!(sums(1).collect::<Vec<_>>(), [2, sizes[0] + sizes[1], 7]);
    store.txn(&Txn::delete(found[0].key.clone()));
    let limited = |measure, most| {
        let guard = Guard { key: "q/".into(), condition: Condition::AtMost(measure, most) };
        Txn { guards: vec![guard], ..Txn::default() }
    };
    for (measure, is) in [
        (Measure::Count, 1),
        (Measure::Bytes, sizes[1]),
        (Measure::AppendedCount, 2),
        (Measure::AppendedBytes, sizes[0] + sizes[1]),
        (Measure::AppendedWeight, 7),
    ] {
        assert!(store.txn(&limited(measure, is)).succeeded(), "{measure:?}");
        let failed = store.txn(&limited(measure, is - 1)).failed.unwrap();
        let text = format!(
            "\u{1}{{:count 1, :bytes {}, :appended {{:count 2, :bytes {}, :weight 7}}}}",
            sizes[1],
            sizes[0] + sizes[1]
        );
        assert_eq!(failed.found.unwrap().value, text);
    }
    let unknown = Guard { key: "other".into(), condition: Condition::AtMost(Measure::Count, 9) };
    assert!(!store.txn(&Txn { guards: vec![unknown], ..Txn::default() }).succeeded());
}
