//! Reads a store of a release before 0.5.0, which has its large values in sled, in bounded memory.
//!
//! sled never evicts such pages (see [`super::values`]). Only closing the database frees them, so it is reopened for
//! every few of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_base::datadir::bytes_in;
use quorate_base::error::Failure;
use quorate_base::memory;

use super::database::{check_not_kept, remove_unfinished};
use super::store::Sled;
use super::values::is_large;
use crate::kv::record::{META, Meta, SharedBytes, just_after};
use crate::kv::storage::interface::{ALL, Stored};

/// A store with no more than this in blob files can stay as it is.
const BLOB_BYTES_MAX: u64 = 4 << 20;
/// The most that is read before sled is reopened.
const STEP_BYTES_MAX: usize = 64 << 20;
/// A scan needs no cache.
const SHARES: u64 = 64;
const UNLOCK_WAIT: Duration = Duration::from_secs(5);
const UNLOCK_POLL: Duration = Duration::from_millis(2);

/// Whether the closed store in `dir` has so many large values in sled that it should be copied with [`read_all`]. Fails
/// as [`Sled::open`] does.
pub fn needs_rewrite(dir: &Path) -> Result<bool, Failure> {
    if bytes_in(&dir.join("blobs"))? <= BLOB_BYTES_MAX {
        return Ok(false);
    }
    check_not_kept(dir)?;
    remove_unfinished(dir).map_err(|error| Failure::io(format!("Opening {}", dir.display()), &error))?;
    // Long keys make blob files too, and a copy would have them again.
    with_open(dir, |sled| {
        for item in sled.db.raw_range(ALL.0, ALL.1) {
            let (key, stored) = item?;
            if is_large(&key, &stored) {
                return Ok(true);
            }
        }
        Ok(false)
    })
}

/// Passes every record of the closed store in `dir` to `take`, and returns the metadata without their size. Fails as
/// [`Sled::open`] and `take` do.
pub fn read_all(dir: &Path, mut take: impl FnMut(Stored) -> Result<(), Failure>) -> Result<Meta, Failure> {
    // Completing these in sled would load all the pages that they touch.
    let (meta, unfinished) = with_open(dir, |sled| {
        let mut meta = sled.stored_meta()?;
        let mut changes = BTreeMap::<SharedBytes, _>::new();
        while let Some(layer) = sled.journal.read(meta.batches + 1)? {
            meta = Meta { batches: meta.batches + 1, ..layer.meta };
            changes.extend(layer.changes);
        }
        Ok((meta, changes))
    })?;
    let step_bytes = memory::usable().map_or(STEP_BYTES_MAX, |usable| STEP_BYTES_MAX.min(usable / 4));
    let mut cursor = Some(ALL.0.to_vec());
    while let Some(from) = cursor {
        cursor = with_open(dir, |sled| {
            let mut bytes = 0;
            for item in sled.db.raw_range(&from, ALL.1) {
                let (key, stored) = item?;
                bytes += if is_large(&key, &stored) { stored.len() } else { 0 };
                if key != META && !unfinished.contains_key(&key) {
                    sled.db.resolve((key.clone(), stored))?.map_or(Ok(()), &mut take)?;
                }
                if bytes >= step_bytes {
                    return Ok(Some(just_after(&key)));
                }
            }
            for (key, stored) in unfinished.iter().filter_map(|(key, stored)| Some((key, stored.as_ref()?))) {
                sled.db.resolve((key.clone(), stored.clone()))?.map_or(Ok(()), &mut take)?;
            }
            Ok(None)
        })?;
    }
    Ok(meta)
}

/// Opens sled for `work`, and waits until its background threads have let go of it again.
fn with_open<T>(dir: &Path, work: impl FnOnce(&mut Sled) -> Result<T, Failure>) -> Result<T, Failure> {
    let result = Sled::open_files(dir, SHARES).and_then(|mut sled| work(&mut sled));
    let begun = Instant::now();
    while File::open(dir.join("db")).is_ok_and(|file| file.try_lock().is_err()) && begun.elapsed() < UNLOCK_WAIT {
        std::thread::sleep(UNLOCK_POLL);
    }
    result
}
