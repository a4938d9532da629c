//! Adds to sled what it lacks: large atomic batches, and durability.
//!
//! sled 0.34's `flush` is `sync_file_range` (sled#1452), which syncs neither the disk's cache nor the file's
//! metadata, and its blob files (nodes over about 128 KiB) are never synced at all. [`Sled::sync_data`] does both.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::UNWRITTEN_SMALL_BYTES_MAX;
use quorate_base::runtime::platform::{open_to_sync, sync_dir};

use super::cache::Cache;
use super::database::{Database, check_few_kept, check_not_kept, sled_failure};
use super::journal::{Journal, Journaled};
use super::mark::DurableMark;
use super::seal;
use super::value_files::ValueFiles;
use super::values::{FILE_BYTES, Values, unflag};
use crate::kv::record::{META, Meta, Phase};
use crate::kv::storage::interface::{ALL, Change, Check, Engine, Pause, Reader};
use crate::kv::storage::verify::Tally;

/// How many keys of a layer are written without a pause.
const LAYER_PART: usize = 128;
const LOAD_BYTES: usize = 2 << 20;

/// An open sled database and the files that it consists of.
pub struct Sled {
    pub(super) db: Arc<Database>,
    dir: PathBuf,
    file: File,
    mark: DurableMark,
    pub(super) journal: Journal,
    values: Values,
    /// Layers written so far.
    batches: u64,
    /// Blob files already synced, and how often: see [`Sled::sync_blobs`].
    blobs: HashMap<OsString, u8>,
}

impl Engine for Sled {
    fn reader(&self) -> Arc<dyn Reader> {
        self.db.clone()
    }

    /// Writes key by key, the metadata last; after a crash [`Sled::finish_layers`] completes it. A single batch would
    /// block all reads and keep everything that it replaces in memory.
    fn write(&mut self, changes: &[Change], meta: &Meta, pause: Pause) -> Result<(), Failure> {
        let bytes: usize = changes.iter().filter_map(|(_, stored)| Some(stored.as_ref()?.len())).sum();
        let changes = self.values.separate(changes).map_err(|error| values_failure(&error))?;
        self.values.sync().map_err(|error| values_failure(&error))?;
        self.batches += 1;
        let written = self.journal.write(self.batches, &changes, meta);
        written.map_err(|error| Failure::io("Writing a layer's journal", &error))?;
        for part in changes.chunks(LAYER_PART) {
            let begun = Instant::now();
            self.put_all(part)?;
            if part.len() == LAYER_PART {
                pause(begun.elapsed(), part.len());
            }
        }
        self.end_layer(meta)?;
        // Enough to keep up with overwrites, but a mass deletion must not hold up the next layer for long.
        self.reclaim(bytes as u64 + 2 * FILE_BYTES)
    }

    /// Beyond its cache, sled reads a page for each that a layer changes, so larger layers cost less per change.
    fn layer_bytes(&self) -> usize {
        UNWRITTEN_SMALL_BYTES_MAX
    }

    fn load(&mut self, changes: &[Change]) -> Result<(), Failure> {
        let changes = self.values.separate(changes).map_err(|error| values_failure(&error))?;
        self.put_all(&changes)?;
        // sled's queue of writes has no limit.
        self.flush()
    }

    fn load_bytes(&self) -> usize {
        LOAD_BYTES
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        self.sync()?;
        let synced = self.mark.advance(self.batches);
        synced.map_err(|error| Failure::io(format!("Syncing {}", self.dir.display()), &error))
    }

    fn closing(&mut self, meta: &Meta) {
        match self.values.save_counts() {
            Ok(()) => self.db.seal_on_close(meta.bytes),
            Err(error) => tracing::warn!("Cannot seal the key-value store, so it will take longer to open: {error}"),
        }
    }
}

impl Sled {
    /// Creates a database that is to replace another. Each failed attempt may leak one, so their number is limited.
    pub fn create(dir: &Path, shares: u64) -> Result<(Sled, Meta), Failure> {
        check_few_kept()?;
        Sled::open(dir, shares, Check::Quick)
    }

    /// Opens or creates the database in `dir`, which must exist. Fails with `Locked`, `Corrupt`, `Io`, `Unavailable` or
    /// `Internal`; may panic.
    pub fn open(dir: &Path, shares: u64, check: Check) -> Result<(Sled, Meta), Failure> {
        let sealed = seal::take(dir).filter(|_| check == Check::Quick);
        let opened = Sled::open_files(dir, shares).and_then(|mut sled| sled.recover(sealed).map(|meta| (sled, meta)));
        opened.or_else(|failure| check_not_kept(dir).and(Err(failure)))
    }

    /// Opens the files without checking or completing them.
    pub(super) fn open_files(dir: &Path, shares: u64) -> Result<Sled, Failure> {
        let opening = format!("Opening {}", dir.display());
        let (cache, files) = (Cache::new(shares), Arc::new(ValueFiles::new(dir, shares)));
        let config = sled::Config::new().path(dir).cache_capacity(cache.capacity()).flush_every_ms(None);
        let db = Database::new(config.open().map_err(|error| sled_failure(&opening, &error))?, dir, cache, files);
        let io = |error| Failure::io(&opening, &error);
        let file = open_to_sync(&dir.join("db")).map_err(io)?;
        let mark = DurableMark::open(dir).map_err(io)?;
        let journal = Journal::open(dir).map_err(io)?;
        let values = Values::open(db.files.clone()).map_err(io)?;
        sync_dir(dir).map_err(io)?;
        Ok(Sled { db, dir: dir.to_owned(), file, mark, journal, values, batches: 0, blobs: HashMap::new() })
    }

    /// The metadata in sled, without the size of the records. Fails with `Corrupt` if sled has lost a newer one.
    pub(super) fn stored_meta(&self) -> Result<Meta, Failure> {
        let meta = unflag(self.db.get(META)?.map_or(Ok(Meta::default()), |stored| Meta::parse(&stored))?);
        if meta.batches < self.mark.batches() {
            let (found, durable) = (meta.batches, self.mark.batches());
            let message = format!("sled has lost durable changes (found batch {found}, expected {durable}).");
            return Err(Failure::new(Code::Corrupt, message));
        }
        Ok(meta)
    }

    /// Returns the metadata. Reads every record, unless the store was `sealed` with this size.
    fn recover(&mut self, sealed: Option<u64>) -> Result<Meta, Failure> {
        let meta = self.stored_meta()?;
        self.batches = meta.batches;
        if meta.phase == Phase::Installing {
            return Ok(meta);
        }
        let meta = self.finish_layers(meta)?;
        let counted = self.values.restore_counts(sealed.is_some()).map_err(|error| values_failure(&error))?;
        let bytes = sealed.filter(|_| counted).map_or_else(|| self.verify(&meta), Ok)?;
        if !self.values.unused().is_empty() {
            // A killed process may have left the last pointers in the page cache only.
            self.sync()?;
            self.remove_unused()?;
        }
        Ok(Meta { bytes, ..meta })
    }

    /// Checks all records against `meta` and counts the live values. Returns the size of the records.
    fn verify(&mut self, meta: &Meta) -> Result<u64, Failure> {
        let mut tally = Tally::default();
        for item in self.db.raw_range(ALL.0, ALL.1) {
            let (key, stored) = item?;
            self.values.replaced(&key, None, Some(&stored[..]));
            self.db.resolve((key, stored))?.map_or(Ok(()), |(key, stored)| tally.add(&key, &stored))?;
        }
        tally.check(meta).map(|()| tally.bytes())
    }

    fn end_layer(&mut self, meta: &Meta) -> Result<(), Failure> {
        self.db.raw_put(META, &Some(self.values.flag(Meta { batches: self.batches, ..*meta }).store()))?;
        self.sync()
    }

    fn sync(&mut self) -> Result<(), Failure> {
        self.flush()?;
        self.sync_data().map_err(|error| Failure::io(format!("Syncing {}", self.dir.display()), &error))
    }

    fn put_all(&mut self, changes: &[Change]) -> Result<(), Failure> {
        for (key, stored) in changes {
            let old = self.db.raw_put(key, stored)?;
            self.values.replaced(key, old.as_deref(), stored.as_deref());
        }
        Ok(())
    }

    /// Deletes the files of large values that hold only garbage, and empties sparse ones by moving about `bytes` at
    /// most. That needs no journal, since both copies of a value are valid until its old file is deleted.
    fn reclaim(&mut self, bytes: u64) -> Result<(), Failure> {
        self.remove_unused()?;
        let sparse = self.values.sparse(bytes);
        if sparse.is_empty() {
            return Ok(());
        }
        match self.copy_live(&sparse) {
            Ok(moved) => {
                self.put_all(&moved).and_then(|()| self.sync())?;
                let unused = self.values.unused();
                if let Some(file) = sparse.iter().find(|file| !unused.contains(file)) {
                    return Err(self.db.files.damaged(*file));
                }
            }
            // A full disk must not fail the deletes that would free it.
            Err(failure) if failure.code == Code::Io => {
                tracing::debug!("The space of deleted values was not reclaimed yet: {failure}");
                self.values.close_file();
            }
            Err(failure) => return Err(failure),
        }
        self.remove_unused()
    }

    /// Appends the live values of `files` durably, and returns their new pointers.
    fn copy_live(&mut self, files: &[u64]) -> Result<Vec<Change>, Failure> {
        let mut moved = Vec::new();
        for file in files {
            for (key, pointer) in self.db.files.entries(*file)? {
                if self.db.raw_get(&key)? == Some(pointer.store()) {
                    let value = self.db.files.read(&key, pointer)?.ok_or_else(|| self.db.files.damaged(*file))?;
                    let copy = self.values.append(&key, &value).map_err(|error| values_failure(&error))?;
                    moved.push((key, Some(copy.store())));
                }
            }
        }
        self.values.sync().map_err(|error| values_failure(&error))?;
        Ok(moved)
    }

    fn remove_unused(&mut self) -> Result<(), Failure> {
        self.values.remove_unused().map_err(|error| values_failure(&error))
    }

    /// Rewrites the layers in the journal that are newer than `meta`, because sled may have only a part of them.
    /// Returns the metadata after them.
    fn finish_layers(&mut self, mut meta: Meta) -> Result<Meta, Failure> {
        while let Some(Journaled { meta: next, changes }) = self.journal.read(self.batches + 1)? {
            self.batches += 1;
            self.put_all(&changes)?;
            self.end_layer(&next)?;
            meta = Meta { batches: self.batches, ..next };
        }
        let forgotten = [1, 2].into_iter().try_for_each(|more| self.journal.forget(self.batches + more));
        forgotten.map_err(|error| Failure::io("Emptying the journal", &error))?;
        Ok(meta)
    }

    fn flush(&self) -> Result<(), Failure> {
        self.db.check()?;
        self.db.flush().map(drop).map_err(|error| self.db.write_failure("Flushing", &error))
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.sync_blobs()?;
        self.file.sync_data()
    }

    /// Syncs new blob files and their directory. A file may still be growing when it is first seen (a read that splits
    /// a node writes, too); the flush before the next sync has waited for it, so each file is synced twice.
    fn sync_blobs(&mut self) -> io::Result<()> {
        let dir = self.dir.join("blobs");
        let mut present = HashMap::new();
        let mut any = false;
        for item in fs::read_dir(&dir)? {
            let name = item?.file_name();
            let synced = self.blobs.get(&name).copied().unwrap_or(0);
            if synced < 2 && !sync_if_there(&dir.join(&name))? {
                continue;
            }
            any |= synced < 2;
            present.insert(name, (synced + 1).min(2));
        }
        self.blobs = present;
        if any { sync_dir(&dir) } else { Ok(()) }
    }
}

/// False when sled has removed the file in the meantime.
fn sync_if_there(path: &Path) -> io::Result<bool> {
    match open_to_sync(path) {
        Ok(file) => file.sync_all().map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn values_failure(error: &io::Error) -> Failure {
    Failure::io("Writing the store's files of large values", error)
}
