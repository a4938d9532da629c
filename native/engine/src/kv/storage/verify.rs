//! Checks all records against the digests that were stored with them.

use super::interface::{ALL, Order, Reader};
use crate::base::error::{Code, Failure};
use crate::kv::record::{DATA, EXPIRY, META, Meta, NOTE, Record, TOTAL, fingerprint};

/// Returns `meta` with the size that the records add up to. Fails with `Corrupt` unless they match its digests.
pub fn verify(reader: &dyn Reader, meta: Meta) -> Result<Meta, Failure> {
    let mut found = Meta::default();
    for item in reader.range(ALL.0, ALL.1, Order::Ascending) {
        let (key, stored) = item?;
        match key.first() {
            Some(&(DATA | TOTAL | EXPIRY)) => {
                Record::parse(&stored)?;
                found.enter(&key, &stored);
            }
            Some(&NOTE) => found.notes.add(fingerprint(&key, &stored)),
            _ if key == META => {}
            _ => return Err(Failure::new(Code::Corrupt, "The store holds a record of an unknown kind.")),
        }
    }
    if (found.entries, found.notes) != (meta.entries, meta.notes) {
        let (found, expected) = (found.entries.count, meta.entries.count);
        return Err(Failure::new(
            Code::Corrupt,
            format!("The store's records do not match its digest (found {found} entries, expected {expected})."),
        ));
    }
    Ok(Meta { bytes: found.bytes, ..meta })
}
