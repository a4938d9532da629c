use std::io::ErrorKind;

use quorate_base::error::Code;

use super::Sled;
use crate::kv::record::{Meta, Phase};
use crate::kv::storage::interface::{Change, Check, Engine};
use crate::kv::tests::support::{copy_store, open};

fn batch(keys: usize) -> (Vec<Change>, Meta) {
    let mut meta = Meta { revision: 1, ..Meta::default() };
    let keys = (0..keys).map(|n| format!("d{n:04}")).inspect(|key| _ = meta.enter(key.as_bytes(), &[1; 20]));
    (keys.map(|key| (key.as_str().into(), Some((&[1; 20]).into()))).collect(), meta)
}

#[test]
fn a_half_written_batch_is_completed_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (mut sled, _) = Sled::open(dir.path(), 1, Check::Quick).unwrap();
    let (changes, meta) = batch(400);
    let db = sled.db.clone();
    let mut crashes = 0;
    let mut crash = |_, _| {
        db.flush().unwrap();
        let copy = tempfile::tempdir().unwrap();
        copy_store(dir.path(), copy.path());
        assert_eq!(Sled::open(copy.path(), 1, Check::Full).unwrap().1, Meta { batches: 1, ..meta });
        crashes += 1;
    };
    sled.write(&changes, &meta, &mut crash).unwrap();
    assert_eq!(crashes, 3);
}

#[test]
fn a_store_that_an_earlier_release_left_half_installed_starts_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (mut sled, _) = Sled::open(dir.path(), 1, Check::Quick).unwrap();
    sled.write(&batch(9).0, &Meta { phase: Phase::Installing, ..Meta::default() }, &mut |_, _| ()).unwrap();
    drop(sled);
    let (_machine, reader) = open(dir.path());
    assert_eq!(crate::kv::tests::support::scan_all(&reader, b"", 0), []);
}

/// A read may split a node, and so write. sled's next flush would wait for ever for what did not reach the disk.
#[test]
fn sled_is_not_waited_for_after_a_read_met_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (mut sled, _) = Sled::open(dir.path(), 1, Check::Quick).unwrap();
    sled.db.read_failure("Reading", &sled::Error::Io(ErrorKind::NotFound.into()));
    sled.checkpoint().unwrap();
    sled.db.read_failure("Reading", &sled::Error::Io(ErrorKind::StorageFull.into()));
    let failure = sled.checkpoint().unwrap_err();
    assert!(failure.message.contains("could not write part"), "{failure}");
    drop(sled);
    let failure = Sled::open(dir.path(), 1, Check::Quick).map(drop).unwrap_err();
    assert!(failure.code == Code::Corrupt && failure.message.contains("cannot close"), "{failure}");
}

#[test]
fn the_free_text_of_an_error_is_withheld_but_the_systems_reason_is_not() {
    use sled::Error::{CollectionNotFound, Io, ReportableBug, Unsupported};
    let secret = || String::from("hunter2");
    let failure = |error| super::database::sled_failure("Reading", &error).message;
    let quoting = Io(std::io::Error::other(secret()));
    for error in [ReportableBug(secret()), Unsupported(secret()), CollectionNotFound("hunter2".into()), quoting] {
        let message = failure(error);
        assert!(!message.contains("hunter2") && !message.contains("104, 117"), "{message}");
    }
    let full = Io(rustix::io::Errno::NOSPC.into());
    assert!([failure(full.clone()), failure(full)].iter().all(|message| message.contains("No space left")));
}
