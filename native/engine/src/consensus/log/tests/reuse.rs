//! Files that are written again are not read from the disk first.

use std::fs::{self, File};
use std::io::Write;
use std::sync::Arc;

use raft_engine::env::{FileSystem, Permission};
use rustix::fs::{Advice, fadvise};

use super::super::files::append_name;
use super::super::on_disk::OnDisk;
use crate::disk::OsDisk;

const FILE_BYTES: usize = 1 << 20;

/// Bytes that this thread had the disk read.
fn read_from_disk() -> u64 {
    let counts = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")).map_or(0, |count| count.parse().unwrap())
}

/// On a file system without a disk, such as tmpfs, this checks only the contents.
#[test]
fn appending_to_a_reused_file_that_is_not_cached_reads_next_to_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(append_name(1));
    fs::write(&path, vec![0xff; FILE_BYTES + 100]).unwrap();
    let former = File::open(&path).unwrap();
    former.sync_all().unwrap();
    fadvise(&former, 0, None, Advice::DontNeed).unwrap();
    let files = OnDisk { disk: Arc::new(OsDisk), seen: Arc::default() };
    let mut writer = files.new_writer(Arc::new(files.open(&path, Permission::ReadWrite).unwrap())).unwrap();

    let (before, mut all) = (read_from_disk(), Vec::new());
    for (number, len) in [77, 1_000, 3_019, 4_096, 9_999, 5].into_iter().cycle().enumerate() {
        let batch = vec![(number % 250 + 1) as u8; len.min(FILE_BYTES + 50 - all.len())];
        if batch.is_empty() {
            break;
        }
        writer.write_all(&batch).unwrap();
        all.extend(batch);
    }
    let read = read_from_disk() - before;

    all.extend([0xff; 50]);
    assert!(fs::read(&path).unwrap() == all, "every batch is there, and the file is as long as it was");
    assert!(read < FILE_BYTES as u64 / 8, "{read} bytes were read");
}
