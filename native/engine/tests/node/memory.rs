//! Large values in a sled store, and readers under a memory budget.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_engine::datadir::bytes_in;
use quorate_engine::kv::op::{Event, GetAnswer, Read, Txn, WalkAnswer};
use quorate_engine::kv::{KvMachine, KvReader, WatchSink};
use quorate_engine::machine::{Committed, StateMachine};
use quorate_engine::{Code, CommandId, memory};

use crate::support::small_volume::SmallVolume;

const MIB: u64 = 1 << 20;

/// A store, and what it should hold.
struct Store {
    machine: KvMachine,
    reader: KvReader,
    expected: BTreeMap<String, Bytes>,
}

impl Store {
    fn open(dir: &Path, expected: BTreeMap<String, Bytes>) -> Store {
        let (machine, reader) = KvMachine::open(dir).unwrap();
        assert_eq!(machine.was_reset(), None);
        Store { machine, reader, expected }
    }

    /// Puts a value of `bytes` that no other write has, or deletes the key.
    fn write(&mut self, key: impl Into<String>, bytes: Option<usize>) {
        let key = key.into();
        let index = self.reader.revision() + 1;
        let value = bytes.map(|bytes| Bytes::from(index.to_le_bytes().repeat(bytes / 8)));
        let txn = value.clone().map_or(Txn::delete(key.clone()), |value| Txn::put(key.clone(), value));
        match value {
            Some(value) => self.expected.insert(key, value),
            None => self.expected.remove(&key),
        };
        self.machine.apply(&[command(index, &txn)], &[]).unwrap();
    }

    fn flush(&mut self) {
        self.machine.checkpoint().unwrap();
    }

    fn close(self) -> BTreeMap<String, Bytes> {
        self.expected
    }

    fn check(&self) {
        for descending in [false, true] {
            assert!(rest_of(&self.reader, begin_walk(&self.reader, descending)) == self.expected);
        }
    }
}

fn command(index: u64, txn: &Txn) -> Committed {
    let id = CommandId { node: 1, incarnation: 1, sequence: index };
    let body = txn.encode().unwrap().into();
    Committed { id, local: true, index, term: 1, time_ms: 0, stamp_ms: None, cluster_version: 0, seed: 0, body }
}

fn get(reader: &KvReader, key: &str) -> Result<Option<Bytes>, Code> {
    let answer = reader.read(&Read::Get { key: key.to_owned().into() }.encode()).map_err(|failure| failure.code)?;
    Ok(GetAnswer::decode(answer.into()).unwrap().found.map(|found| found.value))
}

fn part(reader: &KvReader, read: &Read) -> WalkAnswer {
    WalkAnswer::decode(reader.read(&read.encode()).unwrap().into()).unwrap()
}

fn begin_walk(reader: &KvReader, descending: bool) -> WalkAnswer {
    part(reader, &Read::Walk { from: Bytes::new(), to: Bytes::from_static(b"~"), descending })
}

fn rest_of(reader: &KvReader, mut answer: WalkAnswer) -> BTreeMap<String, Bytes> {
    let mut found = BTreeMap::new();
    loop {
        let bytes: usize = answer.part.entries.iter().map(|found| found.entry.value.len()).sum();
        assert!(bytes as u64 <= 4 * MIB, "a part of {bytes} bytes");
        for entry in answer.part.entries {
            assert!(found.insert(String::from_utf8(entry.key.to_vec()).unwrap(), entry.entry.value).is_none());
        }
        if !answer.part.more {
            return found;
        }
        answer = part(reader, &Read::Next { walk: answer.walk });
    }
}

fn value_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("values")).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| !file.ends_with("live")).collect()
}

/// sled itself, once a store that was just closed has released it.
fn with_sled<T>(dir: &Path, work: impl FnOnce(&sled::Db) -> T) -> T {
    crate::support::eventually("sled's lock", || fs::File::open(dir.join("db")).unwrap().try_lock().is_ok());
    let db = sled::open(dir).unwrap();
    let result = work(&db);
    db.flush().unwrap();
    result
}

#[test]
fn values_of_all_sizes_survive_overwrites_and_restarts_and_leave_little_garbage() {
    let dir = tempfile::tempdir().unwrap();
    let mut expected = BTreeMap::new();
    let mut seed = 7_usize;
    let mut below = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % bound
    };
    for round in 0..6 {
        let mut store = Store::open(dir.path(), expected);
        for _ in 0..4 {
            for _ in 0..40 {
                let bytes = [None, Some(8), Some(496), Some(504), Some(20_000), Some(400_000)][below(6)];
                store.write(format!("k{}", below(60)), bytes);
            }
            store.flush();
            let live: u64 = store.expected.values().map(|value| value.len() as u64).sum();
            let files = bytes_in(&dir.path().join("values")).unwrap();
            assert!(files <= 2 * live + 2 * MIB, "{files} bytes for {live}");
        }
        store.check();
        expected = store.close();
        let seal = dir.path().join("sealed");
        if round % 2 == 0 && seal.exists() {
            // As after a kill, the next start counts the live values itself.
            fs::remove_file(seal).unwrap();
        }
    }
}

#[test]
fn deleting_large_values_frees_their_space_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), BTreeMap::new());
    (0..10).for_each(|n| store.write(format!("k{n}"), Some(1_000_000)));
    store.flush();
    let mut store = Store::open(dir.path(), store.close());
    [0, 1, 2, 3, 5, 6, 7].into_iter().for_each(|n| store.write(format!("k{n}"), None));
    store.flush();
    assert!(bytes_in(&dir.path().join("values")).unwrap() < 5 * MIB);
    store.check();
    [4, 8, 9].into_iter().for_each(|n| store.write(format!("k{n}"), None));
    store.flush();
    assert!(value_files(dir.path()).is_empty());
}

/// sled rewrote the large value with every tenth change of its page.
#[test]
fn small_keys_beside_a_large_value_do_not_rewrite_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), BTreeMap::new());
    store.write("k", Some(4 << 20));
    for bytes in [Some(8), None] {
        (0..300).for_each(|n| store.write(format!("k{n:03}"), bytes));
        store.flush();
    }
    assert_eq!(fs::read_dir(dir.path().join("blobs")).unwrap().count(), 0);
    assert!(bytes_in(dir.path()).unwrap() < 7 * MIB);
    store.check();
}

#[test]
fn a_damaged_or_lost_value_is_never_served() {
    let damages: [fn(&Path); 3] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::write(file, &fs::read(file).unwrap()[..500]).unwrap(),
        |file| fs::write(file, [&fs::read(file).unwrap()[..500], &[0xa5; 2_000][..]].concat()).unwrap(),
    ];
    for damage in damages {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("state");
        let mut store = Store::open(&dir, BTreeMap::new());
        store.write("k", Some(1_000));
        store.flush();
        damage(&value_files(&dir)[0]);
        assert_eq!(get(&store.reader, "k"), Err(Code::Corrupt));
        drop(store);
        assert!(KvMachine::open(&dir).unwrap().0.was_reset().unwrap().contains("damaged or missing"));
    }
}

/// The second byte of the metadata makes earlier releases rebuild the store.
#[test]
fn only_a_store_with_value_files_looks_half_installed_to_earlier_releases() {
    let dir = tempfile::tempdir().unwrap();
    for (bytes, phase) in [(8, 0), (1_000, 1), (8, 0)] {
        let mut store = Store::open(dir.path(), BTreeMap::new());
        for _ in 0..2 {
            store.write("k", Some(bytes));
            store.flush();
        }
        drop(store);
        assert_eq!(with_sled(dir.path(), |db| db.get("m").unwrap().unwrap()[1]), phase);
    }
}

#[test]
fn a_store_with_large_values_in_sled_is_rewritten_when_it_opens() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), BTreeMap::new());
    (0..20).for_each(|n| store.write(format!("k{n}"), Some(400_000)));
    store.flush();
    let before = fs::read(dir.path().join("durable")).unwrap();
    let mut expected = store.close();
    let mut records = Vec::new();
    for (key, value) in &expected {
        let revision = &value[..8];
        records.push((format!("d{key}"), [revision, revision, &value[..]].concat()));
    }
    let meta = with_sled(dir.path(), |db| db.get("m").unwrap().unwrap());
    // This layer is only in the journal, as after a kill.
    let mut store = Store::open(dir.path(), expected);
    store.write("k3", None);
    store.write("k4", Some(8));
    store.flush();
    expected = store.close();
    fs::write(dir.path().join("durable"), before).unwrap();
    fs::remove_dir_all(dir.path().join("values")).unwrap();
    with_sled(dir.path(), |db| {
        records.into_iter().for_each(|(key, stored)| drop(db.insert(key, stored).unwrap()));
        db.insert("m", meta).unwrap();
    });
    for _ in 0..2 {
        let store = Store::open(dir.path(), expected);
        store.check();
        assert!(!dir.path().join("db").exists() && dir.path().join("sled-1/values").exists());
        expected = store.close();
    }
}

/// Sets the smallest budget. That applies to the whole process, so at first this runs the test `name` in one of its
/// own, and returns false.
pub fn has_budget(name: &str) -> bool {
    const CHILD: &str = "QUORATE_TEST_HAS_BUDGET";
    if std::env::var_os(CHILD).is_none() {
        let child = Command::new(std::env::current_exe().unwrap()).args(["--exact", name]).env(CHILD, "1").output();
        let text = String::from_utf8_lossy(&child.unwrap().stdout).into_owned();
        assert!(text.contains("1 passed"), "{text}");
        return false;
    }
    memory::set_budget(memory::BUDGET_BYTES_MIN).unwrap();
    true
}

/// Notes whether a watch has missed changes.
#[derive(Default)]
struct Gap(AtomicBool);

impl WatchSink for Gap {
    fn event(&self, event: Vec<u8>) -> bool {
        let missed = matches!(Event::decode(event.into()).unwrap(), Event::Compacted { .. });
        self.0.fetch_or(missed, Ordering::Relaxed);
        true
    }
}

#[test]
fn a_derived_budget_shortens_the_history_of_watches_only_near_the_limit() {
    if !has_budget("memory::a_derived_budget_shortens_the_history_of_watches_only_near_the_limit") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), BTreeMap::new());
    let mut loses_changes = |resident_mib: usize| {
        memory::record_resident(resident_mib << 20);
        let first = store.reader.revision() + 1;
        let gap = Arc::new(Gap::default());
        (0..10).for_each(|_| store.write("k", Some(1_000_000)));
        store.reader.watch(first, true, b"k", gap.clone()).unwrap();
        gap.0.load(Ordering::Relaxed)
    };
    assert!(loses_changes(200), "the budget was asked for");
    memory::set_limit(384 * MIB);
    assert_eq!([200, 380, 200].map(loses_changes), [false, true, false]);
}

#[test]
fn under_a_budget_a_walk_keeps_changed_values_on_disk() {
    if !has_budget("memory::under_a_budget_a_walk_keeps_changed_values_on_disk") {
        return;
    }
    assert_eq!(memory::set_budget(memory::BUDGET_BYTES_MIN - 1).unwrap_err().code, Code::Invalid);
    memory::record(2 * memory::BUDGET_BYTES_MIN as isize);
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), BTreeMap::new());
    (0..40).for_each(|n| store.write(format!("k{n:02}"), Some(300_000)));
    let before = store.expected.clone();
    let walks = [false, true].map(|order| begin_walk(&store.reader, order));
    (0..50).for_each(|n| store.write(format!("k{n:02}"), (n % 10 == 0).then_some(8)));
    walks.into_iter().for_each(|walk| assert!(rest_of(&store.reader, walk) == before));
    store.check();
}

/// Deleting is the way out of a full disk, and must neither end open scans nor take the log's room.
#[test]
fn on_a_full_disk_a_walk_keeps_changed_values_in_memory_while_the_budget_lasts() {
    let Some(volume) = SmallVolume::new(80) else { return };
    if !has_budget("memory::on_a_full_disk_a_walk_keeps_changed_values_in_memory_while_the_budget_lasts") {
        return;
    }
    let mut store = Store::open(&volume.path.join("state"), BTreeMap::new());
    // As a node does. Otherwise the store fails when it tries to write the deletes, a second after the first.
    store.reader.wait_for_space_in(&volume.path);
    (0..40).for_each(|n| store.write(format!("k{n:02}"), Some(300_000)));
    store.flush();
    let before = store.expected.clone();
    let walk = begin_walk(&store.reader, false);
    volume.fill("filler");
    (0..40).for_each(|n| store.write(format!("k{n:02}"), None));
    assert!(rest_of(&store.reader, walk) == before);
}

/// The keys alone exceeded the walk's share, so no snapshot or backup could finish while the writes went on.
#[test]
fn under_an_exhausted_budget_a_walk_survives_changes_to_many_keys() {
    if !has_budget("memory::under_an_exhausted_budget_a_walk_survives_changes_to_many_keys") {
        return;
    }
    memory::record(2 * memory::BUDGET_BYTES_MIN as isize);
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), BTreeMap::new());
    // Long keys, so that a few thousand are enough. Each round has another size for a key, or none.
    let change = |store: &mut Store, round: usize| {
        for n in (0..2_000).map(|n| n * 7 % 2_000) {
            store.write(format!("k{n:04}{}", "-".repeat(2_000)), [None, Some(8), Some(200)][(n + round) % 3]);
        }
    };
    change(&mut store, 0);
    let before = store.expected.clone();
    let walks = [false, true].map(|order| begin_walk(&store.reader, order));
    (1..5).for_each(|round| change(&mut store, round));
    walks.into_iter().for_each(|walk| assert!(rest_of(&store.reader, walk) == before));
    store.check();
}

#[cfg(target_os = "linux")]
pub fn peak_mib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    kib.trim_end_matches("kB").trim().parse::<u64>().unwrap() >> 10
}

/// A batch held every value that it deleted, so a prefix delete got a server killed, and so did each replay of it.
#[test]
#[cfg(target_os = "linux")]
fn deleting_large_values_does_not_hold_them_all_in_memory() {
    use quorate_engine::kv::op::Write;

    if !has_budget("memory::deleting_large_values_does_not_hold_them_all_in_memory") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), BTreeMap::new());
    (0..160).for_each(|n| store.write(format!("k{n:03}"), Some(1_000_000)));
    store.flush();
    let before = store.expected.clone();
    let walk = begin_walk(&store.reader, false);
    let range =
        |from: &'static str, to: &'static str| Write::DeleteRange { from: from.into(), to: to.into(), limit: 0 };
    // The first is refused at its last write, and taken back.
    let refused = vec![range("k000", "k100"), Write::Add { key: "k159".into(), number: 1 }];
    let singly = (120..150).map(|n| vec![Write::Delete { key: format!("k{n}").into() }]);
    let batch = [refused, vec![range("k020", "k120")]].into_iter().chain(singly);
    let batch = batch.chain([vec![Write::Declare { prefix: "k".into() }]]).zip(store.reader.revision() + 1..);
    let batch = Vec::from_iter(batch.map(|(writes, index)| command(index, &Txn { writes, ..Txn::default() })));

    let peak = peak_mib();
    store.machine.apply(&batch, &[]).unwrap();
    assert!(peak_mib() < peak + 60, "from {peak} to {} MiB", peak_mib());

    assert!(rest_of(&store.reader, walk) == before);
    store.expected.retain(|key, _| !("k020".."k150").contains(&key.as_str()));
    store.check();
    assert_eq!((store.reader.entries(), store.reader.usage().data_bytes / 1_000_000), (30, 30));
    store.flush();
    drop(store);
    assert_eq!(KvMachine::open_verified(dir.path()).unwrap().0.was_reset(), None);
}
