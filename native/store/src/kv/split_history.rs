//! How far a stopped replica got in its splits, according to its snapshot and the commands after it.

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;
use quorate_base::error::Failure;

use crate::kv::op::{ImportPhase, Seal, SplitOp};
use crate::kv::record::EXPIRY;
use crate::kv::record::coordination::{CHILD, Child, SEAL, parse};
use crate::kv::reshape::each_record;

/// The irreversible steps that a replica has taken.
#[derive(Default)]
pub struct SplitHistory {
    /// The attempts whose keys it has begun to delete, by the revision of their seal.
    pub purged: BTreeMap<u64, u64>,
    /// Its phase as a child.
    pub phase: Option<ImportPhase>,
    last_sealed: u64,
}

impl SplitHistory {
    /// Fails with `Corrupt`, `Io`.
    pub fn read_snapshot(&mut self, payload: &mut dyn Read) -> Result<(), Failure> {
        each_record(payload, |key, stored| {
            match key[..] {
                [EXPIRY, SEAL, ..] => {
                    let seal: Seal = parse(&stored)?;
                    self.last_sealed = self.last_sealed.max(seal.attempt);
                    if seal.purged || !seal.next_purged.is_empty() {
                        self.purged.insert(seal.revision, seal.attempt);
                    }
                }
                [EXPIRY, CHILD, ..] => self.phase = Some(parse::<Child>(&stored)?.state.phase),
                _ => {}
            }
            Ok(())
        })
    }

    /// Takes the next command in the log into account.
    pub fn read_command(&mut self, body: &Bytes) {
        match SplitOp::decode(body) {
            Some(SplitOp::Seal { attempt }) => self.last_sealed = self.last_sealed.max(attempt),
            Some(SplitOp::Purge { sealed, .. }) => _ = self.purged.entry(sealed).or_insert(self.last_sealed),
            Some(SplitOp::Open(_)) if self.phase < Some(ImportPhase::Open) => self.phase = Some(ImportPhase::Open),
            Some(SplitOp::Activate) => self.phase = Some(ImportPhase::Active),
            _ => {}
        }
    }
}
