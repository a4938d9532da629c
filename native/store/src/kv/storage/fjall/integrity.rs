//! Finds the damage that fjall 3.1 overlooks or cannot survive, without reading the records.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use fjall::{Keyspace, OwnedWriteBatch};
use quorate_base::runtime::platform::FileExt;

/// Markers sort after all records.
const MARKERS: u8 = u8::MAX;
/// More than the batches that a journal can hold. Reusing the keys bounds their tombstones.
const MARKER_KEYS: u64 = 1 << 20;
const TABLE_TRAILER_BYTES: u64 = 38;
const TABLE_SECTIONS_MAX: u32 = 1_024;

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|item| Ok(item?.path())).collect()
}

/// Checks the database in `dir` before it is opened.
pub fn check_files(dir: &Path) -> io::Result<()> {
    let files = list(dir)?;
    // Without a journal, fjall would restart its sequence numbers, so that old values hide new ones.
    let has_journal = files.iter().any(|file| file.extension().is_some_and(|extension| extension == "jnl"));
    if !has_journal || !files.contains(&dir.join("version")) {
        return Err(damaged("the journal or the version file is missing"));
    }
    // fjall would panic while it holds a lock, and again as it unwinds, which aborts the process.
    for item in fs::read_dir(dir.join("keyspaces"))? {
        let item = item?;
        if !item.file_type()?.is_file() && item.file_name().to_str().is_none_or(|name| name.parse::<u64>().is_err()) {
            return Err(damaged("a directory among the keyspaces is not one of them"));
        }
    }
    for keyspace in ["keyspaces/0", "keyspaces/1"].map(|name| dir.join(name)) {
        check_manifest(&keyspace)?;
        list(&keyspace.join("tables"))?.iter().try_for_each(|table| check_table(table))?;
        // Files of large values end as tables do.
        if keyspace.join("blobs").exists() {
            list(&keyspace.join("blobs"))?.iter().try_for_each(|blob| check_table(blob))?;
        }
    }
    Ok(())
}

/// fjall stores the manifest's checksum but does not verify it.
fn check_manifest(keyspace: &Path) -> io::Result<()> {
    let current = fs::read(keyspace.join("current"))?;
    let (version, checksum) = current.split_first_chunk().ok_or_else(|| damaged("a manifest is truncated"))?;
    let manifest = fs::read(keyspace.join(format!("v{}", u64::from_le_bytes(*version))))?;
    if !checksum.starts_with(&xxhash_rust::xxh3::xxh3_128(&manifest).to_le_bytes()) {
        return Err(damaged("a manifest does not match its checksum"));
    }
    Ok(())
}

/// fjall allocates memory for a table's sections before it verifies their number, and a failed allocation aborts the
/// process. Anything else is left to fjall, which knows the tables that a crash left unfinished.
fn check_table(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    let Some(trailer) = file.metadata()?.len().checked_sub(TABLE_TRAILER_BYTES) else { return Ok(()) };
    let contents = u64::from_le_bytes(read_at(&file, trailer + 22)?);
    let finished = read_at(&file, trailer)? == *b"SFA!" && contents < trailer && read_at(&file, contents)? == *b"TOC!";
    if finished && u32::from_le_bytes(read_at(&file, contents + 4)?) > TABLE_SECTIONS_MAX {
        return Err(damaged("a table has an invalid number of sections"));
    }
    Ok(())
}

fn read_at<const N: usize>(file: &File, offset: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

fn marker(batch: u64) -> Vec<u8> {
    [&[MARKERS][..], &(batch % MARKER_KEYS).to_be_bytes()].concat()
}

/// Makes the batch with this `number` replace its predecessor's marker by its own.
///
/// The journal's sequence numbers have no checksum, and an older journal may be cut short unnoticed. A batch that is
/// lost or replayed out of order in either way leaves a second marker behind.
pub fn mark(batch: &mut OwnedWriteBatch, records: &Keyspace, number: u64) {
    batch.remove(records, marker(number - 1));
    batch.insert(records, marker(number), []);
}

/// Checks that the batches up to `last` were recovered completely and in order.
pub fn check_markers(records: &Keyspace, last: u64) -> fjall::Result<()> {
    let found = records.range([MARKERS]..).take(2).map(|item| Ok(item.key()?.to_vec()));
    if found.collect::<fjall::Result<Vec<_>>>()? != Vec::from_iter((last > 0).then(|| marker(last))) {
        return Err(damaged("a batch in the journal is missing or out of order").into());
    }
    Ok(())
}
