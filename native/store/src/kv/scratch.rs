//! A temporary store, in which the real state machine applies commands to a snapshot.

use std::io::{Read, Write};
use std::path::Path;

use quorate_base::codec::put_bytes;
use quorate_base::error::Failure;
use quorate_base::limits::{SCAN_BYTES_MAX, SCAN_ENTRIES_MAX};
use quorate_base::machine::{Committed, StateMachine};
use quorate_base::storage::Storage;

use crate::kv::commands::expiry;
use crate::kv::machine::KvMachine;
use crate::kv::op::Keys;
use crate::kv::record::clock::{CLOCK, Clock};
use crate::kv::record::coordination::bounds;
use crate::kv::record::{DATA, EXPIRY, Record, just_after, key_in};
use crate::kv::storage::StoreOptions;

/// It takes this fraction of the memory of a store that serves.
const SHARES: u64 = 4;

/// A store that nobody else sees. Its methods fail with `Corrupt` and `Io`.
pub struct ScratchStore(KvMachine);

impl ScratchStore {
    /// An empty store in the new directory `dir`, which the caller deletes afterwards.
    pub fn create(dir: &Path) -> Result<ScratchStore, Failure> {
        // fjall loads sorted records without a journal, and needs the least disk space.
        let options = StoreOptions { storage: Some(Storage::Fjall), shares: SHARES };
        Ok(ScratchStore(KvMachine::open_with(dir, options)?.0))
    }

    /// Loads the `payload` of a snapshot.
    pub fn install(&mut self, revision: u64, payload: &mut dyn Read) -> Result<(), Failure> {
        self.0.install(revision, payload, &[])
    }

    /// Applies `commands`.
    pub fn apply(&mut self, commands: &[Committed]) -> Result<(), Failure> {
        self.0.apply_keeping(commands, &[], &mut |_, _unwanted| Ok(bytes::Bytes::new())).map(drop)
    }

    /// Writes the payload of a snapshot.
    pub fn write_to(&mut self, out: &mut dyn Write) -> Result<(), Failure> {
        self.0.freeze()?.write_to(out)
    }

    /// The entries with `prefix` after the key `after`, as a page of `Op::Export`.
    pub fn page(&self, prefix: &[u8], after: Option<&[u8]>) -> Result<Vec<u8>, Failure> {
        let visible = self.0.shared.visible.read();
        let view = visible.view()?;
        let clock = Clock::of(&view.get(&key_in(EXPIRY, CLOCK))?)?;
        let next = key_in(DATA, &after.map(just_after).unwrap_or_default());
        let mut page = vec![0];
        let ranges = bounds(DATA, &[Keys::Prefix(prefix).range()]).into_iter();
        for (count, item) in ranges.flat_map(|(from, end)| view.range((&from).max(&next), &end)).enumerate() {
            if count == SCAN_ENTRIES_MAX || page.len() >= SCAN_BYTES_MAX {
                page[0] = 1;
                break;
            }
            let (key, stored) = item?;
            put_entry(&mut page, &key[1..], &stored, clock)?;
        }
        Ok(page)
    }
}

/// Adds an entry to a page of `Op::Export`.
pub fn put_entry(page: &mut Vec<u8>, key: &[u8], stored: &[u8], clock: Clock) -> Result<(), Failure> {
    put_bytes(page, key);
    put_bytes(page, Record::parse(stored)?.value);
    put_bytes(page, &expiry::describe(stored, || Ok(clock))?);
    Ok(())
}
