//! fjall is not scanned when it opens, so damage may also show later. It is never served.

use std::fs;
use std::path::Path;

use quorate_base::error::Code;
use quorate_base::machine::StateMachine;
use quorate_base::storage::Storage;

use super::compaction::compact;
use super::support::*;
use crate::kv::KvMachine;
use crate::kv::op::{GetAnswer, Read, Txn};

const KEYS: u64 = 40;

/// Writes every key twice: the first values end up in a table, and the second ones of half the keys in the journal.
fn fill(dir: &Path) {
    STORAGE.set(Storage::Fjall);
    let (mut machine, reader) = open(dir);
    let puts = |keys, round| (0..keys).map(|n| Txn::put(n.to_string(), vec![round; 900])).collect::<Vec<_>>();
    apply(&mut machine, 1, &puts(KEYS, 1));
    compact(&reader).recv().unwrap().unwrap();
    apply(&mut machine, KEYS + 1, &puts(KEYS / 2, 2));
    machine.checkpoint().unwrap();
}

/// Returns whether a read found the damage.
fn assert_never_served(dir: &Path, damage: &str) -> bool {
    let (mut machine, reader) = KvMachine::open(dir).unwrap();
    assert_eq!(reader.usage().storage, Storage::Fjall, "{damage}");
    let revision = reader.revision();
    assert!([0, KEYS, KEYS * 3 / 2].contains(&revision), "{damage}");
    assert_eq!(revision == 0, machine.was_reset().is_some(), "{damage}");
    for n in (0..KEYS).filter(|_| revision > 0) {
        match reader.read(&Read::Get { key: n.to_string().into() }.encode()) {
            Ok(answer) => {
                let found = GetAnswer::decode(answer.into()).unwrap().found.map(|entry| entry.value.to_vec());
                assert_eq!(found, Some(vec![if revision > KEYS + n { 2 } else { 1 }; 900]), "{damage}");
            }
            Err(failure) => {
                assert_eq!(failure.code, Code::Corrupt, "{damage}: {failure}");
                assert!(machine.apply(&[], &[]).is_err(), "{damage}");
                let mut reviver = machine.reviver().unwrap();
                drop(machine);
                assert_eq!(reviver.revive().unwrap().data_bytes(), Some(0), "{damage}");
                return true;
            }
        }
    }
    false
}

#[test]
fn a_missing_truncated_or_changed_file_is_never_served() {
    let filled = tempfile::tempdir().unwrap();
    let mut rng = Rng::new(2);
    let mut found_late = 0;
    fill(filled.path());
    for (path, (length, _)) in files(filled.path()).into_iter().filter(|(_, (length, _))| *length > 0) {
        for round in 0..if length > 4_000 { 12 } else { 4 } {
            let parent = tempfile::tempdir().unwrap();
            let dir = parent.path().join("state");
            copy_store(filled.path(), &dir);
            let mut bytes = fs::read(dir.join(&path)).unwrap();
            let at = rng.below(length as usize);
            bytes[at] ^= 1 << rng.below(8);
            match round {
                0 => fs::remove_file(dir.join(&path)).unwrap(),
                1 => fs::write(dir.join(&path), &bytes[..at]).unwrap(),
                _ => fs::write(dir.join(&path), bytes).unwrap(),
            }
            found_late += usize::from(assert_never_served(&dir, &format!("{path:?}, round {round}, byte {at}")));
        }
    }
    assert!(found_late > 0, "no damage was left for a read to find");
}

#[test]
fn a_table_that_claims_billions_of_sections_does_not_abort_the_process() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state");
    fill(&dir);
    let table = fs::read_dir(dir.join("fjall-2/keyspaces/1/tables")).unwrap().next().unwrap().unwrap().path();
    let mut bytes = fs::read(&table).unwrap();
    let contents = bytes.windows(4).rposition(|window| window == b"TOC!").unwrap();
    bytes[contents + 7] = u8::MAX;
    fs::write(table, bytes).unwrap();
    assert!(KvMachine::open(&dir).unwrap().0.was_reset().unwrap().contains("number of sections"));
}

#[test]
fn a_stray_directory_among_the_keyspaces_does_not_abort_the_process() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("state");
    fill(&dir);
    fs::create_dir(dir.join("fjall-2/keyspaces/stray")).unwrap();
    assert!(KvMachine::open(&dir).unwrap().0.was_reset().unwrap().contains("among the keyspaces"));
}

#[test]
fn a_batch_that_is_lost_or_reordered_in_the_journal_is_noticed() {
    let filled = tempfile::tempdir().unwrap();
    fill(filled.path());
    let journal = "fjall-2/0.jnl";
    let (mut machine, _reader) = open(filled.path());
    let ends = [(101, "a"), (102, "b"), (103, "c")].map(|(revision, key)| {
        put(&mut machine, revision, key, "v");
        machine.checkpoint().unwrap();
        fs::metadata(filled.path().join(journal)).unwrap().len() as usize
    });
    let whole = fs::read(filled.path().join(journal)).unwrap();
    // A batch begins with a tag, the number of its items and its sequence number.
    let renumbered = |number: u64| [&whole[..ends[0] + 5], &number.to_le_bytes(), &whole[ends[0] + 13..]].concat();
    for damaged in [renumbered(0), renumbered(1 << 30), [&whole[..ends[0]], &whole[ends[1]..]].concat()] {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("state");
        copy_store(filled.path(), &dir);
        fs::write(dir.join(journal), damaged).unwrap();
        assert!(KvMachine::open(&dir).unwrap().0.was_reset().unwrap().contains("missing or out of order"));
    }
}
