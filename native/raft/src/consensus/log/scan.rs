//! Reads the log's newest files before raft-engine does, to distinguish a torn write from damage.
//!
//! raft-engine truncates the newest file at the first broken batch, whatever follows, and checks the checksums of
//! entries only when they are read. It cannot tell a torn write from a flipped bit, and truncating at a flipped bit
//! loses acknowledged entries. Here every batch is checked, in raft-engine's own format (version 2):
//!
//! ```text
//! file   := magic · version u64 · alignment u64 · batch*                          numbers big-endian
//! batch  := length u56, compression u8 · footer offset u64 · [entries · crc32] · items · crc32 ^ file number
//! items  := count · (group · type u8 · ...)*                                      LEB128; crc32 little-endian
//! ```
//!
//! A broken batch in any file but the newest is damage: files are closed and synced before the next one gets a batch.
//! In the newest file it is damage if a later intact batch records it as durable (see [`super::marks`]), and a torn
//! write otherwise. A newest file without a batch is ignored: it was created when the last sync of the file before it
//! had failed, or when the power went.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use quorate_base::error::Failure;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::disk::{Disk, Open, read_exact_at, write_all_at};

use super::files::{append_name, append_seq};
use super::marks::{self, Marks};
use super::state::corrupt;

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const VERSION: u64 = 2;
const NO_ALIGNMENT: u64 = 0;
pub(super) const FILE_HEADER: usize = MAGIC.len() + 8 + 8;
pub(super) const BATCH_HEADER: usize = 16;
const CHECKSUM: usize = 4;
/// Release 31e8860 kept files for reuse under this extension.
const SPARE: &str = "spare";

pub(super) const ENTRIES: u8 = 1;
pub(super) const COMMAND: u8 = 2;
pub(super) const KEY_VALUE: u8 = 3;
pub(super) const COMPACT: u8 = 2;
const PUT: u8 = 1;

/// How many examined files are kept: the newest may be removed, and the ends of the next two matter.
const EXAMINED_MAX: usize = 3;

/// One intact batch.
pub(super) struct Batch {
    pub len: usize,
    /// Offset of its items, which end before the checksum.
    pub footer: usize,
    pub marks: Marks,
}

/// Contents of a file up to its end or its first broken batch.
#[derive(Default)]
struct Found {
    first_seq: Option<u64>,
    last_seq: Option<u64>,
    /// Number and offset of each intact batch.
    starts: Vec<(u64, usize)>,
    /// Offset at which the last of them ends.
    end: usize,
    /// The newest batch that any of them records as durable.
    synced: u64,
    /// Last index of the log as of the first of them, and the highest one as of any of them.
    tails: Option<(u64, u64)>,
    broken_at: Option<usize>,
    /// The newest batch that an intact batch after the broken one records as durable.
    synced_behind: Option<u64>,
}

impl Found {
    fn has_no_batch(&self) -> bool {
        self.first_seq.is_none() && self.synced_behind.is_none()
    }

    /// Range of the intact batches after batch number `synced`.
    fn after(&self, synced: u64) -> Range<usize> {
        let from = self.starts.iter().find(|(seq, _)| *seq > synced);
        from.map_or(self.end, |(_, at)| *at)..self.end
    }
}

/// The result of reading one of the newest files.
pub(super) struct Examined {
    path: PathBuf,
    headless: bool,
    found: Found,
}

/// The log files of a directory, oldest first.
#[derive(Debug, Default)]
pub(super) struct Files {
    /// The files that make up the log.
    pub live: Vec<PathBuf>,
    /// Obsolete files: those before a gap, which a killed process had released, and [`SPARE`] ones.
    pub stale: Vec<PathBuf>,
    /// The newest missing file of the gap.
    pub missing: Option<PathBuf>,
}

/// Lists the log files in `dir`. Fails with `Io`.
pub(super) fn list(dir: &Path) -> Result<Files, Failure> {
    let failed = |error: std::io::Error| Failure::io(format!("Listing {}", dir.display()), &error);
    let (mut all, mut stale) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if let Some(seq) = append_seq(&path) {
            all.push((seq, path));
        } else if path.extension().is_some_and(|extension| extension == SPARE) {
            stale.push(path);
        }
    }
    all.sort();
    let gap = all.windows(2).rposition(|pair| pair[1].0 != pair[0].0 + 1);
    let live = all.split_off(gap.map_or(0, |before| before + 1));
    let missing = gap.and_then(|_| live.first()).map(|(seq, _)| dir.join(append_name(seq - 1)));
    let paths = |files: Vec<(u64, PathBuf)>| files.into_iter().map(|(_, path)| path).collect();
    stale.extend(paths(all));
    Ok(Files { live: paths(live), stale, missing })
}

/// Checks the newest `budget` bytes (whole files, at least two) of the log in `files`, and the headers of all files.
/// Returns the contents of the newest [`EXAMINED_MAX`], newest first, and for each of `files` an upper bound for the
/// indexes of its entries that were not overwritten; `u64::MAX` where unknown. Fails with `Corrupt` or `Io`.
pub(super) fn verify(
    disk: &dyn Disk,
    files: &[PathBuf],
    group: u64,
    budget: u64,
) -> Result<(Vec<Examined>, Vec<u64>), Failure> {
    let (mut all, mut bytes, mut data) = (Vec::<Examined>::new(), 0, Vec::new());
    let mut newest = 0;
    for (age, path) in files.iter().rev().enumerate() {
        let failed = |error: std::io::Error| Failure::io(format!("Reading {}", path.display()), &error);
        if age >= 2 && bytes >= budget {
            read_into(disk, path, FILE_HEADER as u64, &mut data).map_err(failed)?;
            file_header(&data).then_some(()).ok_or_else(|| damaged(path, 0))?;
            continue;
        }
        // Reuses the same memory, to avoid page faults.
        read_into(disk, path, u64::MAX, &mut data).map_err(failed)?;
        bytes += data.len() as u64;
        let found = examine(&data, append_seq(path).unwrap_or(0), group);
        if let Some(offset) = found.broken_at.filter(|_| age > newest || foreign_header(&data)) {
            return Err(damaged(path, offset));
        }
        if age == 0 && found.has_no_batch() {
            newest = 1;
        }
        if let Some(newer) = all.last() {
            judge(&newer.path, &newer.found, found.last_seq)?;
        }
        all.push(Examined { path: path.clone(), headless: !file_header(&data), found });
    }
    // Nothing is known about what precedes the oldest, unless it is the very first file.
    if let Some(oldest) = all.last() {
        judge(&oldest.path, &oldest.found, None)?;
    }
    let bounds = bounds(files.len(), &all);
    all.truncate(EXAMINED_MAX);
    Ok((all, bounds))
}

/// For each of `files` log files, oldest first, the highest index of the log while it was written. Files missing from
/// `examined` (newest first) are older; their entries beyond the log's end as of the oldest batch in `examined` have
/// been overwritten.
fn bounds(files: usize, examined: &[Examined]) -> Vec<u64> {
    let older = examined.last().and_then(|oldest| oldest.found.tails).map_or(u64::MAX, |(first, _)| first);
    let newer = examined.iter().rev().map(|file| file.found.tails.map_or(u64::MAX, |(_, most)| most));
    std::iter::repeat_n(older, files - examined.len()).chain(newer).collect()
}

/// Removes the newest of `files` if it has no complete header: the disk was full or the power went when it was
/// created, so it is empty. raft-engine would continue it in an older format without signatures. Also removes it if
/// it has no batch and the file before it has a torn end, because raft-engine truncates only the newest file. Fails
/// with `Io`.
pub(super) fn remove_empty(
    disk: &dyn Disk,
    files: &mut Vec<PathBuf>,
    examined: &mut Vec<Examined>,
) -> Result<(), Failure> {
    let Some(newest) = examined.first() else { return Ok(()) };
    let torn = examined.get(1).is_some_and(|before| before.found.broken_at.is_some());
    if newest.headless || newest.found.has_no_batch() && torn {
        let failed = |error: std::io::Error| Failure::io(format!("Removing {}", newest.path.display()), &error);
        disk.remove(&newest.path).map_err(failed)?;
        files.pop();
        examined.remove(0);
    }
    Ok(())
}

/// Rewrites the batches that no later one records as durable, unchanged, and syncs the newest two files. After a
/// failed sync the page cache holds data that the disk does not have and that no later sync writes. Without the
/// rewrite, such a batch would be read back, accepted, and lost at the next power cut. Batches recorded as durable
/// are safe: nothing is written after a failed sync. Fails with `Io`.
pub(super) fn write_again(disk: &dyn Disk, examined: &[Examined]) -> Result<(), Failure> {
    let synced = examined.iter().map(|file| file.found.synced).max().unwrap_or(0);
    for (age, file) in examined.iter().enumerate() {
        let batches = file.found.after(synced);
        if age < 2 || !batches.is_empty() {
            write_file_again(disk, &file.path, batches)
                .map_err(|error| Failure::io(format!("Writing {} again", file.path.display()), &error))?;
        }
    }
    Ok(())
}

fn write_file_again(disk: &dyn Disk, path: &Path, part: Range<usize>) -> std::io::Result<()> {
    let file = disk.open(path, Open::ReadWrite)?;
    let mut data = vec![0; part.len()];
    read_exact_at(file.as_ref(), part.start as u64, &mut data)?;
    write_all_at(file.as_ref(), part.start as u64, &data)?;
    file.sync()
}

/// Replaces `data` by the file at `path`, or by its first `most` bytes.
fn read_into(disk: &dyn Disk, path: &Path, most: u64, data: &mut Vec<u8>) -> std::io::Result<()> {
    let file = disk.open(path, Open::Read)?;
    data.resize(most.min(file.len()?) as usize, 0);
    read_exact_at(file.as_ref(), 0, data)
}

/// Checks a file against the last batch number of the file before it.
fn judge(path: &Path, file: &Found, before: Option<u64>) -> Result<(), Failure> {
    if let (Some(before), Some(first)) = (before, file.first_seq)
        && first != before + 1
    {
        return Err(corrupt(format!(
            "{} begins with batch {first}, but should begin with batch {}.",
            path.display(),
            before + 1
        )));
    }
    let Some(offset) = file.broken_at else { return Ok(()) };
    let broken = file.last_seq.or(before).map_or(1, |seq| seq + 1);
    match file.synced_behind {
        Some(synced) if synced >= broken && !planted::is(Defect::DamageTakenForTear) => Err(damaged(path, offset)),
        _ => {
            tracing::info!(
                target: "quorate::log",
                "{} ends with a torn write at offset {offset}, as a crash leaves it; truncating it.",
                path.display()
            );
            Ok(())
        }
    }
}

pub(super) fn damaged(path: &Path, offset: usize) -> Failure {
    corrupt(format!("{} is damaged at offset {offset}.", path.display()))
}

fn examine(data: &[u8], seq: u64, group: u64) -> Found {
    let mut found = Found::default();
    let mut at = 0;
    if file_header(data) {
        at = FILE_HEADER;
        while let Some(batch) = batch(data, at, seq, group) {
            found.first_seq = found.first_seq.or(Some(batch.marks.seq));
            found.last_seq = Some(batch.marks.seq);
            found.starts.push((batch.marks.seq, at));
            found.synced = found.synced.max(batch.marks.synced);
            if let Some(tail) = batch.marks.tail {
                let (first, most) = found.tails.unwrap_or((tail.index, 0));
                found.tails = Some((first, most.max(tail.index)));
            }
            at += batch.len;
            found.end = at;
        }
    }
    if at == data.len() && at > 0 {
        return found;
    }
    found.broken_at = Some(at);
    found.synced_behind = synced_behind(data, at, seq, group);
    found
}

fn file_header(data: &[u8]) -> bool {
    data.starts_with(MAGIC)
        && number(data, MAGIC.len()) == Some(VERSION)
        && number(data, MAGIC.len() + 8) == Some(NO_ALIGNMENT)
}

/// raft-engine would accept such a file, and abort the process if the alignment is wrong.
fn foreign_header(data: &[u8]) -> bool {
    data.starts_with(MAGIC) && !file_header(data)
}

fn synced_behind(data: &[u8], from: usize, seq: u64, group: u64) -> Option<u64> {
    let mut newest = None;
    let mut at = from + 1;
    while at + BATCH_HEADER <= data.len() {
        match batch(data, at, seq, group) {
            Some(batch) => {
                newest = newest.max(Some(batch.marks.synced));
                at += batch.len;
            }
            None => at += 1,
        }
    }
    newest
}

/// The batch at `at`, if it is intact.
pub(super) fn batch(data: &[u8], at: usize, seq: u64, group: u64) -> Option<Batch> {
    let head = number(data, at)?;
    let (len, compression) = ((head >> 8) as usize, head as u8);
    if compression != 0 || len <= BATCH_HEADER + CHECKSUM || len > data.len() - at {
        return None;
    }
    let footer = usize::try_from(number(data, at + 8)?).ok()?;
    if footer < BATCH_HEADER || footer + CHECKSUM >= len {
        return None;
    }
    let items = checked(&data[at + footer..at + len], seq as u32)?;
    if footer > BATCH_HEADER {
        checked(&data[at + BATCH_HEADER..at + footer], 0)?;
    }
    Some(Batch { len, footer, marks: find_marks(items, group)? })
}

/// `data` without the checksum at its end, if that is correct.
fn checked(data: &[u8], signature: u32) -> Option<&[u8]> {
    let (content, checksum) = data.split_at_checked(data.len().checked_sub(CHECKSUM)?)?;
    let stored = u32::from_le_bytes(checksum.try_into().ok()?) ^ signature;
    (!content.is_empty() && crc32fast::hash(content) == stored).then_some(content)
}

fn number(data: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_be_bytes(data.get(at..at + 8)?.try_into().ok()?))
}

fn find_marks(items: &[u8], group: u64) -> Option<Marks> {
    let mut rest = Items(items);
    let mut found = None;
    for _ in 0..rest.varint()? {
        let of = rest.varint()?;
        match rest.byte()? {
            ENTRIES => rest.skip_entries()?,
            COMMAND => rest.skip_command()?,
            KEY_VALUE => {
                let (key, value) = rest.key_value()?;
                if of == group && key == marks::KEY {
                    found = Some(Marks::decode(value?).ok()?);
                }
            }
            _ => return None,
        }
    }
    found
}

/// Iterates over the items of a batch.
pub(super) struct Items<'a>(pub &'a [u8]);

impl<'a> Items<'a> {
    pub fn byte(&mut self) -> Option<u8> {
        let (byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*byte)
    }

    pub fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.varint()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(bytes)
    }

    fn skip_entries(&mut self) -> Option<()> {
        let count = self.varint()?;
        if count > 0 {
            self.varint()?;
        }
        for _ in 0..count {
            self.varint()?;
        }
        Some(())
    }

    fn skip_command(&mut self) -> Option<()> {
        if self.byte()? == COMPACT {
            self.varint()?;
        }
        Some(())
    }

    pub fn key_value(&mut self) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        let kind = self.byte()?;
        let key = self.bytes()?;
        Some((key, if kind == PUT { Some(self.bytes()?) } else { None }))
    }
}
