//! Opens a store that may be damaged.
//!
//! The storage never has the only copy, so a damaged store does not prevent a start: its directory is set aside for
//! inspection, and the store starts empty. A full disk is not damage.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_base::error::{Code, Failure};
use quorate_base::limits::SET_ASIDE_MAX;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::panics;
use quorate_base::runtime::platform::{self, sync_dir};
use quorate_base::storage::Storage;

use super::directory::{Closing, storage_of};
use super::interface::{Check, Reader};
use super::removal;
use super::store::{Step, Store};

/// How long to wait for the locks of a store that was just closed: its last reader or background thread releases them.
const UNLOCK_WAIT: Duration = Duration::from_secs(5);
/// The same while a store of this process is known to be closing.
const CLOSING_WAIT: Duration = Duration::from_secs(60);
const UNLOCK_POLL: Duration = Duration::from_millis(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How to open a key-value store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    /// The storage engine. A store with the other one is converted; `None` keeps it, and means sled for a new store.
    pub storage: Option<Storage>,
    /// The number of stores that share this node's caches and watch history.
    pub shares: u64,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions { storage: None, shares: 1 }
    }
}

/// An open store, with what was loaded from it.
pub struct Recovered<T> {
    pub store: Store,
    pub loaded: T,
    /// Why an earlier one was set aside.
    pub reset: Option<String>,
}

/// Opens or creates the store in `dir`, and calls `load` with it. Sets it aside if either finds damage. Fails with
/// `Locked`, `Io`, `Unavailable`.
pub fn open<T>(
    dir: &Path,
    options: StoreOptions,
    check: Check,
    load: impl Fn(&Arc<dyn Reader>) -> Result<T, Failure>,
) -> Result<Recovered<T>, Failure> {
    removal::finish_deleting(dir)?;
    let found = storage_of(dir).map_err(|error| Failure::io(format!("Listing {}", dir.display()), &error))?;
    let storage = options.storage.or(found).unwrap_or_default();
    let attempt = || {
        let opened = panics::catch(|| {
            let mut store = when_unlocked(|| Store::open(dir, storage, options.shares.max(1), check))?;
            convert(&mut store, storage, dir)?;
            let loaded = load(&store.reader())?;
            Ok(Recovered { store, loaded, reset: None })
        });
        // Both engines report some damage by panicking (sled#1533).
        opened.unwrap_or_else(|panic| match &panic.os_error {
            Some(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                Err(Failure::io(format!("Opening {}", dir.display()), error))
            }
            _ => Err(Failure::new(Code::Corrupt, format!("Opening the store {panic}."))),
        })
    };
    match attempt() {
        // It is not damaged, so there is nothing to inspect, and it would keep the room that its successor needs.
        Err(failure) if failure.code == Code::Corrupt && removal::is_stuck_open(dir) => {
            tracing::warn!("The key-value store in {} is rebuilt: {failure}", dir.display());
            // Windows cannot delete a store that is open.
            delete(dir).map_err(|cause| Failure::new(cause.code, format!("{cause} Restart this process.")))?;
            Ok(Recovered { reset: Some(failure.message), ..attempt()? })
        }
        Err(damage) if matches!(damage.code, Code::Corrupt | Code::Internal) => {
            let reason = format!("{damage} The store was set aside as {}.", set_aside(dir)?.display());
            tracing::error!("The key-value store in {} starts empty: {reason}", dir.display());
            Ok(Recovered { reset: Some(reason), ..attempt()? })
        }
        other => other,
    }
}

/// Deletes the closed store in `dir`. Fails with `Locked`, `Io`.
pub fn delete(dir: &Path) -> Result<(), Failure> {
    when_unlocked(|| removal::delete(dir))
}

fn when_unlocked<T>(open: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let begun = Instant::now();
    loop {
        let patience = if Closing::any() { CLOSING_WAIT } else { UNLOCK_WAIT };
        match open() {
            Err(failure) if failure.code == Code::Locked && begun.elapsed() < patience => thread::sleep(UNLOCK_POLL),
            other => return other,
        }
    }
}

fn convert(store: &mut Store, to: Storage, dir: &Path) -> Result<(), Failure> {
    let (from, mut reported) = (store.storage(), None::<Instant>);
    while store.storage() != to {
        match store.continue_rewrite(to)? {
            Step::Finished(next) => {
                store.switch_to(*next)?;
                tracing::info!("Converted the store in {} from {from} to {to}.", dir.display());
            }
            Step::Copied(progress) if reported.is_none_or(|at| at.elapsed() > PROGRESS_INTERVAL) => {
                let (done, total) = (progress.done >> 20, progress.total >> 20);
                tracing::info!("Converting the store in {} from {from} to {to}: {done} of {total} MiB.", dir.display());
                reported = Some(Instant::now());
            }
            Step::Copied(_) => {}
        }
    }
    Ok(())
}

fn set_aside(dir: &Path) -> Result<PathBuf, Failure> {
    let mut names = (u128::from(wall_ms())..).map(|stamp| removal::beside(dir, &format!(".corrupt-{stamp}")));
    let aside = names.find(|aside| !aside.exists()).unwrap_or_default();
    let io = |error| Failure::io(format!("Setting {} aside as {}", dir.display(), aside.display()), &error);
    platform::rename(dir, &aside).and_then(|()| sync_dir(removal::parent(dir))).map_err(io)?;
    // Keeps repeated damage from filling the disk.
    removal::set_aside_from(dir)?.iter().rev().skip(SET_ASIDE_MAX).try_for_each(|older| removal::remove(older))?;
    Ok(aside)
}
