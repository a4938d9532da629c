//! A read that panics fails alone and reveals nothing. The store is rebuilt only if it is damaged.

use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use quorate_base::machine::StateMachine;

use super::support::*;
use crate::kv::op::Read;
use crate::kv::record::SharedBytes;
use crate::kv::state::behind::Drive;
use crate::kv::storage::{Check, Entries, Order, Reader, Snapshot};
use crate::kv::{KvMachine, KvReader};

const SECRET: &str = "hunter2";

/// An engine whose scans panic with stored data, as sled's reverse scans did.
struct Panicking(Arc<dyn Reader>);

impl Reader for Panicking {
    fn get(&self, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        self.0.get(key)
    }

    fn range(&self, _from: &[u8], _end: &[u8], _order: Order) -> Entries<'_> {
        panic!("lost in the tree {}", String::from_utf8_lossy(&self.0.get(b"dpassword").unwrap().unwrap()))
    }

    fn snapshot(self: Arc<Self>, _from: &[u8], _end: &[u8]) -> Option<Snapshot> {
        None
    }
}

fn with_panicking_scans(dir: &std::path::Path, drive: Drive) -> (KvMachine, KvReader) {
    let (mut machine, reader) = KvMachine::open_driven(dir, options(), Check::Quick, drive).unwrap();
    put(&mut machine, 1, "password", SECRET);
    put(&mut machine, 2, "other", "value");
    machine.checkpoint().unwrap();
    let mut visible = machine.shared.visible.write();
    visible.db = Some(Arc::new(Panicking(visible.db.take().unwrap())));
    drop(visible);
    (machine, reader)
}

fn failed_scan(reader: &KvReader) -> Failure {
    reader.read(&Read::Walk { from: "a".into(), to: "z".into(), descending: true }.encode()).unwrap_err()
}

#[test]
fn a_panic_in_an_intact_store_fails_only_that_read() {
    let dir = tempfile::tempdir().unwrap();
    // Without a thread, the store has been verified by the time the read returns.
    let (mut machine, reader) = with_panicking_scans(dir.path(), Drive::ByHand);
    for revision in 3..6 {
        let snapshot = machine.freeze().unwrap().write_to(&mut Vec::new()).unwrap_err();
        for failure in [failed_scan(&reader), snapshot] {
            assert_eq!(failure.code, Code::Internal, "{failure}");
            assert!(failure.message.contains("failed_reads.rs:") && !failure.message.contains(SECRET), "{failure}");
        }
        put(&mut machine, revision, "other", "newer");
        assert_eq!(get(&reader, b"password").found.unwrap().value, SECRET);
    }
    // The next verification is not due yet, so this damage goes unnoticed for now.
    machine.behind.lock().unwrap().store.write_partly(&[("dother".into(), None)]).unwrap();
    failed_scan(&reader);
    machine.behind.check().unwrap();
}

#[test]
fn a_panic_in_a_damaged_store_leads_to_a_rebuild() {
    let parent = tempfile::tempdir().unwrap();
    let (machine, reader) = with_panicking_scans(&parent.path().join("state"), Drive::Thread);
    machine.behind.lock().unwrap().store.write_partly(&[("dother".into(), None)]).unwrap();
    assert_eq!(failed_scan(&reader).code, Code::Internal);
    eventually("the discovery of the damage", || machine.behind.check().is_err());
    assert_eq!(machine.behind.check().unwrap_err().code, Code::Corrupt);
    let mut reviver = machine.reviver().unwrap();
    drop(machine);
    assert_eq!(reviver.revive().unwrap().data_bytes(), Some(0));
}

#[test]
fn a_panic_while_applying_reveals_nothing_to_readers() {
    let dir = tempfile::tempdir().unwrap();
    let (mut machine, reader) = with_panicking_scans(dir.path(), Drive::ByHand);
    for failure in [machine.load_notes().unwrap_err(), failed_scan(&reader)] {
        assert!(failure.message.contains("panicked at") && !failure.message.contains(SECRET), "{failure}");
    }
}

also_on_fjall!(a_panic_in_an_intact_store_fails_only_that_read, a_panic_in_a_damaged_store_leads_to_a_rebuild);
