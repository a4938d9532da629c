//! The temporary file of an undo log ([`crate::kv::state::undo`]). It takes single values, and runs: whole records in
//! the order of the walk, of which only the next one is in memory.

use std::fs::{self, File};
use std::io::{self, BufWriter, Seek, SeekFrom, Write};
use std::path::Path;

use quorate_base::runtime::platform::FileExt;

use crate::kv::record::SharedBytes;

/// The name that the file has for a moment.
const NAME: &str = "undo";
/// A record of a run begins with the length of its key, and the position and length of its value. The key follows, and
/// then the value unless that was in the file already.
const HEADER_BYTES: u64 = 24;
/// The position of the value of a key that did not exist.
const ABSENT: u64 = u64::MAX;

/// The previous value of a key.
pub enum Former {
    Held(Option<SharedBytes>),
    Spilled { at: u64, len: usize },
}

impl Former {
    /// The length of the value.
    pub fn bytes(&self) -> usize {
        match self {
            Former::Held(stored) => stored.as_ref().map_or(0, |stored| stored.len()),
            Former::Spilled { len, .. } => *len,
        }
    }
}

/// The records of a run that have not been taken yet.
pub struct Run {
    /// The first of them.
    pub head: (SharedBytes, Former),
    /// Where the others are.
    from: u64,
    end: u64,
}

pub struct UndoFile {
    file: File,
    len: u64,
}

impl UndoFile {
    pub fn create(dir: &Path) -> io::Result<UndoFile> {
        let path = dir.join(NAME);
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        fs::remove_file(path).map(|()| UndoFile { file, len: 0 })
    }

    pub fn write_value(&mut self, stored: &[u8]) -> io::Result<Former> {
        let at = self.len;
        let len = stored.len();
        self.file.write_all_at(stored, at)?;
        self.len += len as u64;
        Ok(Former::Spilled { at, len })
    }

    /// `None` if there are no `records`.
    pub fn write_run(&mut self, records: impl Iterator<Item = (SharedBytes, Former)>) -> io::Result<Option<Run>> {
        let from = self.len;
        let mut out = BufWriter::with_capacity(64 << 10, &self.file);
        out.seek(SeekFrom::Start(from))?;
        for (key, former) in records {
            let after_key = self.len + HEADER_BYTES + key.len() as u64;
            let (at, value): (u64, &[u8]) = match &former {
                Former::Held(Some(stored)) => (after_key, &stored[..]),
                Former::Held(None) => (ABSENT, &[]),
                Former::Spilled { at, .. } => (*at, &[]),
            };
            let header = [key.len() as u64, at, former.bytes() as u64].map(u64::to_le_bytes);
            [header.as_flattened(), &key[..], value].into_iter().try_for_each(|part| out.write_all(part))?;
            self.len = after_key + value.len() as u64;
        }
        out.flush()?;
        drop(out);
        self.run_at(from, self.len)
    }

    /// What is left of `run` after its head.
    pub fn rest_of(&self, run: &Run) -> io::Result<Option<Run>> {
        self.run_at(run.from, run.end)
    }

    fn run_at(&self, from: u64, end: u64) -> io::Result<Option<Run>> {
        if from == end {
            return Ok(None);
        }
        let mut header = [[0; 8]; 3];
        self.file.read_exact_at(header.as_flattened_mut(), from)?;
        let [key_len, at, len] = header.map(u64::from_le_bytes);
        let key = self.read(from + HEADER_BYTES, key_len as usize)?;
        let after_key = from + HEADER_BYTES + key_len;
        let former = if at == ABSENT { Former::Held(None) } else { Former::Spilled { at, len: len as usize } };
        Ok(Some(Run { head: (key, former), from: after_key + if at == after_key { len } else { 0 }, end }))
    }

    pub fn read(&self, at: u64, len: usize) -> io::Result<SharedBytes> {
        let mut bytes = vec![0; len];
        self.file.read_exact_at(&mut bytes, at).map(|()| bytes.into())
    }
}
