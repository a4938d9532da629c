//! An open store: its current generation, and the switch to the next.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use quorate_base::error::Failure;
use quorate_base::runtime::platform;
use quorate_base::storage::Storage;

use super::directory::{self, Listing, Location};
use super::generation::{Draft, Finished, Generation};
use super::interface::{Change, Check, Pause, Reader};
use super::rewrite::{Progress, Rewrite};
use super::upgrade::copy_if_oversized;
use super::verify::Sweep;
use crate::kv::record::{Meta, Phase};

/// How much one step of a verification reads.
const VERIFICATION_STEP_BYTES: usize = 1 << 20;

pub struct Store {
    current: Generation,
    /// The state of the current generation.
    meta: Meta,
    /// The rewrite in progress, or why it was abandoned.
    rewrite: Option<Result<Rewrite, Failure>>,
    /// The same for a verification.
    verification: Option<Result<Sweep, Failure>>,
    /// Earlier generations that are still being read.
    retired: Vec<Generation>,
    last_number: u64,
    shares: u64,
    /// Declared last, so that it is released last.
    _lock: File,
}

/// The result of [`Store::continue_rewrite`].
pub enum Step {
    Copied(Progress),
    /// The copy is complete: pass it to [`Store::switch_to`] before anything else is written.
    Finished(Box<Finished>),
}

impl Store {
    /// Opens the store in `dir`, or creates one with `storage`. Fails with `Locked`, `Corrupt`, `Io`; may panic.
    pub fn open(dir: &Path, storage: Storage, shares: u64, check: Check) -> Result<Store, Failure> {
        let _lock = directory::lock(dir)?;
        let io = |error| Failure::io(format!("Opening {}", dir.display()), &error);
        let listing = Listing::of(dir).map_err(io)?;
        if !listing.leftovers.is_empty() {
            // The process may have died before it had synced the commit.
            platform::sync_dir(dir).map_err(io)?;
            listing.leftovers.iter().for_each(Location::discard);
        }
        let highest = listing.highest_number();
        let new = |number| Location { root: dir.to_owned(), number, storage };
        let (current, meta) = match listing.current {
            Some(location) => match copy_if_oversized(&location, new(highest + 1), shares)? {
                Some(copy) => copy.commit().inspect(|_| location.discard())?,
                None => Generation::open(location, shares, check)?,
            },
            None if storage == Storage::Sled => Generation::open(new(0), shares, check)?,
            None => Draft::create(new(highest + 1), shares)?.finish(&Meta::default())?.commit()?,
        };
        let last_number = highest.max(current.location().number);
        let (rewrite, verification, retired) = Default::default();
        let mut store = Store { current, meta, rewrite, verification, retired, last_number, shares, _lock };
        if meta.phase == Phase::Installing {
            tracing::warn!("The installation of a snapshot was interrupted, so the key-value store starts empty.");
            store.clear()?;
        }
        Ok(store)
    }

    pub fn reader(&self) -> Arc<dyn Reader> {
        self.current.engine.reader()
    }

    pub fn meta(&self) -> Meta {
        self.meta
    }

    pub fn storage(&self) -> Storage {
        self.current.location().storage
    }

    /// Sizes the caches of later generations.
    pub fn set_shares(&mut self, shares: u64) {
        self.shares = shares;
    }

    /// The size of all generations.
    pub fn disk_bytes(&self) -> Result<u64, Failure> {
        quorate_base::datadir::bytes_in(&self.current.location().root)
    }

    /// See [`super::interface::Engine::layer_bytes`].
    pub fn layer_bytes(&self) -> usize {
        self.current.engine.layer_bytes()
    }

    /// See [`super::interface::Engine::write`].
    pub fn write(&mut self, changes: &[Change], meta: &Meta, pause: Pause) -> Result<(), Failure> {
        if let Some(Ok(rewrite)) = &mut self.rewrite
            && let Err(failure) = rewrite.follow(self.current.engine.reader().as_ref(), changes)
        {
            self.rewrite = Some(Err(failure));
        }
        if let Some(Ok(sweep)) = &mut self.verification
            && let Err(failure) = sweep.follow(self.current.engine.reader().as_ref(), changes)
        {
            self.verification = Some(Err(failure));
        }
        self.current.engine.write(changes, meta, pause)?;
        self.meta = *meta;
        Ok(())
    }

    /// Lets readers see `changes` as they may in the middle of a write.
    #[cfg(test)]
    pub fn write_partly(&mut self, changes: &[Change]) -> Result<(), Failure> {
        self.current.engine.load(changes)
    }

    /// See [`super::interface::Engine::checkpoint`].
    pub fn checkpoint(&mut self) -> Result<(), Failure> {
        self.current.engine.checkpoint()
    }

    /// Starts an empty generation, and abandons a rewrite in progress.
    pub fn draft(&mut self) -> Result<Draft, Failure> {
        self.rewrite = None;
        Draft::create(self.next_location(self.storage()), self.shares)
    }

    /// Switches to an empty generation.
    pub fn clear(&mut self) -> Result<(), Failure> {
        let empty = self.draft()?.finish(&Meta::default())?;
        self.switch_to(empty)
    }

    /// Starts or continues a copy of the store with `storage`. A failure abandons the copy and leaves the store usable.
    pub fn continue_rewrite(&mut self, storage: Storage) -> Result<Step, Failure> {
        let mut rewrite = match self.rewrite.take() {
            Some(rewrite) => rewrite?,
            None => Rewrite::begin(self.next_location(storage), self.shares, &self.meta)?,
        };
        if rewrite.step(self.reader().as_ref(), &self.meta)? {
            return Ok(Step::Finished(Box::new(rewrite.finish(&self.meta)?)));
        }
        let progress = rewrite.progress(&self.meta);
        self.rewrite = Some(Ok(rewrite));
        Ok(Step::Copied(progress))
    }

    /// Starts or continues comparing all records with their digests. Returns true when they match. Fails with `Corrupt`
    /// when they do not, and as a read does; may panic.
    pub fn continue_verification(&mut self) -> Result<bool, Failure> {
        let mut sweep = self.verification.take().unwrap_or_else(|| Ok(Sweep::new()))?;
        if sweep.step(self.reader().as_ref(), VERIFICATION_STEP_BYTES, |_| Ok(()))? {
            return sweep.tally.check(&self.meta).map(|()| true);
        }
        self.verification = Some(Ok(sweep));
        Ok(false)
    }

    /// Compares all records with their digests at once, and passes each to `take`. Fails as
    /// [`Store::continue_verification`] and `take` do.
    pub fn verify_all(&self, take: impl FnMut(Change) -> Result<(), Failure>) -> Result<(), Failure> {
        let mut sweep = Sweep::new();
        sweep.step(self.reader().as_ref(), usize::MAX, take)?;
        sweep.tally.check(&self.meta)
    }

    /// Makes `next` the current generation. Readers of the previous one see no further writes. After a failure, the
    /// store must be reopened.
    pub fn switch_to(&mut self, next: Finished) -> Result<(), Failure> {
        let (next, meta) = next.commit()?;
        let mut previous = std::mem::replace(&mut self.current, next);
        (self.meta, self.verification) = (meta, None);
        previous.retire();
        self.retired.push(previous);
        self.delete_retired();
        Ok(())
    }

    /// Deletes the earlier generations that nobody reads any more. Returns true if none is left.
    pub fn delete_retired(&mut self) -> bool {
        self.retired.retain(Generation::has_readers);
        self.retired.is_empty()
    }

    /// Closes a store that has not failed.
    pub fn close(mut self) {
        self.current.engine.closing(&self.meta);
    }

    fn next_location(&mut self, storage: Storage) -> Location {
        self.last_number += 1;
        Location { root: self.current.location().root.clone(), number: self.last_number, storage }
    }
}
