//! Writes past the page cache. On a file system without them, such as an older tmpfs, this checks only the contents.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_base::runtime::disk::{BLOCK_BYTES, Disk, DiskFile, Open, OsDisk};
use raft_engine::env::{FileSystem, Permission, WriteExt};
use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;

use super::super::files::append_name;
use super::super::on_disk::{Cursor, OnDisk};
use super::super::scan::FILE_HEADER;
use super::hooked_disk::{HookedDisk, Hooks};

const FILE_BYTES: usize = (4 << 20) + 100;
const FORMER: u8 = 0xff;

/// Has the system's direct writes for `room` bytes, and then refuses them; refuses to open for them if it has no room at all.
#[derive(Clone)]
struct Limited {
    room: Arc<AtomicUsize>,
}

impl Hooks for Limited {
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        match how {
            Open::Direct if self.room.load(Ordering::SeqCst) == 0 => Err(Errno::INVAL.into()),
            _ => OsDisk.open(path, how),
        }
    }

    fn intercepts(&self, _path: &Path, how: Open) -> bool {
        how == Open::Direct
    }

    fn write_at(&self, file: &dyn DiskFile, _path: &Path, offset: u64, bytes: &[u8]) -> io::Result<usize> {
        assert_eq!((offset as usize | bytes.len() | bytes.as_ptr().addr()) % BLOCK_BYTES, 0, "not aligned");
        let taken = self.room.try_update(Ordering::SeqCst, Ordering::SeqCst, |room| room.checked_sub(bytes.len()));
        taken.map_err(|_| Errno::INVAL)?;
        file.write_at(offset, bytes)
    }
}

/// A log file that was used before and is not cached, and a writer at its beginning.
fn reused(dir: &Path, disk: impl Disk) -> (PathBuf, Cursor) {
    let path = dir.join(append_name(1));
    fs::write(&path, vec![FORMER; FILE_BYTES]).unwrap();
    let former = File::open(&path).unwrap();
    former.sync_all().unwrap();
    fadvise(&former, 0, None, Advice::DontNeed).unwrap();
    let files = OnDisk { disk: Arc::new(disk), seen: Arc::default() };
    let writer = files.new_writer(Arc::new(files.open(&path, Permission::ReadWrite).unwrap())).unwrap();
    (path, writer)
}

/// The header, then batches that end before, at and behind the end of a block, or take several writes; `bytes` in all.
fn batches(bytes: usize) -> Vec<Vec<u8>> {
    let lengths = [1_000, 3_019, 4_096, 9_999, 5].into_iter().cycle().take(200).chain([20_000, (2 << 20) + 7]).cycle();
    let mut left = bytes;
    let batch = |(number, len): (usize, usize)| {
        let len = len.min(left);
        left -= len;
        (len > 0).then(|| (number..number + len).map(|byte| (byte % 251 + 1) as u8).collect())
    };
    [FILE_HEADER].into_iter().chain(lengths).enumerate().map_while(batch).collect()
}

/// Bytes that this thread had the disk read.
fn read_from_disk() -> u64 {
    let counts = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")).map_or(0, |count| count.parse().unwrap())
}

#[test]
fn batches_go_directly_and_next_to_nothing_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let room = Arc::new(AtomicUsize::new(usize::MAX));
    let (path, mut writer) = reused(dir.path(), HookedDisk(Limited { room: room.clone() }));
    let all = batches(FILE_BYTES - 50);

    let before = read_from_disk();
    all.iter().for_each(|batch| writer.write_all(batch).unwrap());
    let read = read_from_disk() - before;

    let expected = [all.concat(), vec![FORMER; 50]].concat();
    assert!(fs::read(&path).unwrap() == expected, "every batch is there, and the file is as long as it was");
    if OsDisk.open(&path, Open::Direct).is_ok() {
        assert!(usize::MAX - room.load(Ordering::SeqCst) >= FILE_BYTES, "the batches went through the cache");
        assert!(read < FILE_BYTES as u64 / 16, "{read} bytes were read");
    }
}

#[test]
fn a_disk_that_refuses_direct_writes_at_once_or_later_gets_the_same_contents() {
    for room in [0, 1, 100_000] {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut writer) = reused(dir.path(), HookedDisk(Limited { room: Arc::new(room.into()) }));
        let all = batches(FILE_BYTES + 5_000);
        all.iter().for_each(|batch| writer.write_all(batch).unwrap());
        assert!(fs::read(&path).unwrap() == all.concat(), "with room for {room} bytes");
    }
}

/// Until the header is durable, a power cut may bring back the file under its former name.
#[test]
fn a_header_changes_nothing_behind_it_even_if_it_takes_two_writes() {
    let dir = tempfile::tempdir().unwrap();
    let (path, mut writer) = reused(dir.path(), OsDisk);
    writer.write_all(&[1; 10]).unwrap();
    writer.write_all(&[1; FILE_HEADER - 10]).unwrap();
    assert!(fs::read(&path).unwrap()[FILE_HEADER..].iter().all(|byte| *byte == FORMER));
}

/// raft-engine does both after a write has failed.
#[test]
fn writing_goes_on_at_an_earlier_place_and_in_a_truncated_file() {
    let dir = tempfile::tempdir().unwrap();
    let (path, mut writer) = reused(dir.path(), OsDisk);
    for batch in [&[1; FILE_HEADER][..], &[2; 5_000], &[9; 9_000]] {
        writer.write_all(batch).unwrap();
    }
    let end = FILE_HEADER + 5_000;
    writer.seek(SeekFrom::Start(end as u64)).unwrap();
    writer.write_all(&[3; 100]).unwrap();
    writer.truncate(end + 100).unwrap();
    writer.write_all(&[4; 100]).unwrap();
    assert_eq!(fs::metadata(&path).unwrap().len(), end as u64 + 200, "the file has grown by the rest of a block");
    writer.allocate(end + 200, 2 * BLOCK_BYTES).unwrap();
    writer.write_all(&[5; 100]).unwrap();

    let expected = [&[1; FILE_HEADER][..], &[2; 5_000], &[3; 100], &[4; 100], &[5; 100], &[0; 2 * BLOCK_BYTES - 100]];
    assert!(fs::read(&path).unwrap() == expected.concat());
}

/// The reader's read-ahead keeps bringing what is about to be overwritten into the cache.
#[test]
fn a_reader_close_behind_the_writer_never_sees_the_former_contents() {
    let dir = tempfile::tempdir().unwrap();
    let (path, mut writer) = reused(dir.path(), OsDisk);
    let all = batches(FILE_BYTES);
    let (written, ends) = std::sync::mpsc::sync_channel::<&Vec<u8>>(1);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let (file, mut at) = (File::open(path).unwrap(), 0);
            for batch in ends {
                let mut found = vec![0; batch.len()];
                file.read_exact_at(&mut found, at).unwrap();
                assert!(found == *batch, "at {at}");
                at += batch.len() as u64;
            }
        });
        for batch in &all {
            writer.write_all(batch).unwrap();
            written.send(batch).unwrap();
        }
        drop(written);
    });
}
