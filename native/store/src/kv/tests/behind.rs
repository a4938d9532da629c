//! Layers over sled: what is read, and what a crash leaves, wherever the writer is.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorate_base::error::Code;
use quorate_base::limits::UNWRITTEN_BYTES_MAX;
use quorate_base::machine::StateMachine;

use super::support::*;
use crate::kv::op::{Read, Txn};
use crate::kv::record::{META, Meta};
use crate::kv::state::behind::Drive;
use crate::kv::state::layers::{Fill, Layer};
use crate::kv::storage::Check;
use crate::kv::storage::Closing;
use crate::kv::{KvMachine, KvReader};

const KEYS: usize = 60;

/// How far the writer is with a layer.
enum Step {
    Sealed,
    /// Readers see so many of its keys in the storage.
    Partly(usize),
    Written,
}

/// A machine whose writer does a step when the test says so, beside its model.
struct Stepped {
    machine: KvMachine,
    reader: KvReader,
    rng: Rng,
    model: Model,
    revision: u64,
    /// The model after each call, with the revision: whatever a crash leaves is one of them.
    calls: Vec<(u64, Model)>,
    /// How many calls are in the storage.
    written: usize,
    /// The sealed layer, how far it is, and how many calls are in it.
    sealed: Option<(Arc<Layer>, Step, usize)>,
}

impl Stepped {
    fn new(dir: &Path, seed: u64) -> Stepped {
        let (machine, reader) = KvMachine::open_driven(dir, options(), Check::Quick, Drive::ByHand).unwrap();
        let calls = vec![(0, Model::default())];
        let (rng, model) = (Rng::new(seed), Model::default());
        Stepped { machine, reader, rng, model, revision: 0, calls, written: 0, sealed: None }
    }

    /// One call, which notes its own number.
    fn apply(&mut self) {
        let txns: Vec<Txn> = (0..self.rng.below(8)).map(|_| random_txn(&mut self.rng, &self.model, KEYS)).collect();
        let number = self.calls.len();
        apply_call(&mut self.machine, &mut self.model, self.revision, number, &txns);
        self.revision += txns.len() as u64;
        self.calls.push((self.revision, self.model.clone()));
    }

    /// The writer's next step: seal, write a few keys after the other, complete the batch, settle.
    fn write(&mut self) {
        let calls = self.calls.len() - 1;
        let store = &mut self.machine.behind.lock().unwrap().store;
        self.sealed = match self.sealed.take() {
            None => self.machine.behind.seal().map(|layer| (layer, Step::Sealed, calls)),
            Some((layer, Step::Sealed, calls)) => Some((layer, Step::Partly(0), calls)),
            Some((layer, Step::Partly(put), calls)) if put + 20 < layer.slots.len() => {
                store.write_partly(&layer.changes()[put..put + 20]).unwrap();
                Some((layer, Step::Partly(put + 20), calls))
            }
            Some((layer, Step::Partly(_), calls)) => {
                store.write(&layer.changes(), &layer.meta, &mut |_, _| ()).unwrap();
                self.written = calls;
                Some((layer, Step::Written, calls))
            }
            Some((layer, Step::Written, _)) => {
                self.machine.behind.settle(&layer);
                None
            }
        };
    }

    fn check(&mut self) {
        let key = random_key(&mut self.rng, KEYS);
        let answer = get(&self.reader, &key);
        assert_eq!((answer.revision, answer.found.as_ref()), (self.revision, self.model.entries.get(&key)));
        for prefix in [&b""[..], b"a", b"b/", b"b/\xff", b"\xff"] {
            let entries = self.model.under(prefix);
            assert_eq!(count(&self.reader, prefix).count, entries.len() as u64);
            assert_eq!(scan_all(&self.reader, prefix, 1 + self.rng.below(9) as u32), entries);
        }
    }

    /// What a kill at this moment leaves is the state after the last call that was written, and the calls after it lead on from there.
    fn check_killed(&mut self, dir: &Path, killed: &Path) {
        // Each engine makes a batch atomic in its own way, which its own tests cover.
        while matches!(self.sealed, Some((_, Step::Partly(_), _))) {
            self.write();
        }
        copy_store(dir, killed);
        let (mut machine, reader) = open(killed);
        let (revision, model) = &self.calls[self.written];
        assert_eq!(reader.revision(), *revision);
        assert_holds(&reader, model);
        let noted = machine.load_notes().unwrap().pop().map(|(_, value)| String::from_utf8(value).unwrap());
        assert_eq!(noted, (self.written > 0).then(|| self.written.to_string()));
        drop(machine);
        std::fs::remove_dir_all(killed).unwrap();
    }
}

fn apply_call(machine: &mut KvMachine, model: &mut Model, revision: u64, number: usize, txns: &[Txn]) {
    let commands: Vec<_> =
        txns.iter().zip(revision + 1..).map(|(txn, at)| committed(at, txn.encode().unwrap())).collect();
    let outcomes = apply_noting(machine, &commands, &[note("call", Some(&number.to_string()))]);
    for ((txn, at), done) in txns.iter().zip(revision + 1..).zip(outcomes) {
        assert_eq!(outcome(done), model.apply(txn, at));
    }
}

#[test]
fn reads_and_kills_see_whole_calls_wherever_the_writer_is() {
    for seed in 1..=4 {
        let dir = tempfile::tempdir().unwrap();
        let (state, killed) = (dir.path().join("state"), dir.path().join("killed"));
        let mut stepped = Stepped::new(&state, seed);
        for step in 0..400 {
            match stepped.rng.below(5) {
                0..=2 => stepped.write(),
                _ => stepped.apply(),
            }
            stepped.check();
            if step % 16 == 15 {
                stepped.check_killed(&state, &killed);
            }
        }
        assert_holds(&stepped.reader, &stepped.model);
        assert!(stepped.written > 10, "The writer did nothing.");
        // Dropped without another step, as a kill would leave it.
        let (written, calls) = (stepped.written, std::mem::take(&mut stepped.calls));
        drop(stepped);
        let (_machine, reader) = open(&state);
        assert_eq!(reader.revision(), calls[written].0);
        assert_holds(&reader, &calls[written].1);
    }
}

/// A payload between whose chunks calls are applied and the writer goes on.
struct Between<'a> {
    payload: Vec<u8>,
    stepped: &'a mut Stepped,
}

impl io::Write for Between<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.payload.extend_from_slice(bytes);
        for _ in 0..1 + self.stepped.rng.below(4) {
            self.stepped.apply();
            self.stepped.write();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_snapshot_is_of_its_freeze_wherever_the_writer_is() {
    let dir = tempfile::tempdir().unwrap();
    let mut stepped = Stepped::new(&dir.path().join("state"), 17);
    // More than one chunk, some of it in each of the layers and in sled.
    for (part, steps) in [200, 1, 0].into_iter().enumerate() {
        let puts: Vec<Txn> = (0..900).map(|n| Txn::put(format!("k/{:05}", n * 3 + part), vec![7; 600])).collect();
        apply_call(&mut stepped.machine, &mut stepped.model, stepped.revision, 0, &puts);
        stepped.revision += puts.len() as u64;
        stepped.calls.push((stepped.revision, stepped.model.clone()));
        (0..steps).for_each(|_| stepped.write());
    }
    // More tombstones in a row than a chunk has entries.
    let gone: Vec<Txn> = (0..1_400).map(|n| Txn::delete(format!("k/{:05}", n + n / 2))).collect();
    apply_call(&mut stepped.machine, &mut stepped.model, stepped.revision, 0, &gone);
    stepped.revision += gone.len() as u64;
    stepped.calls.push((stepped.revision, stepped.model.clone()));
    for round in 0..12 {
        let (revision, expected) = (stepped.revision, stepped.model.clone());
        let frozen = stepped.machine.freeze().unwrap();
        (0..round % 4).for_each(|_| stepped.write());
        let mut out = Between { payload: Vec::new(), stepped: &mut stepped };
        frozen.write_to(&mut out).unwrap();
        let payload = out.payload;
        let (mut machine, reader) = open(&dir.path().join(format!("copy-{round}")));
        machine.install(revision, &mut &payload[..], &[]).unwrap();
        assert_holds(&reader, &expected);
    }
    stepped.check();
}

#[test]
fn an_installation_leaves_nothing_of_what_was_not_written() {
    let dir = tempfile::tempdir().unwrap();
    let (mut source, _reader) = open(&dir.path().join("source"));
    put(&mut source, 1, "k", "new");
    let mut payload = Vec::new();
    source.freeze().unwrap().write_to(&mut payload).unwrap();
    let target = dir.path().join("target");
    let (mut machine, reader) = KvMachine::open_driven(&target, options(), Check::Quick, Drive::ByHand).unwrap();
    put(&mut machine, 1, "sealed", "v");
    let sealed = machine.behind.seal().unwrap();
    put(&mut machine, 2, "fresh", "v");
    machine.install(3, &mut &payload[..], &[]).unwrap();
    machine.behind.settle(&sealed);
    assert_eq!(scan_all(&reader, b"", 0).len(), 1);
    assert!(machine.behind.seal().is_none());
    put(&mut machine, 4, "more", "v");
    assert_eq!(scan_all(&reader, b"", 0).len(), 2);
    machine.checkpoint().unwrap();
    drop(machine);
    let (_machine, reader) = open(&target);
    assert_eq!((scan_all(&reader, b"", 0).len(), reader.revision()), (2, 4));
}

#[test]
fn the_writer_works_by_itself_and_repeated_writes_reach_sled_once() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, reader) = open(dir.path());
    (1..=500).for_each(|n| drop(put(&mut machine, n, "k", "v")));
    let in_sled = || reader.shared.visible.read().layers.find(b"dk").is_none();
    eventually("the batch", in_sled);
    let stored = machine.behind.lock().unwrap().store.reader().get(META).unwrap().unwrap();
    let meta = Meta::parse(&stored).unwrap();
    assert_eq!(meta.revision, 500);
    assert!(meta.batches < 50, "{} batches", meta.batches);
}

#[test]
fn applying_waits_when_the_layer_is_full_and_goes_on_when_it_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, reader) = open(dir.path());
    let behind = machine.behind.clone();
    let store = behind.lock().unwrap();
    let puts: Vec<Txn> = (0..16).map(|n| Txn::put(n.to_string(), vec![0; UNWRITTEN_BYTES_MAX / 16])).collect();
    let next = puts.len() as u64 + 1;
    apply(&mut machine, 1, &puts);
    let waiting = thread::spawn(move || {
        put(&mut machine, next, "k", "v");
        machine.checkpoint().unwrap();
    });
    thread::sleep(Duration::from_millis(100));
    assert!(!waiting.is_finished());
    assert_eq!(reader.entries(), 16);
    behind.seal().unwrap();
    eventually("applying before the sealed layer is written", || reader.revision() == next);
    drop(store);
    waiting.join().unwrap();
    let (_machine, reader) = open(dir.path());
    assert_eq!(reader.entries(), 17);
}

#[test]
fn closing_leaves_a_large_last_layer_to_the_log_if_the_writer_was_busy() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, first_reader) = open(dir.path());
    machine.shared.usage.lock().disk_bytes = 0;
    put(&mut machine, 1, "stored", "v");
    machine.checkpoint().unwrap();
    // Otherwise that check could fall due first, and the writer would be busy with it instead of the sealed layer.
    eventually("the check for a compaction, which measures the files", || first_reader.usage().disk_bytes > 0);
    let behind = machine.behind.clone();
    let store = behind.lock().unwrap();
    put(&mut machine, 2, "sealed", "v");
    behind.seal().unwrap();
    let puts: Vec<Txn> = (0..70_000).map(|n| Txn::put(n.to_string(), "v")).collect();
    apply(&mut machine, 3, &puts);
    // The writer gathers changes for a second. Then it starts on the sealed layer, and waits for the store.
    thread::sleep(Duration::from_secs(2));
    let closing = thread::spawn(move || drop(machine));
    eventually("closing", Closing::any);
    thread::sleep(Duration::from_secs(1));
    drop(store);
    closing.join().unwrap();
    drop(behind);
    let (_machine, reader) = open(dir.path());
    assert_eq!((reader.revision(), reader.entries()), (2, 2));
}

#[test]
fn layers_grow_only_with_the_disk_space_outside_the_reserve() {
    let fill_with_reserve = |reserve| {
        let dir = tempfile::tempdir().unwrap();
        let (mut machine, reader) = KvMachine::open_driven(dir.path(), options(), Check::Quick, Drive::ByHand).unwrap();
        reader.wait_for_space_in(dir.path());
        reader.set_disk_reserve(reserve);
        put(&mut machine, 1, "first", "v");
        machine.checkpoint().unwrap();
        let puts = (0..UNWRITTEN_BYTES_MAX / 1_000).map(|n| Txn::put(n.to_string(), "v".repeat(900)));
        apply(&mut machine, 2, &Vec::from_iter(puts));
        machine.shared.visible.read().layers.fill()
    };
    assert_eq!(fill_with_reserve(0), Fill::Some);
    assert_eq!(fill_with_reserve(u64::MAX), Fill::Full);
}

/// Reads wait for an unavailable store, but fail at once on a broken one, which HTTP reports as an internal error.
#[test]
fn a_store_that_is_rebuilt_on_purpose_is_unavailable_and_not_broken() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, reader) = open(&dir.path().join("state"));
    put(&mut machine, 1, "k", "v");
    let code = || reader.read(&Read::Get { key: "k".into() }.encode()).unwrap_err().code;
    let (discard, mut reviver) = (Arc::default(), machine.reviver().unwrap());
    reader.discard(&discard);
    assert_eq!(code(), Code::Unavailable);
    assert!(machine.apply(&[], &[]).is_err());
    assert_eq!(code(), Code::Unavailable);
    drop(machine);
    assert_eq!(code(), Code::Unavailable);
    assert!(reviver.revive().is_err() && discard.is_done());
    assert_eq!(code(), Code::Unavailable);
    drop(discard);
    let _empty = reviver.revive().unwrap();
    assert_eq!(code(), Code::Unavailable);
}

#[test]
fn a_writer_that_fails_breaks_the_machine_and_says_so_and_it_can_be_opened_anew() {
    let dir = tempfile::tempdir().unwrap();
    put(&mut open(dir.path()).0, 1, "k", "1");
    let journals = ["layer-0", "layer-1"].map(|name| dir.path().join(name));
    for path in &journals {
        std::fs::remove_file(path).unwrap();
        std::os::unix::fs::symlink("/dev/full", path).unwrap();
    }
    let (mut machine, reader) = open(dir.path());
    let rung = Arc::new(AtomicBool::new(false));
    let bell = rung.clone();
    machine.on_failure(Box::new(move || bell.store(true, Ordering::SeqCst)));
    put(&mut machine, 2, "more", "v");
    eventually("the alarm", || rung.load(Ordering::SeqCst));
    let read = Read::Get { key: "k".into() }.encode();
    assert_eq!(reader.read(&read).unwrap_err().code, Code::StateMachine);
    let failure = machine.apply(&[], &[]).unwrap_err();
    assert!(failure.message.contains("Writing a layer's journal"), "{failure}");
    assert!(machine.freeze().is_err());
    let mut reviver = machine.reviver().unwrap();
    drop(machine);
    journals.iter().for_each(|path| std::fs::remove_file(path).unwrap());
    let mut machine = reviver.revive().unwrap();
    assert_eq!(reader.read(&read).unwrap_err().code, Code::Unavailable, "it is behind");
    machine.apply(&[committed(2, Txn::put("more", "v").encode().unwrap())], &[]).unwrap();
    machine.checkpoint().unwrap();
    assert_eq!((reader.revision(), reader.entries()), (2, 2));
    assert_eq!(get(&reader, b"more").found.unwrap().value, "v");
}

also_on_fjall!(
    reads_and_kills_see_whole_calls_wherever_the_writer_is,
    a_snapshot_is_of_its_freeze_wherever_the_writer_is,
    an_installation_leaves_nothing_of_what_was_not_written,
);
