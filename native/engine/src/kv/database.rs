//! Opens and closes sled.
//!
//! Dropping sled's last handle writes everything in memory and waits for that. After a blob file (a node over about
//! 128 KiB) could not be written, as on a full disk, sled 0.34 still counts that write as pending and would wait for
//! ever, holding a lock that every sled instance of the process needs (`concurrency_control`). Such a database is
//! never dropped: it keeps some memory and the lock of its directory until the process ends.

use std::io::{self, ErrorKind};
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use sled::{Batch, Db, Error};

use super::seal;
use crate::base::error::{Code, Failure};

/// Number of databases that this process never drops.
static KEPT: AtomicUsize = AtomicUsize::new(0);

/// A [`Failure`] with the action (`doing`) during which sled reported `error`.
pub(super) fn sled_failure(doing: &str, error: &sled::Error) -> Failure {
    let code = match error {
        sled::Error::Io(error) => io_code(error),
        sled::Error::Corruption { .. } | sled::Error::Unsupported(_) => Code::Corrupt,
        _ => Code::Internal,
    };
    Failure::new(code, format!("{doing}: {error}"))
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

/// How the database of a dropped machine ended.
#[derive(Default)]
pub(super) struct Ending {
    /// A write may have failed without sled knowing it.
    doubtful: AtomicBool,
    /// The database was not dropped.
    kept: AtomicBool,
    /// The directory whose files are sealed once sled has closed.
    sealed: Mutex<Option<PathBuf>>,
}

impl Ending {
    /// True when the directory stays locked until the process ends.
    pub fn is_kept(&self) -> bool {
        self.kept.load(Ordering::Acquire)
    }

    /// The data is intact: seal the files in `dir` when sled closes.
    pub fn seal(&self, dir: PathBuf) {
        *self.sealed.lock() = Some(dir);
    }

    fn closed(&self) {
        let sealed = self.sealed.lock().take();
        if let Some(Err(error)) = sealed.map(|dir| seal::write(&dir)) {
            tracing::warn!("Cannot write the seal of the key-value store, so it will take longer to open: {error}");
        }
    }
}

/// How many databases this process never drops.
pub(super) fn kept() -> usize {
    KEPT.load(Ordering::Acquire)
}

/// An open database; derefs to sled's own handle.
pub(super) struct Database {
    db: Db,
    /// Declared after it, and so dropped after it.
    last: Last,
}

impl Database {
    pub fn new(db: Db) -> Arc<Database> {
        let last = Last { db: Some(db.clone()), ending: Arc::default() };
        Arc::new(Database { db, last })
    }

    /// Reports later how the database ended.
    pub fn ending(&self) -> Arc<Ending> {
        self.last.ending.clone()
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
        match self.last.ending.doubtful.load(Ordering::Acquire) {
            false => Ok(()),
            true => Err(Failure::new(Code::Io, "sled could not write part of the store.")),
        }
    }

    fn doubt(&self, doubtful: bool) {
        self.last.ending.doubtful.fetch_or(doubtful, Ordering::AcqRel);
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
    ending: Arc<Ending>,
}

impl Drop for Last {
    fn drop(&mut self) {
        let Some(db) = self.db.take() else { return };
        if self.ending.doubtful.load(Ordering::Acquire) && takes_writes(&db) {
            std::mem::forget(db);
            KEPT.fetch_add(1, Ordering::AcqRel);
            self.ending.kept.store(true, Ordering::Release);
            return;
        }
        drop(db);
        self.ending.closed();
    }
}

/// Whether sled still works after an error: if it noticed the error, it refuses writes and does not wait for the
/// failed ones.
fn takes_writes(db: &Db) -> bool {
    // An empty batch is written to sled's log but changes nothing.
    db.apply_batch(Batch::default()).is_ok()
}
