//! Disks that fail, and how many syncs many appends take.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use quorate_base::error::Code;
use quorate_base::runtime::delays::Pace;
use quorate_base::runtime::disk::{Disk, DiskFile, Open, OsDisk};

use super::hooked_disk::{HookedDisk, Hooks};
use super::*;

/// What fails next; 0 for nothing.
#[derive(Default)]
struct Plan {
    sync: AtomicU32,
    /// So many writes find the disk full.
    write: AtomicU32,
    slow_sync_ms: AtomicU32,
    syncs_begun: AtomicU32,
    /// Moves the directory away once a log file is begun, so that syncing the directory fails.
    directory: AtomicBool,
    /// What was written and not synced: file and place.
    dirty: Mutex<Vec<(PathBuf, Range<u64>)>>,
    /// What a failed sync left in memory as if it were on the disk: no later sync writes it.
    lost: Mutex<Vec<(PathBuf, Range<u64>)>>,
}

#[derive(Clone, Default)]
struct Failing(Arc<Plan>);

/// Whether `count` was above 0; counts it down.
fn is_due(count: &AtomicU32) -> bool {
    count.try_update(Ordering::SeqCst, Ordering::SeqCst, |count| count.checked_sub(1)).is_ok()
}

impl Hooks for Failing {
    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn DiskFile>> {
        let file = OsDisk.open(path, how)?;
        if path.extension().is_some_and(|end| end == "raftlog") && self.0.directory.swap(false, Ordering::SeqCst) {
            let dir = path.parent().unwrap();
            std::fs::rename(dir, dir.with_extension("away"))?;
        }
        Ok(file)
    }

    fn write_at(&self, file: &dyn DiskFile, path: &Path, offset: u64, data: &[u8]) -> io::Result<usize> {
        if is_due(&self.0.write) {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        let written = file.write_at(offset, data)?;
        let place = offset..offset + written as u64;
        let covered = |lost: &Range<u64>| place.start <= lost.start && lost.end <= place.end;
        self.0.lost.lock().retain(|(other, lost)| other != path || !covered(lost));
        self.0.dirty.lock().push((path.into(), place));
        Ok(written)
    }

    fn sync(&self, file: &dyn DiskFile, path: &Path) -> io::Result<()> {
        self.0.syncs_begun.fetch_add(1, Ordering::SeqCst);
        std::thread::sleep(Duration::from_millis(self.0.slow_sync_ms.load(Ordering::SeqCst).into()));
        let own: Vec<_> = self.0.dirty.lock().extract_if(.., |(other, _)| other.as_path() == path).collect();
        if is_due(&self.0.sync) {
            self.0.lost.lock().extend(own);
            return Err(io::Error::other("the disk is on fire"));
        }
        file.sync()
    }
}

fn open_on(dir: &Path, disk: &Failing) -> Result<LogStore, quorate_base::error::Failure> {
    LogStore::open_on(dir, small(), Arc::new(HookedDisk(disk.clone())), Pace::default())
}

fn open_failing(dir: &Path) -> (LogStore, Failing) {
    let disk = Failing::default();
    (open_on(dir, &disk).unwrap(), disk)
}

/// The log files, the oldest first, and their lengths.
fn log_lengths(dir: &Path) -> Vec<(std::path::PathBuf, u64)> {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "raftlog")).collect();
    files.sort();
    files.into_iter().map(|path| (path.clone(), path.metadata().unwrap().len())).collect()
}

/// Saves a committed position and waits until it has been written, in a batch of its own.
pub(super) async fn commit(store: &mut LogStore, committed: LogId) {
    let before = store.stats().batches;
    store.save_committed(Some(committed)).await.unwrap();
    for _ in 0..2_000 {
        if store.stats().batches > before {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("the committed position was not written within 10 s");
}

async fn refused(store: &mut LogStore, index: u64) -> String {
    let (done, durable) = TypeConfig::oneshot();
    let appended = store.append(entries(1, index..=index), IOFlushed::<TypeConfig>::signal(done)).await;
    match appended {
        Err(error) => error.to_string(),
        Ok(()) => soon(durable).await.unwrap().unwrap_err().to_string(),
    }
}

#[tokio::test]
async fn many_appends_share_a_sync() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, disk) = open_failing(dir.path());
    let before = store.stats();
    disk.0.slow_sync_ms.store(20, Ordering::SeqCst);
    let mut waiting = Vec::new();
    for index in 0..300 {
        waiting.push(send(&mut store, vec![entry(1, index, 10)]).await);
    }
    for durable in waiting {
        soon(durable).await.unwrap().unwrap();
    }
    let after = store.stats();
    assert_eq!(after.entries - before.entries, 300);
    assert!(after.syncs - before.syncs <= 10, "{} syncs", after.syncs - before.syncs);
    assert!(after.sync_last_us >= 20_000 && after.sync_max_us >= after.sync_mean_us, "{after:?}");
}

#[tokio::test]
async fn after_one_failed_sync_nothing_is_ever_acknowledged_again() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, disk) = open_failing(dir.path());
    append(&mut store, entries(1, 0..=3)).await;
    assert_eq!(store.health(), None);
    disk.0.sync.store(1, Ordering::SeqCst);
    assert!(refused(&mut store, 4).await.contains("on fire"));
    // The disk is well again; this store does not believe it.
    assert!(refused(&mut store, 5).await.contains("on fire"));
    assert!(store.save_vote(&vote(9)).await.unwrap_err().to_string().contains("on fire"));
    assert_eq!(store.health().unwrap().code, Code::Io);
    store.close();

    let mut store = open(dir.path());
    assert_eq!(store.read_vote().await.unwrap(), None);
    assert_eq!(read(&mut store, 0..=3).await, entries(1, 0..=3));
    let (_, last) = ends(&mut store).await;
    append(&mut store, entries(1, last.unwrap() + 1..=last.unwrap() + 1)).await;
}

/// The kernel takes pages for clean after a sync that failed; only what is written again reaches the disk with the next.
#[tokio::test]
async fn what_a_failed_sync_left_in_memory_is_written_again_before_it_is_vouched_for() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, disk) = open_failing(dir.path());
    append(&mut store, entries(1, 0..=3)).await;
    disk.0.sync.store(1, Ordering::SeqCst);
    refused(&mut store, 4).await;
    store.close();
    assert!(!disk.0.lost.lock().is_empty());

    let mut store = open_on(dir.path(), &disk).unwrap();
    assert!(disk.0.lost.lock().is_empty(), "{:?}", disk.0.lost.lock());
    assert_eq!(read(&mut store, 0..=3).await, entries(1, 0..=3));
}

#[tokio::test]
async fn everything_in_the_failed_batch_is_told() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, disk) = open_failing(dir.path());
    disk.0.slow_sync_ms.store(2_000, Ordering::SeqCst);
    let before = disk.0.syncs_begun.load(Ordering::SeqCst);
    let first = send(&mut store, entries(1, 0..=0)).await;
    // Once the writer is in its sync, what follows goes into the next batch.
    soon(async {
        while disk.0.syncs_begun.load(Ordering::SeqCst) == before {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let mut waiting = Vec::new();
    for index in 1..20 {
        waiting.push(send(&mut store, entries(1, index..=index)).await);
    }
    soon(first).await.unwrap().unwrap();
    disk.0.sync.store(1, Ordering::SeqCst);
    for durable in waiting {
        assert!(soon(durable).await.unwrap().is_err());
    }
}

#[tokio::test]
async fn a_full_disk_is_reported_and_reopening_goes_on_when_there_is_space() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, disk) = open_failing(dir.path());
    append(&mut store, entries(1, 0..=3)).await;
    disk.0.write.store(u32::MAX, Ordering::SeqCst);
    let why = refused(&mut store, 4).await;
    assert!(why.contains("No space left") && !why.contains("nospace"), "{why}");
    disk.0.write.store(0, Ordering::SeqCst);
    assert!(refused(&mut store, 5).await.contains("No space left"), "only reopening helps");
    assert_eq!(store.health().unwrap().code, Code::Io);
    store.close();

    let mut store = open(dir.path());
    assert_eq!(ends(&mut store).await, (None, Some(3)));
    append(&mut store, entries(2, 4..=5)).await;
    assert_eq!(read(&mut store, 0..=9).await, [entries(1, 0..=3), entries(2, 4..=5)].concat());
}

#[tokio::test]
async fn a_write_that_finds_no_room_in_its_file_goes_into_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, disk) = open_failing(dir.path());
    append(&mut store, entries(1, 0..=3)).await;
    disk.0.write.store(1, Ordering::SeqCst);
    append(&mut store, entries(1, 4..=5)).await;
    assert_eq!(log_lengths(dir.path()).len(), 2);
    store.close();
    assert_eq!(read(&mut open(dir.path()), 0..=9).await, entries(1, 0..=5));
}

/// raft-engine goes on in a file whose header is missing, in its first format, which has no signatures: the next start found
/// damage at offset 0 and refused. A full disk left such a file when the log changed files.
#[tokio::test]
async fn a_newest_file_without_a_header_is_begun_anew() {
    for header in [&b""[..], b"RAFT-LOG", &[0; 200]] {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path());
        append(&mut store, entries(1, 0..=3)).await;
        store.close();
        std::fs::write(dir.path().join("0000000000000002.raftlog"), header).unwrap();
        for life in 1..=3 {
            let mut store = open(dir.path());
            let next = 4 * life;
            append(&mut store, (next..next + 4).map(|index| entry(1, index, 20 << 10)).collect()).await;
            assert_eq!(read(&mut store, 0..=3).await, entries(1, 0..=3));
            assert_eq!(ends(&mut store).await, (None, Some(next + 3)));
            store.close();
        }
    }
}

/// The sync that closes a file fails, and the power takes what it should have made durable: the committed position, which is
/// written alone and not synced. Entries of many lengths, for some of which that position is the last that the file has room for.
#[tokio::test]
async fn what_the_sync_at_the_end_of_a_file_lost_is_a_torn_end() {
    let mut rotations = 0;
    for missing in (0..1_000).step_by(50) {
        let dir = tempfile::tempdir().unwrap();
        let (mut store, disk) = open_failing(dir.path());
        append(&mut store, vec![entry(1, 0, (32 << 10) - missing)]).await;
        commit(&mut store, id(1, 0)).await;
        let before = log_lengths(dir.path());
        disk.0.sync.store(1, Ordering::SeqCst);
        refused(&mut store, 1).await;
        store.close();
        let after = log_lengths(dir.path());
        if after.len() > before.len() {
            rotations += 1;
            let (closed, len) = &after[after.len() - 2];
            std::fs::OpenOptions::new().write(true).open(closed).unwrap().set_len(len - 10).unwrap();
            let mut store = open(dir.path());
            assert_eq!(ends(&mut store).await, (None, Some(0)));
            append(&mut store, entries(1, 1..=1)).await;
            store.close();
            assert_eq!(ends(&mut open(dir.path())).await, (None, Some(1)));
        }
    }
    assert!(rotations > 0);
}

#[tokio::test]
async fn a_disk_that_fails_at_open_fails_the_open() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Failing::default();
    disk.0.sync.store(100, Ordering::SeqCst);
    let failure = open_on(dir.path(), &disk).err().unwrap();
    assert_eq!(failure.code, Code::Io);
    open(dir.path());
}

#[tokio::test]
async fn a_directory_that_cannot_be_synced_is_reported_in_the_systems_words() {
    let parent = tempfile::tempdir().unwrap();
    let (mut store, disk) = open_failing(&parent.path().join("log"));
    disk.0.directory.store(true, Ordering::SeqCst);
    let full = entry(1, 0, small().file_bytes as usize);
    soon(send(&mut store, vec![full]).await).await.unwrap().unwrap();
    let why = refused(&mut store, 1).await;
    assert!(why.contains("No such file") && !why.contains("unwrap"), "{why}");
}
