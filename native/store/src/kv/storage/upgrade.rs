//! Copies a sled store of an earlier release to a new generation, if it cannot be opened in bounded memory.

use std::time::{Duration, Instant};

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::free_space;
use quorate_base::storage::Storage;

use super::directory::Location;
use super::generation::{Draft, Finished};
use super::rewrite::space_needed;
use super::sled::oversized;
use super::verify::Tally;
use crate::kv::record::Meta;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The size of the records is not known in advance, so the free space is checked after so many bytes.
const STEP_BYTES: u64 = 4 << 20;

/// A copy of the closed generation `source` at `target`; `None` if `source` should be opened as it is. Fails with
/// `Locked`, `Corrupt`, `Io`; may panic.
pub fn copy_if_oversized(source: &Location, target: Location, shares: u64) -> Result<Option<Finished>, Failure> {
    if source.storage != Storage::Sled || !oversized::needs_rewrite(&source.path())? {
        return Ok(None);
    }
    let root = source.root.display();
    tracing::info!("Rewriting the store in {root}, whose large values would otherwise all stay in memory.");
    match copy(source, target, shares) {
        Err(failure) if failure.code == Code::Io => {
            tracing::warn!(
                "The store in {root} was not rewritten, so it needs as much memory as it has large values. The next \
                 start tries again. {failure}"
            );
            Ok(None)
        }
        copied => copied.map(Some),
    }
}

fn copy(source: &Location, target: Location, shares: u64) -> Result<Finished, Failure> {
    let needed = space_needed(target.storage, STEP_BYTES);
    let mut checked = 0;
    let mut draft = Draft::create(target, shares)?;
    let mut tally = Tally::default();
    let mut reported = Instant::now();
    let meta = oversized::read_all(&source.path(), |(key, stored)| {
        if reported.elapsed() > PROGRESS_INTERVAL {
            tracing::info!("Rewriting the store in {}: {} MiB so far.", source.root.display(), tally.bytes() >> 20);
            reported = Instant::now();
        }
        if tally.bytes() >= checked {
            free_space::check(&source.root, needed, "The next step")?;
            checked = tally.bytes() + STEP_BYTES;
        }
        tally.add(&key, &stored)?;
        draft.push((key, Some(stored)))
    })?;
    tally.check(&meta)?;
    draft.finish(&Meta { bytes: tally.bytes(), ..meta })
}
