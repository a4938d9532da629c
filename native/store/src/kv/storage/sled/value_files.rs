//! The format of the files that hold large values (see [`super::values`]), and reading them.
//!
//! ```text
//! file    := entry*                                       named by its number
//! entry   := crc32 u32 of the rest · key length u32 · value length u32 · key · value
//! pointer := offset u32 · length of the entry u32 · file u56      what sled stores in place of the value
//! ```

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Buf;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{KEY_BYTES_MAX, STORED_BYTES_MAX};
use quorate_base::runtime::platform::FileExt;

use crate::kv::record::{DATA, HEADER_BYTES, STATE_END, SharedBytes};

/// The directory of these files, beside sled's own.
pub const NAME: &str = "values";
const HEAD_BYTES: usize = 12;
/// Shorter than any record of the replicated state, so the two cannot be confused.
const POINTER_BYTES: usize = HEADER_BYTES - 1;
const ENTRY_BYTES_MAX: usize = STORED_BYTES_MAX + 2 * KEY_BYTES_MAX;
/// Files that a store keeps open for reading.
const OPEN_FILES_MAX: usize = 64;

/// Whether `key` is part of the replicated state. The others are few, and stay in sled.
pub fn may_have_pointer(key: &[u8]) -> bool {
    key.first().is_some_and(|space| (DATA..STATE_END).contains(space))
}

/// Where an entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pointer {
    pub file: u64,
    pub offset: u32,
    pub len: u32,
}

impl Pointer {
    /// What sled has `stored` under `key`, if it is a pointer.
    pub fn parse(key: &[u8], mut stored: &[u8]) -> Option<Pointer> {
        (stored.len() == POINTER_BYTES && may_have_pointer(key)).then(|| {
            let offset = stored.get_u32_le();
            let len = stored.get_u32_le();
            Pointer { file: stored.get_uint_le(stored.len()), offset, len }
        })
    }

    pub fn store(self) -> SharedBytes {
        let packed = u128::from(self.offset) | u128::from(self.len) << 32 | u128::from(self.file) << 64;
        SharedBytes::from(&packed.to_le_bytes()[..POINTER_BYTES])
    }
}

/// Writes one entry, and returns its length.
pub fn write_entry(out: &mut impl Write, key: &[u8], value: &[u8]) -> io::Result<u32> {
    let key_len = (key.len() as u32).to_le_bytes();
    let value_len = (value.len() as u32).to_le_bytes();
    let parts = [&key_len[..], &value_len[..], key, value];
    let mut sum = crc32fast::Hasher::new();
    parts.iter().for_each(|part| sum.update(part));
    out.write_all(&sum.finalize().to_le_bytes())?;
    parts.iter().try_for_each(|part| out.write_all(part))?;
    Ok((HEAD_BYTES + key.len() + value.len()) as u32)
}

/// The value in `entry`, if that is intact and belongs to `key`.
fn value_of<'a>(entry: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    let (sum, mut rest) = entry.split_first_chunk().filter(|_| entry.len() >= HEAD_BYTES)?;
    let intact = u32::from_le_bytes(*sum) == crc32fast::hash(rest);
    let key_len = rest.get_u32_le();
    let _value_len = rest.get_u32_le();
    rest.strip_prefix(key).filter(|_| intact && key_len as usize == key.len())
}

/// The read side of the files, for any thread.
pub struct ValueFiles {
    pub dir: PathBuf,
    open: Mutex<HashMap<u64, Arc<File>>>,
    open_max: usize,
}

impl ValueFiles {
    /// The files of the sled database in `dir`, which is one of so many `shares` of a store.
    pub fn new(dir: &Path, shares: u64) -> ValueFiles {
        ValueFiles { dir: dir.join(NAME), open: Mutex::default(), open_max: (OPEN_FILES_MAX / shares as usize).max(1) }
    }

    pub fn path(&self, file: u64) -> PathBuf {
        self.dir.join(file.to_string())
    }

    /// The value of `key`; `None` if the file is gone. Fails with `Corrupt`, `Io`.
    pub fn read(&self, key: &[u8], pointer: Pointer) -> Result<Option<SharedBytes>, Failure> {
        let mut entry = vec![0; (pointer.len as usize).min(ENTRY_BYTES_MAX)];
        match self.open(pointer.file).and_then(|file| file.read_exact_at(&mut entry, pointer.offset.into())) {
            Ok(()) => value_of(&entry, key).map(|value| Some(value.into())).ok_or_else(|| self.damaged(pointer.file)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(self.damaged(pointer.file)),
            Err(error) => Err(self.unreadable(pointer.file, &error)),
        }
    }

    /// The keys of the entries in `file`, up to the first that a crash has left incomplete. Fails with `Corrupt`, `Io`.
    pub fn entries(&self, file: u64) -> Result<Vec<(SharedBytes, Pointer)>, Failure> {
        let list = || -> io::Result<_> {
            let mut input = BufReader::new(File::open(self.path(file))?);
            let end = input.get_ref().metadata()?.len();
            let mut offset = 0;
            let mut entries = Vec::new();
            while offset + HEAD_BYTES as u64 <= end {
                let mut head = [0; HEAD_BYTES];
                input.read_exact(&mut head)?;
                let mut lengths = &head[4..];
                let key_len = lengths.get_u32_le();
                let value_len = lengths.get_u32_le();
                let len = HEAD_BYTES as u64 + u64::from(key_len) + u64::from(value_len);
                if key_len == 0 || offset + len > end {
                    break;
                }
                let mut key = vec![0; key_len as usize];
                input.read_exact(&mut key)?;
                input.seek_relative(value_len.into())?;
                entries.push((SharedBytes::from(key), Pointer { file, offset: offset as u32, len: len as u32 }));
                offset += len;
            }
            Ok(entries)
        };
        list().map_err(|error| match error.kind() {
            ErrorKind::NotFound => self.damaged(file),
            _ => self.unreadable(file, &error),
        })
    }

    /// Deletes `file`. Its space is free once the reads in progress have ended.
    pub fn remove(&self, file: u64) -> io::Result<()> {
        let removed = fs::remove_file(self.path(file));
        self.open.lock().remove(&file);
        removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    pub fn damaged(&self, file: u64) -> Failure {
        Failure::new(Code::Corrupt, format!("The store's file {} is damaged or missing.", self.path(file).display()))
    }

    fn unreadable(&self, file: u64, error: &io::Error) -> Failure {
        Failure::io(format!("Reading {}", self.path(file).display()), error)
    }

    /// Opens with the lock held, so that no deleted file stays in the map.
    fn open(&self, number: u64) -> io::Result<Arc<File>> {
        let mut open = self.open.lock();
        if let Some(file) = open.get(&number) {
            return Ok(file.clone());
        }
        if let Some(any) = open.keys().next().copied().filter(|_| open.len() >= self.open_max) {
            open.remove(&any);
        }
        let file = Arc::new(File::open(self.path(number))?);
        open.insert(number, file.clone());
        Ok(file)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_damaged_or_cut_anywhere_gives_no_wrong_value() {
        let dir = tempfile::tempdir().unwrap();
        let files = ValueFiles::new(dir.path(), 1);
        fs::create_dir(&files.dir).unwrap();
        let file = 1 << 40;
        let mut whole = Vec::new();
        let mut written = Vec::new();
        for (key, value) in [("da", "first"), ("dbb", "second")] {
            let offset = whole.len() as u32;
            let len = write_entry(&mut whole, key.as_bytes(), value.as_bytes()).unwrap();
            written.push((SharedBytes::from(key), Pointer { file, offset, len }, SharedBytes::from(value)));
        }
        let readable = |content: &[u8]| {
            fs::write(files.path(file), content).unwrap();
            assert!(files.entries(file).unwrap().len() <= written.len());
            let mut intact = 0;
            for (key, pointer, value) in &written {
                assert_eq!(Pointer::parse(key, &pointer.store()), Some(*pointer));
                match files.read(key, *pointer) {
                    Ok(found) => assert!(found.as_ref() == Some(value)),
                    Err(failure) => {
                        assert_eq!(failure.code, Code::Corrupt);
                        continue;
                    }
                }
                intact += 1;
            }
            intact
        };
        assert_eq!(readable(&whole), 2);
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x80;
            assert_eq!(readable(&damaged), 1, "byte {at}");
            assert!(readable(&whole[..at]) < 2, "cut at {at}");
        }
    }
}
