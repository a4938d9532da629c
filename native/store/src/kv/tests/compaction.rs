//! Disk space comes back while the store is in use.

use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::COMPACTION_REQUESTS_MAX;
use quorate_base::machine::StateMachine;

use super::support::*;
use crate::kv::KvReader;
use crate::kv::op::Txn;

pub fn compact(reader: &KvReader) -> Receiver<Result<(), Failure>> {
    let (done, outcome) = channel();
    reader.compact(Box::new(move |result| drop(done.send(result))));
    outcome
}

#[test]
fn deleting_most_of_a_store_shrinks_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, reader) = open(dir.path());
    apply(&mut machine, 1, &(0..4_000).map(|n| Txn::put(format!("{n:04}"), vec![7; 5_000])).collect::<Vec<_>>());
    let full = 4_000 * (1 + 4 + 16 + 5_000);
    assert_eq!((reader.usage().keys, reader.usage().data_bytes), (4_000, full));
    machine.checkpoint().unwrap();
    let deletes: Vec<_> = (0..4_000).filter(|n| n % 20 > 0).map(|n| Txn::delete(format!("{n:04}"))).collect();
    apply(&mut machine, 4_001, &deletes);
    eventually("the compaction", || reader.usage().compactions == 1);
    let size: u64 = files(dir.path()).values().map(|(length, _)| length).sum();
    assert!(size < full / 3 && reader.usage().disk_bytes < full / 3, "{size} bytes, {:?}", reader.usage());
    drop(machine);
    let (_machine, reader) = open(dir.path());
    assert_eq!((scan_all(&reader, b"", 0).len(), reader.usage().data_bytes), (200, full / 20));
}

#[test]
fn commands_reads_and_snapshots_do_not_notice_compactions() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, reader) = open(dir.path());
    let mut rng = Rng::new(3);
    let mut model = Model::default();
    let mut revision = 0;
    for round in 1..=4 {
        let mut before = Vec::new();
        machine.freeze().unwrap().write_to(&mut before).unwrap();
        let frozen = machine.freeze().unwrap();
        let outcome = compact(&reader);
        for _ in 0..300 {
            let txn = random_txn(&mut rng, &model, 200);
            revision += 1;
            assert_eq!(try_apply(&mut machine, revision, std::slice::from_ref(&txn)), [model.apply(&txn, revision)]);
            if rng.one_in(30) {
                machine.behind.write_all().unwrap();
                assert_holds(&reader, &model);
            }
        }
        let mut after = Vec::new();
        frozen.write_to(&mut after).unwrap();
        assert_eq!(before, after);
        outcome.recv_timeout(Duration::from_secs(60)).unwrap().unwrap();
        assert_eq!((reader.usage().compactions, reader.usage().compaction), (round, None));
    }
    machine.checkpoint().unwrap();
    drop(machine);
    assert_holds(&open(dir.path()).1, &model);
}

#[test]
fn requests_are_bounded_and_all_are_answered_when_the_store_closes() {
    let dir = tempfile::tempdir().unwrap();
    let (machine, reader) = open(dir.path());
    let locked = machine.behind.lock().unwrap();
    let outcomes: Vec<_> = (0..COMPACTION_REQUESTS_MAX).map(|_| compact(&reader)).collect();
    assert_eq!(compact(&reader).recv().unwrap().unwrap_err().code, Code::Overloaded);
    drop(locked);
    drop(machine);
    for outcome in outcomes {
        assert!(matches!(outcome.recv().unwrap().map_err(|failure| failure.code), Ok(()) | Err(Code::Closed)));
    }
    assert!(compact(&reader).recv().unwrap().is_err());
}

#[test]
fn a_restart_waits_for_a_store_that_is_slow_to_close() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, _reader) = open(dir.path());
    put(&mut machine, 1, "k", "v");
    machine.checkpoint().unwrap();
    let behind = machine.behind.clone();
    let locked = behind.lock().unwrap();
    drop(machine);
    std::thread::scope(|scope| {
        let restart = scope.spawn(|| open(dir.path()).1.entries());
        // Longer than a store that is simply in use is waited for.
        std::thread::sleep(Duration::from_secs(6));
        drop(locked);
        assert_eq!(restart.join().unwrap(), 1);
    });
}

also_on_fjall!(deleting_most_of_a_store_shrinks_its_files, commands_reads_and_snapshots_do_not_notice_compactions);
