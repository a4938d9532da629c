//! How many entries each declared prefix has, and how large they are, for threads that must not read the store.
//!
//! Only estimates use it (`commands::footprint`), so it never changes the effect of a command.

use foldhash::HashMap;
use quorate_base::error::Failure;

use crate::kv::record::totals::Total;
use crate::kv::record::{Record, SharedBytes};

/// What is known of the entries of one prefix.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sizes {
    /// Their number.
    pub count: usize,
    /// The largest that was written since the store was opened or the prefix was empty; at least their average.
    pub largest: usize,
}

/// By prefix.
#[derive(Default)]
pub struct EntrySizes(HashMap<SharedBytes, Sizes>);

impl EntrySizes {
    /// Zeros unless `prefix` is declared.
    pub fn of(&self, prefix: &[u8]) -> Sizes {
        self.0.get(prefix).copied().unwrap_or_default()
    }

    /// Notes that an entry of so many `bytes` was written below `prefix`.
    pub fn note_entry(&mut self, prefix: &[u8], bytes: usize) {
        let sizes = self.0.entry(prefix.into()).or_default();
        sizes.largest = sizes.largest.max(bytes);
    }

    /// Notes the `stored` total of `prefix`, or its removal. Fails with `Corrupt`.
    pub fn note_total(&mut self, prefix: &[u8], stored: Option<&[u8]>) -> Result<(), Failure> {
        let total = stored.map(|stored| Total::of(&Record::parse(stored)?)).transpose()?.unwrap_or_default();
        match total.bytes.checked_div(total.count) {
            None => drop(self.0.remove(prefix)),
            Some(average) => {
                let sizes = self.0.entry(prefix.into()).or_default();
                sizes.count = total.count as usize;
                sizes.largest = sizes.largest.clamp(average as usize, total.bytes as usize);
            }
        }
        Ok(())
    }
}
