//! Checks records against the digests that were stored with them.

use quorate_base::error::{Code, Failure};

use super::generation::weight;
use super::interface::{ALL, Change, Order, Reader};
use crate::kv::record::{DATA, EXPIRY, META, Meta, NOTE, Record, TOTAL, fingerprint, just_after};

/// The digests and the size of a set of records.
#[derive(Default)]
pub struct Tally(Meta);

impl Tally {
    /// Fails with `Corrupt` if the record is malformed.
    pub fn add(&mut self, key: &[u8], stored: &[u8]) -> Result<(), Failure> {
        match key.first() {
            Some(&(DATA | TOTAL | EXPIRY)) => {
                Record::parse(stored)?;
                self.0.enter(key, stored);
            }
            Some(&NOTE) => self.0.notes.add(fingerprint(key, stored)),
            _ if key == META => {}
            _ => return Err(Failure::new(Code::Corrupt, "The store holds a record of an unknown kind.")),
        }
        Ok(())
    }

    /// Reverses [`Tally::add`].
    pub fn remove(&mut self, key: &[u8], stored: &[u8]) {
        if key.first() == Some(&NOTE) {
            self.0.notes.remove(fingerprint(key, stored))
        } else {
            self.0.leave(key, stored)
        }
    }

    pub fn records(&self) -> u64 {
        self.0.entries.count
    }

    pub fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// Fails with `Corrupt` unless these are the records of the state `meta`.
    pub fn check(&self, meta: &Meta) -> Result<(), Failure> {
        if (self.0.entries, self.0.notes) == (meta.entries, meta.notes) {
            return Ok(());
        }
        let found = self.0.entries.count;
        let expected = meta.entries.count;
        Err(Failure::new(
            Code::Corrupt,
            format!("The store's records do not match its digest (found {found} entries, expected {expected})."),
        ))
    }
}

/// Reads and tallies all records of a store in steps, which alternate with its writes.
pub struct Sweep {
    /// All keys before this one have been read.
    cursor: Vec<u8>,
    /// The current records before the cursor.
    pub tally: Tally,
    /// The weight of the writes ahead of the cursor since the last step. Steps grow with it, so that the sweep ends.
    added: usize,
}

impl Sweep {
    pub fn new() -> Sweep {
        Sweep { cursor: ALL.0.to_vec(), tally: Tally::default(), added: 0 }
    }

    /// Takes note of `changes` that are about to be written to `source`. Returns those before the cursor.
    pub fn follow<'a>(&mut self, source: &dyn Reader, changes: &'a [Change]) -> Result<&'a [Change], Failure> {
        let (behind, ahead) = changes.split_at(changes.partition_point(|(key, _)| **key < *self.cursor));
        self.added += ahead.iter().map(weight).sum::<usize>();
        for (key, stored) in behind {
            if let Some(former) = source.get(key)? {
                self.tally.remove(key, &former);
            }
            if let Some(stored) = stored {
                self.tally.add(key, stored)?;
            }
        }
        Ok(behind)
    }

    /// Passes the next records of `source` to `take`, with a [`weight`] of `budget` or more. Returns true at the end.
    pub fn step(
        &mut self,
        source: &dyn Reader,
        budget: usize,
        mut take: impl FnMut(Change) -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        let mut budget = budget.max(2 * std::mem::take(&mut self.added));
        for item in source.range(&self.cursor, ALL.1, Order::Ascending) {
            let (key, stored) = item?;
            if key == META {
                continue;
            }
            self.tally.add(&key, &stored)?;
            let change = (key.clone(), Some(stored));
            budget = budget.saturating_sub(weight(&change));
            take(change)?;
            if budget == 0 {
                self.cursor = just_after(&key);
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns `meta` with the size that the records add up to. Fails with `Corrupt` unless they match its digests.
pub fn verify(reader: &dyn Reader, meta: Meta) -> Result<Meta, Failure> {
    let mut tally = Tally::default();
    for item in reader.range(ALL.0, ALL.1, Order::Ascending) {
        let (key, stored) = item?;
        tally.add(&key, &stored)?;
    }
    tally.check(&meta).map(|()| Meta { bytes: tally.bytes(), ..meta })
}
