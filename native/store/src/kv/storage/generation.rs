//! Opens a generation with its engine, and builds new ones.

use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use quorate_base::storage::Storage;

use super::directory::Location;
use super::fjall::Fjall;
use super::interface::{Change, Check, Engine};
use super::sled::Sled;
use crate::kv::record::{META, Meta};

/// Memory used by a buffered change besides its bytes.
const OVERHEAD_BYTES: usize = 128;

/// An open generation.
pub struct Generation {
    pub engine: Box<dyn Engine>,
    /// Declared last, so that the engine closes its files before they are deleted.
    files: Files,
}

struct Files {
    location: Location,
    keep: bool,
}

impl Drop for Files {
    fn drop(&mut self) {
        if !self.keep {
            self.location.discard();
        }
    }
}

impl Generation {
    /// Fails with `Locked`, `Corrupt`, `Io`; may panic.
    pub fn open(location: Location, shares: u64, check: Check) -> Result<(Generation, Meta), Failure> {
        if location.storage == Storage::Sled {
            let path = location.path();
            super::sled::remove_unfinished(&path)
                .map_err(|error| Failure::io(format!("Opening {}", path.display()), &error))?;
        }
        let (engine, meta) = match location.storage {
            Storage::Sled => Sled::open(&location.path(), shares, check).map(boxed)?,
            Storage::Fjall => Fjall::open(&location.path(), shares, check).map(boxed)?,
        };
        // Both engines silently start empty if certain files are missing.
        if location.number > 0 && engine.reader().get(META)?.is_none() {
            return Err(Failure::new(Code::Corrupt, "The store has lost its metadata."));
        }
        Ok((Generation { engine, files: Files { location, keep: true } }, meta))
    }

    pub fn location(&self) -> &Location {
        &self.files.location
    }

    /// Deletes the files when this generation is dropped.
    pub fn retire(&mut self) {
        self.files.keep = false;
    }

    pub fn has_readers(&self) -> bool {
        // The engine has one reference, and this call another.
        Arc::strong_count(&self.engine.reader()) > 2
    }
}

fn boxed((engine, meta): (impl Engine + 'static, Meta)) -> (Box<dyn Engine>, Meta) {
    (Box::new(engine), meta)
}

/// A generation that is being built. Dropping it deletes its files.
pub struct Draft {
    generation: Generation,
    buffer: Vec<Change>,
    buffered_bytes: usize,
}

impl Draft {
    /// Fails with `Io`.
    pub fn create(location: Location, shares: u64) -> Result<Draft, Failure> {
        let path = location.path();
        let files = Files { location, keep: false };
        files.location.create().map_err(|error| Failure::io(format!("Creating {}", path.display()), &error))?;
        let (engine, _) = match files.location.storage {
            Storage::Sled => Sled::create(&path, shares).map(boxed)?,
            Storage::Fjall => Fjall::create(&path, shares).map(boxed)?,
        };
        Ok(Draft { generation: Generation { engine, files }, buffer: Vec::new(), buffered_bytes: 0 })
    }

    /// Adds a change. Ascending keys are the fastest.
    pub fn push(&mut self, change: Change) -> Result<(), Failure> {
        let unsorted = self.buffer.last().is_some_and(|(last, _)| *last >= change.0);
        if unsorted || self.buffered_bytes >= self.batch_bytes() {
            self.flush()?;
        }
        self.buffered_bytes += weight(&change);
        self.buffer.push(change);
        Ok(())
    }

    /// The [`weight`] of the changes that are written at once.
    pub fn batch_bytes(&self) -> usize {
        self.generation.engine.load_bytes()
    }

    fn flush(&mut self) -> Result<(), Failure> {
        if !self.buffer.is_empty() {
            self.generation.engine.load(&self.buffer)?;
        }
        self.buffer.clear();
        self.buffered_bytes = 0;
        Ok(())
    }

    /// Makes the records durable as the state `meta`.
    pub fn finish(mut self, meta: &Meta) -> Result<Finished, Failure> {
        self.flush()?;
        self.generation.engine.write(&[], meta, &mut |_, _| ())?;
        self.generation.engine.checkpoint()?;
        Ok(Finished { generation: self.generation, meta: *meta })
    }
}

/// A generation that is ready to become the store. Dropping it deletes its files.
pub struct Finished {
    generation: Generation,
    meta: Meta,
}

impl Finished {
    /// After a failure, the next start may find either this generation or the previous one.
    pub fn commit(mut self) -> Result<(Generation, Meta), Failure> {
        self.generation.files.keep = true;
        let location = self.generation.location();
        location.commit().map_err(|error| Failure::io(format!("Activating {}", location.path().display()), &error))?;
        Ok((self.generation, self.meta))
    }
}

/// The memory that `change` takes up.
pub fn weight((key, stored): &Change) -> usize {
    OVERHEAD_BYTES + key.len() + stored.as_ref().map_or(0, |stored| stored.len())
}
