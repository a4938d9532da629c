//! Keeps large values out of sled, which stores only pointers to them.
//!
//! sled splits a page by its number of keys, never by its size, and rewrites it after every ten changes. It stores a
//! page over 128 KiB as a blob file, and its cache then counts only the few bytes of the file's name, so it never
//! evicts it. With large values in sled, memory would grow with the data, and small writes would rewrite their
//! neighbours.
//!
//! Values are appended to small files instead. A file is deleted as soon as nothing points to it. Once half of it is
//! garbage, the rest is appended again. The sizes of the live entries are counted when the store opens, or taken from a
//! file that the seal covers:
//!
//! ```text
//! live := (file u64 · live bytes u64)*
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::sync::Arc;

use bytes::Buf;
use quorate_base::runtime::platform::sync_dir;

use super::value_files::{Pointer, ValueFiles, may_have_pointer, write_entry};
use crate::kv::record::{Meta, Phase, REVISION_MAX};
use crate::kv::storage::interface::Change;

/// Records up to this size stay in sled.
const INLINE_BYTES_MAX: usize = 512;
/// A file takes no further entry beyond this size.
pub const FILE_BYTES: u64 = 4 << 20;
/// The file that is being written is not worth replacing for less garbage than this.
const GARBAGE_BYTES_MIN: u64 = 1 << 20;
const BUFFER_BYTES: usize = 64 << 10;
const LIVE: &str = "live";

/// Whether this record does not belong in sled.
pub fn is_large(key: &[u8], stored: &[u8]) -> bool {
    stored.len() > INLINE_BYTES_MAX && may_have_pointer(key)
}

/// Reverses [`Values::flag`].
pub fn unflag(meta: Meta) -> Meta {
    match meta.revision > REVISION_MAX {
        true => Meta { phase: Phase::Ready, revision: meta.revision & REVISION_MAX, ..meta },
        false => meta,
    }
}

#[derive(Clone, Copy, Default)]
struct Usage {
    len: u64,
    /// The size of the entries that sled points to.
    live: u64,
}

/// The write side of the files. After a failed write, call [`Values::close_file`] or drop it.
pub struct Values {
    files: Arc<ValueFiles>,
    usage: BTreeMap<u64, Usage>,
    /// The highest number of a file.
    last: u64,
    /// That file, while it takes entries. One from an earlier run never does, since its end may be torn.
    writing: Option<BufWriter<File>>,
    unsynced: bool,
}

impl Values {
    /// Lists the files. None counts as live yet.
    pub fn open(files: Arc<ValueFiles>) -> io::Result<Values> {
        let mut usage = BTreeMap::new();
        if files.dir.try_exists()? {
            for item in fs::read_dir(&files.dir)? {
                let item = item?;
                if let Some(number) = item.file_name().to_str().and_then(|name| name.parse::<u64>().ok()) {
                    usage.insert(number, Usage { len: item.metadata()?.len(), live: 0 });
                }
            }
        }
        let last = usage.keys().next_back().copied().unwrap_or(0);
        Ok(Values { files, usage, last, writing: None, unsynced: false })
    }

    /// The metadata to store. Releases before 0.5.0 cannot follow pointers, so a store that may have some looks half
    /// installed to them: after a rollback, they replace it from the snapshot and the log.
    pub fn flag(&self, meta: Meta) -> Meta {
        match self.usage.is_empty() {
            true => meta,
            false => Meta { phase: Phase::Installing, revision: meta.revision | !REVISION_MAX, ..meta },
        }
    }

    /// Appends the large values of `changes`, and returns the changes with pointers in their place.
    pub fn separate<'a>(&mut self, changes: &'a [Change]) -> io::Result<Cow<'a, [Change]>> {
        let mut separated = Cow::Borrowed(changes);
        for (at, (key, stored)) in changes.iter().enumerate() {
            if let Some(stored) = stored.as_ref().filter(|stored| is_large(key, stored)) {
                separated.to_mut()[at].1 = Some(self.append(key, stored)?.store());
            }
        }
        self.writing.as_mut().map_or(Ok(()), Write::flush)?;
        Ok(separated)
    }

    /// The entry is durable after [`Values::sync`].
    pub fn append(&mut self, key: &[u8], value: &[u8]) -> io::Result<Pointer> {
        if self.writing.is_some() && self.usage.get(&self.last).is_some_and(|usage| usage.len >= FILE_BYTES) {
            self.sync()?;
            self.close_file();
        }
        let out = match self.writing.take() {
            Some(out) => out,
            None => self.create()?,
        };
        self.unsynced = true;
        let len = write_entry(self.writing.insert(out), key, value)?;
        let usage = self.usage.entry(self.last).or_default();
        let pointer = Pointer { file: self.last, offset: usage.len as u32, len };
        usage.len += u64::from(len);
        Ok(pointer)
    }

    fn create(&mut self) -> io::Result<BufWriter<File>> {
        match fs::create_dir(&self.files.dir) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            created => created.and_then(|()| sync_dir(&self.files.dir.join("..")))?,
        }
        self.last += 1;
        let file = File::create_new(self.files.path(self.last))?;
        self.usage.insert(self.last, Usage::default());
        sync_dir(&self.files.dir)?;
        Ok(BufWriter::with_capacity(BUFFER_BYTES, file))
    }

    /// Makes all entries durable.
    pub fn sync(&mut self) -> io::Result<()> {
        if let Some(out) = self.writing.as_mut().filter(|_| self.unsynced) {
            out.flush()?;
            out.get_ref().sync_data()?;
        }
        self.unsynced = false;
        Ok(())
    }

    /// Makes the next entry begin a new file.
    pub fn close_file(&mut self) {
        self.writing = None;
    }

    /// Records that sled has replaced `old` by `new` under `key`.
    pub fn replaced(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        for (stored, sign) in [(new, 1), (old, -1)] {
            if let Some(pointer) = stored.and_then(|stored| Pointer::parse(key, stored))
                && let Some(usage) = self.usage.get_mut(&pointer.file)
            {
                usage.live = usage.live.saturating_add_signed(sign * i64::from(pointer.len));
            }
        }
    }

    /// Files that are at least half garbage, the emptiest first, until their live entries add up to `bytes`. They take
    /// no further entries.
    pub fn sparse(&mut self, bytes: u64) -> Vec<u64> {
        let writing = self.writing.as_ref().map(|_| self.last);
        let is_sparse = |(number, usage): &(u64, Usage)| {
            let least = if writing == Some(*number) { GARBAGE_BYTES_MIN } else { 0 };
            usage.len.saturating_sub(usage.live) >= usage.live.max(least)
        };
        let mut sparse: Vec<_> = self.usage.iter().map(|(number, usage)| (*number, *usage)).filter(is_sparse).collect();
        sparse.sort_by_key(|(_, usage)| usage.live);
        let mut chosen = Vec::new();
        let mut live = 0;
        for (number, usage) in sparse {
            if live < bytes {
                chosen.push(number);
                live += usage.live;
            }
        }
        if writing.is_some_and(|number| chosen.contains(&number)) {
            self.close_file();
        }
        chosen
    }

    /// The files that nothing points to.
    pub fn unused(&self) -> Vec<u64> {
        self.usage.iter().filter(|(_, usage)| usage.live == 0).map(|(number, _)| *number).collect()
    }

    /// Deletes the files that nothing points to. What sled has now must be durable.
    pub fn remove_unused(&mut self) -> io::Result<()> {
        for number in self.unused() {
            if number == self.last {
                self.close_file();
            }
            self.files.remove(number)?;
            self.usage.remove(&number);
        }
        Ok(())
    }

    /// Saves the live sizes for [`Values::restore_counts`].
    pub fn save_counts(&self) -> io::Result<()> {
        let words = self.usage.iter().flat_map(|(number, usage)| [*number, usage.live]);
        let saved: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        if saved.is_empty() { Ok(()) } else { fs::write(self.files.dir.join(LIVE), saved) }
    }

    /// Takes the saved live sizes if the store was `sealed`. Otherwise returns false: they are zero, and every record
    /// must be passed to [`Values::replaced`].
    pub fn restore_counts(&mut self, sealed: bool) -> io::Result<bool> {
        let path = self.files.dir.join(LIVE);
        let saved = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            saved => saved.and_then(|saved| fs::remove_file(&path).map(|()| saved))?,
        };
        let (pairs, _) = saved.as_chunks::<16>();
        let pairs = pairs.iter().map(|pair| pair.as_slice()).map(|mut pair| (pair.get_u64_le(), pair.get_u64_le()));
        let saved: BTreeMap<u64, u64> = pairs.collect();
        let valid = sealed && saved.keys().eq(self.usage.keys());
        for (number, usage) in &mut self.usage {
            usage.live = saved.get(number).copied().filter(|_| valid).unwrap_or(0);
        }
        Ok(valid)
    }
}
