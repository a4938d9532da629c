//! Checks records against the digests that were stored with them.

use super::interface::{ALL, Order, Reader};
use crate::base::error::{Code, Failure};
use crate::kv::record::{DATA, EXPIRY, META, Meta, NOTE, Record, TOTAL, fingerprint};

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

    pub fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// Fails with `Corrupt` unless these are the records of the state `meta`.
    pub fn check(&self, meta: &Meta) -> Result<(), Failure> {
        if (self.0.entries, self.0.notes) == (meta.entries, meta.notes) {
            return Ok(());
        }
        let (found, expected) = (self.0.entries.count, meta.entries.count);
        Err(Failure::new(
            Code::Corrupt,
            format!("The store's records do not match its digest (found {found} entries, expected {expected})."),
        ))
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
