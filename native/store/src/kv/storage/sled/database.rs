//! Opens and closes sled.
//!
//! Dropping sled's last handle writes everything in memory and waits for that. After a blob file (a node over about
//! 128 KiB) could not be written, as on a full disk, sled 0.34 still counts that write as pending and would wait for
//! ever, holding a lock that every sled instance of the process needs (`concurrency_control`). Such a database is
//! never dropped: it keeps some memory and the lock of its directory until the process ends.

use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::KEPT_DATABASES_MAX;
use quorate_base::runtime::panics::os_error_in;
use quorate_base::runtime::platform;
use sled::{Batch, Db, Error};

use super::cache::{Cache, PAGE_RECORDS};
use super::descending::Descending;
use super::seal;
use super::value_files::{Pointer, ValueFiles};
use crate::kv::record::SharedBytes;
use crate::kv::storage::interface::{Entries, Order, Reader, Snapshot, Stored};

/// The databases that this process never drops, by [`identity`].
static KEPT: Mutex<Vec<Option<platform::FileIdentity>>> = Mutex::new(Vec::new());

/// A [`Failure`] with the action (`doing`) during which sled reported `error`. It quotes none of sled's free text,
/// which could contain keys and values.
pub fn sled_failure(doing: &str, error: &sled::Error) -> Failure {
    let (code, cause) = match error {
        sled::Error::Io(error) => match io_code(error) {
            Code::Locked => (Code::Locked, "the store is in use. Stop the server that has it open".into()),
            code => (code, io_cause(error)),
        },
        sled::Error::Corruption { at: Some(at), .. } => (Code::Corrupt, format!("sled found damaged data at {at}")),
        sled::Error::Corruption { .. } => (Code::Corrupt, "sled found damaged data".into()),
        sled::Error::Unsupported(_) => (Code::Internal, "sled does not support these files or this request".into()),
        _ => (Code::Internal, "sled reported an internal error".into()),
    };
    Failure::new(code, format!("{doing}: {cause}."))
}

/// The operating system's reason for `error`. When sled repeats an error, it keeps only the kind and the `Debug` text.
fn io_cause(error: &io::Error) -> String {
    let system = error.raw_os_error().map(io::Error::from_raw_os_error).or_else(|| os_error_in(&format!("{error}")));
    system.map_or_else(|| format!("sled reported an I/O error ({})", error.kind()), |system| system.to_string())
}

/// sled reports damage as errors of kind `Other`, and lost files as missing ones; all other errors come from the disk
/// or the file system.
fn io_code(error: &io::Error) -> Code {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, Other, UnexpectedEof};
    match error.kind() {
        Other if error.to_string().contains("could not acquire lock") => Code::Locked,
        Other | NotFound | UnexpectedEof | InvalidData | InvalidInput => Code::Corrupt,
        _ => Code::Io,
    }
}

/// The device and inode of the main file in `dir`. Its path is reused when a store is set aside.
fn identity(dir: &Path) -> Option<platform::FileIdentity> {
    platform::identity(&dir.join("db")).ok()
}

/// The main file of the database in `dir`, if this process can never close it.
pub fn kept_file(dir: &Path) -> Option<PathBuf> {
    identity(dir).filter(|identity| KEPT.lock().contains(&Some(*identity))).map(|_| dir.join("db"))
}

/// Deletes the index snapshots that sled could not finish, as on a full disk. It would read them, and report damage.
pub fn remove_unfinished(dir: &Path) -> io::Result<()> {
    std::fs::read_dir(dir)?.try_for_each(|item| {
        let path = item?.path();
        if path.extension().is_some_and(|ending| ending == "generating") { std::fs::remove_file(path) } else { Ok(()) }
    })
}

/// Fails with `Corrupt` if this process can never close the database in `dir`, so that it is replaced, or with
/// `Unavailable` after too many of those.
pub fn check_not_kept(dir: &Path) -> Result<(), Failure> {
    if kept_file(dir).is_none() {
        return Ok(());
    }
    check_few_kept()?;
    Err(Failure::new(Code::Corrupt, "sled could not write part of the store and cannot close it."))
}

/// Fails with `Unavailable` if this process holds too many databases that it can never close.
pub fn check_few_kept() -> Result<(), Failure> {
    if KEPT.lock().len() > KEPT_DATABASES_MAX {
        let message = "sled failed too often. Restart this process to free the memory that sled still holds.";
        return Err(Failure::new(Code::Unavailable, message));
    }
    Ok(())
}

/// An open database; derefs to sled's own handle.
pub struct Database {
    db: Db,
    /// Declared after it, and so dropped after it.
    last: Last,
    cache: Cache,
    pub files: Arc<ValueFiles>,
}

impl Database {
    pub fn new(db: Db, dir: &Path, cache: Cache, files: Arc<ValueFiles>) -> Arc<Database> {
        let (doubtful, intact) = Default::default();
        let last = Last { db: Some(db.clone()), dir: dir.to_owned(), doubtful, intact };
        Arc::new(Database { db, last, cache, files })
    }

    /// What sled has under `key`, which may be a pointer.
    pub fn raw_get(&self, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        let failed = |error| self.read_failure("Reading an entry", &error);
        let stored = self.db.get(key).map_err(failed)?;
        self.cache.accessed(&self.db, key, stored.as_deref().unwrap_or_default(), PAGE_RECORDS).map_err(failed)?;
        Ok(stored)
    }

    /// The same for `from..end`, ascending.
    pub fn raw_range(&self, from: &[u8], end: &[u8]) -> Entries<'_> {
        // The first record costs a page of its own.
        let mut records = PAGE_RECORDS;
        Box::new(self.db.range(from..end).map(move |item| {
            let failed = |error| self.read_failure("Reading the store", &error);
            let (key, stored) = item.map_err(failed)?;
            self.cache.accessed(&self.db, &key, &stored, std::mem::replace(&mut records, 1)).map_err(failed)?;
            Ok((key, stored))
        }))
    }

    /// Sets or deletes `key`, and returns what sled had.
    pub fn raw_put(&self, key: &[u8], stored: &Option<SharedBytes>) -> Result<Option<SharedBytes>, Failure> {
        let failed = |error| self.write_failure("Writing a layer", &error);
        let old = stored.as_ref().map_or_else(|| self.db.remove(key), |stored| self.db.insert(key, stored));
        let old = old.map_err(failed)?;
        let sample = stored.as_deref().or(old.as_deref()).unwrap_or_default();
        self.cache.accessed(&self.db, key, sample, PAGE_RECORDS).map_err(failed)?;
        Ok(old)
    }

    /// A record of sled with its value in place of a pointer; `None` if it has been deleted since.
    pub fn resolve(&self, (key, stored): Stored) -> Result<Option<Stored>, Failure> {
        Ok(self.follow(&key, stored)?.map(|value| (key, value)))
    }

    fn follow(&self, key: &[u8], mut stored: SharedBytes) -> Result<Option<SharedBytes>, Failure> {
        while let Some(pointer) = Pointer::parse(key, &stored) {
            if let Some(value) = self.files.read(key, pointer)? {
                return Ok(Some(value));
            }
            // The writer deletes a file only after it has replaced all pointers to it.
            match self.raw_get(key)? {
                Some(newer) if newer == stored => return Err(self.files.damaged(pointer.file)),
                Some(newer) => stored = newer,
                None => return Ok(None),
            }
        }
        Ok(Some(stored))
    }

    /// The data is intact and has this size: seal the files when sled closes.
    pub fn seal_on_close(&self, record_bytes: u64) {
        *self.last.intact.lock() = Some(record_bytes);
    }

    /// Converts an error that sled reported while `doing` a read. A read that splits a node writes, too.
    pub fn read_failure(&self, doing: &str, error: &Error) -> Failure {
        use ErrorKind::{FileTooLarge, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        let wrote = matches!(error, Error::Io(error) if
            matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem | FileTooLarge));
        self.doubt(wrote);
        sled_failure(doing, error)
    }

    /// Converts an error that sled reported while `doing` a write.
    pub fn write_failure(&self, doing: &str, error: &Error) -> Failure {
        self.doubt(matches!(error, Error::Io(_)));
        sled_failure(doing, error)
    }

    /// Call this before making sled wait for its writes: after a failed write that could take for ever. Fails with
    /// `Io`.
    pub fn check(&self) -> Result<(), Failure> {
        match self.last.doubtful.load(Ordering::Acquire) {
            false => Ok(()),
            true => Err(Failure::new(Code::Io, "sled could not write part of the store.")),
        }
    }

    fn doubt(&self, doubtful: bool) {
        self.last.doubtful.fetch_or(doubtful, Ordering::AcqRel);
    }
}

impl Reader for Database {
    fn get(&self, key: &[u8]) -> Result<Option<SharedBytes>, Failure> {
        self.raw_get(key)?.map_or(Ok(None), |stored| self.follow(key, stored))
    }

    fn range(&self, from: &[u8], end: &[u8], order: Order) -> Entries<'_> {
        let raw: Entries<'_> = match order {
            Order::Ascending => self.raw_range(from, end),
            Order::Descending => Box::new(Descending::new(from, end, |from, end| self.raw_range(from, end))),
        };
        Box::new(raw.filter_map(|item| item.and_then(|record| self.resolve(record)).transpose()))
    }

    fn snapshot(self: Arc<Self>, _from: &[u8], _end: &[u8]) -> Option<Snapshot> {
        None
    }
}

impl Deref for Database {
    type Target = Db;

    fn deref(&self) -> &Db {
        &self.db
    }
}

/// Drops the last handle, or keeps it for ever.
struct Last {
    db: Option<Db>,
    dir: PathBuf,
    /// A write may have failed without sled knowing it.
    doubtful: AtomicBool,
    /// The size of the records, once they are known to be intact and final.
    intact: Mutex<Option<u64>>,
}

impl Drop for Last {
    fn drop(&mut self) {
        let Some(db) = self.db.take() else { return };
        if self.doubtful.load(Ordering::Acquire) && takes_writes(&db) {
            std::mem::forget(db);
            KEPT.lock().push(identity(&self.dir));
            return;
        }
        drop(db);
        if let Some(Err(error)) = self.intact.get_mut().map(|bytes| seal::write(&self.dir, bytes)) {
            tracing::warn!("Cannot write the seal of the key-value store, so it will take longer to open: {error}");
        }
    }
}

/// Whether sled still works after an error: if it noticed the error, it refuses writes and does not wait for the
/// failed ones.
fn takes_writes(db: &Db) -> bool {
    // An empty batch is written to sled's log but changes nothing.
    db.apply_batch(Batch::default()).is_ok()
}
