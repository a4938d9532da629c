use std::fs;

use quorate_base::error::Code;
use quorate_base::runtime::disk::OsDisk;
use quorate_fuzz::{Allowance, fuzz};

use super::*;

fn wal(dir: &Path) -> Arc<SharedWal> {
    Arc::new(SharedWal::new(Arc::new(OsDisk), dir, 1 << 20))
}

fn log_file(shared_wal: &Arc<SharedWal>, name: &str) -> Box<dyn DiskFile> {
    let file = shared_wal.for_log().unwrap().open(&shared_wal.dir.join(name), Open::Create).unwrap();
    file.sync().unwrap();
    file
}

fn append(file: &dyn DiskFile, bytes: &[u8]) {
    write_all_at(file, file.len().unwrap(), bytes).unwrap();
    file.sync().unwrap();
}

#[test]
fn all_that_wait_share_one_sync_and_get_their_bytes_back_after_a_power_cut() {
    let dir = tempfile::tempdir().unwrap();
    let shared_wal = wal(dir.path());
    let files = ["a", "b", "c"].map(|name| (name, log_file(&shared_wal, name)));
    shared_wal.queue.lock().writing = true;
    std::thread::scope(|scope| {
        files.iter().for_each(|(name, file)| drop(scope.spawn(|| append(file.as_ref(), name.as_bytes()))));
        while shared_wal.queue.lock().waiting.len() < 3 {
            std::thread::yield_now();
        }
        shared_wal.queue.lock().writing = false;
        shared_wal.queue.lock().block.wake.notify_one();
    });
    assert_eq!(shared_wal.syncs(), 1);

    files.iter().for_each(|(name, _)| fs::write(dir.path().join(name), "").unwrap());
    assert_eq!(check_complete(dir.path(), dir.path()).unwrap_err().code, Code::Unavailable);
    wal(dir.path()).ready().unwrap();
    files.iter().for_each(|(name, _)| assert_eq!(fs::read(dir.path().join(name)).unwrap(), name.as_bytes()));
}

#[test]
fn the_journal_never_undoes_what_was_done_to_a_file_later() {
    let changes: [fn(&Arc<SharedWal>, &dyn DiskFile); 4] = [
        |_, file| file.set_len(1).unwrap(),
        |_, file| write_all_at(file, 0, b"new").unwrap(),
        |shared_wal, _| drop(log_file(shared_wal, "a")),
        |shared_wal, _| {
            fs::write(shared_wal.dir.join("b"), "new").unwrap();
            shared_wal.for_log().unwrap().rename(&shared_wal.dir.join("b"), &shared_wal.dir.join("a")).unwrap();
        },
    ];
    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        let shared_wal = wal(dir.path());
        let file = log_file(&shared_wal, "a");
        append(file.as_ref(), b"old");
        change(&shared_wal, file.as_ref());
        let expected = fs::read(dir.path().join("a")).unwrap();
        wal(dir.path()).ready().unwrap();
        assert_eq!(fs::read(dir.path().join("a")).unwrap(), expected);
    }
}

#[test]
fn a_quiet_file_does_not_hold_the_journal_and_a_closed_one_does_not_need_it() {
    let dir = tempfile::tempdir().unwrap();
    let shared_wal = wal(dir.path());
    let quiet = log_file(&shared_wal, "quiet");
    let busy = log_file(&shared_wal, "busy");
    append(quiet.as_ref(), b"once");
    (0..41).for_each(|_| append(busy.as_ref(), &[7; 40 << 10]));
    assert_eq!(read(dir.path()).unwrap().unwrap().into_keys().collect::<Vec<_>>(), ["busy"]);
    assert_eq!(fs::metadata(dir.path().join(NAME)).unwrap().len(), 128 << 10);
    drop(busy);
    assert_eq!(read(dir.path()).unwrap(), Some(Contents::new()));
}

fn three_blocks() -> Vec<u8> {
    let mut data = format::header(9, 4 * SECTOR as u64);
    for at in 0..3 {
        let mut part = Vec::new();
        format::put_part(&mut part, "group-a/log", at, b"x");
        data.extend(format::block(9, data.len() as u64, [part.as_slice()].into_iter()));
    }
    data
}

#[test]
fn only_the_last_block_may_be_torn() {
    let parts = |data: Vec<u8>| format::parse(data.into()).map(|contents| contents["group-a/log"].len());
    assert_eq!(parts(three_blocks()), Ok(3));
    assert_eq!(parts(three_blocks()[..3 * SECTOR].to_vec()), Err(0));
    for (sector, expected) in [(0, Err(0)), (1, Err(SECTOR)), (2, Err(2 * SECTOR)), (3, Ok(2))] {
        for byte in 0..52 {
            let mut data = three_blocks();
            data[sector * SECTOR + byte] ^= 1;
            assert_eq!(parts(data), expected, "byte {byte}");
        }
    }
}

#[test]
fn fuzz_the_shared_wal() {
    fuzz("journal of groups", &[three_blocks()], &[], Allowance { fixed: 1 << 20, per_byte: 64 }, |input| {
        let block = format::block(9, SECTOR as u64, [&input[..]].into_iter());
        drop(format::parse([format::header(9, (SECTOR + block.len()) as u64), block].concat().into()));
        drop(format::parse(input.to_vec().into()));
    });
}
