//! Outcomes of commands.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;
use quorate_base::rope::LARGE_BYTES;
use serde::{Deserialize, Serialize};

use super::txn::take_list;
use super::{flag, malformed};

const NO_GUARD: u16 = u16::MAX;

/// An entry as the store keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Revision that created it (after the last delete, if any).
    pub create: u64,
    /// Revision that last changed it.
    pub modified: u64,
    /// The value.
    pub value: Bytes,
}

/// The first guard that failed, and the entry it found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedGuard {
    /// Its position among the guards, from 0. For a full queue or log: the number of guards plus the write's position.
    pub index: u16,
    /// The key's entry at that moment; `None` when it was absent.
    pub found: Option<Entry>,
}

/// The result of one write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// Of a put, delete or declare: whether the key or declaration existed before.
    Existed(bool),
    /// Of an add: the new number.
    Number(i64),
    /// Of a delete range.
    Removed {
        /// How many keys were removed.
        count: u32,
        /// Further keys of the range are left.
        more: bool,
    },
    /// Of a get: the entry, if there is one.
    Found(Option<Entry>),
    /// Of an append: the key.
    Appended(Bytes),
    /// Of a take: the keys and values of the entries, in order, as they are now.
    Taken(Vec<(Bytes, Bytes)>),
    /// Of a claim.
    Claimed {
        /// The keys and values of the held jobs, in order.
        jobs: Vec<(Bytes, Bytes)>,
        /// Ready jobs may have been left, so claim again soon instead of waiting for a new job.
        again: bool,
    },
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnOutcome {
    /// The command's revision.
    pub revision: u64,
    /// The first guard that failed; `None` when all held and `writes` were executed.
    pub failed: Option<FailedGuard>,
    /// One for each executed write.
    pub results: Vec<Written>,
}

impl Written {
    fn encode(&self, out: &mut Vec<u8>, put_value: &mut impl FnMut(&mut Vec<u8>, &Bytes)) {
        match self {
            Written::Existed(existed) => out.put_slice(&[1, (*existed).into()]),
            Written::Number(number) => {
                out.put_u8(2);
                out.put_i64_le(*number);
            }
            Written::Removed { count, more } => {
                out.put_u8(3);
                out.put_u32_le(*count);
                out.put_u8((*more).into());
            }
            Written::Found(found) => {
                out.put_u8(4);
                Entry::encode_found_with(found.as_ref(), out, put_value);
            }
            Written::Appended(key) => {
                out.put_u8(5);
                put_bytes(out, key);
            }
            Written::Taken(entries) => {
                out.put_u8(6);
                put_entries(out, entries, put_value);
            }
            Written::Claimed { jobs, again } => {
                out.put_slice(&[7, (*again).into()]);
                put_entries(out, jobs, put_value);
            }
        }
    }

    fn decode(reader: &mut Reader) -> Result<Written, Failure> {
        match reader.u8()? {
            1 => Ok(Written::Existed(flag(reader.u8()?)?)),
            2 => Ok(Written::Number(reader.i64()?)),
            3 => Ok(Written::Removed { count: reader.u32()?, more: flag(reader.u8()?)? }),
            4 => Ok(Written::Found(Entry::decode_found(reader)?)),
            5 => Ok(Written::Appended(reader.bytes()?)),
            6 => Ok(Written::Taken(take_entries(reader)?)),
            7 => Ok(Written::Claimed { again: flag(reader.u8()?)?, jobs: take_entries(reader)? }),
            other => Err(Failure::invalid(format!("there is no result {other}."))),
        }
    }
}

fn put_entries(out: &mut Vec<u8>, entries: &[(Bytes, Bytes)], put_value: &mut impl FnMut(&mut Vec<u8>, &Bytes)) {
    out.put_u32_le(entries.len() as u32);
    for (key, value) in entries {
        put_bytes(out, key);
        put_value(out, value);
    }
}

fn take_entries(reader: &mut Reader) -> Result<Vec<(Bytes, Bytes)>, Failure> {
    (0..reader.u32()?).map(|_| Ok((reader.bytes()?, reader.bytes()?))).collect()
}

impl Entry {
    pub(super) fn encode_found(found: Option<&Entry>, out: &mut Vec<u8>) {
        Entry::encode_found_with(found, out, &mut |out, value| put_bytes(out, value));
    }

    fn encode_found_with(found: Option<&Entry>, out: &mut Vec<u8>, put_value: &mut impl FnMut(&mut Vec<u8>, &Bytes)) {
        out.put_u8(found.is_some().into());
        if let Some(entry) = found {
            out.put_u64_le(entry.create);
            out.put_u64_le(entry.modified);
            put_value(out, &entry.value);
        }
    }

    pub(super) fn decode_found(reader: &mut Reader) -> Result<Option<Entry>, Failure> {
        if !flag(reader.u8()?)? {
            return Ok(None);
        }
        Ok(Some(Entry { create: reader.u64()?, modified: reader.u64()?, value: reader.bytes()? }))
    }
}

impl TxnOutcome {
    /// True when every guard held.
    pub fn succeeded(&self) -> bool {
        self.failed.is_none()
    }

    /// Encodes the outcome.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(&mut |out, value| put_bytes(out, value))
    }

    /// Encodes it without its large values, which follow with their offsets, as in a [`quorate_base::rope::Rope`].
    pub fn encode_sharing(&self) -> (Vec<u8>, Vec<(usize, Bytes)>) {
        let mut large = Vec::new();
        let frame = self.encode_with(&mut |out, value| {
            if value.len() < LARGE_BYTES {
                return put_bytes(out, value);
            }
            out.put_u32_le(value.len() as u32);
            large.push((out.len(), value.clone()));
        });
        (frame, large)
    }

    fn encode_with(&self, put_value: &mut impl FnMut(&mut Vec<u8>, &Bytes)) -> Vec<u8> {
        let found = self.failed.as_ref().and_then(|failed| failed.found.as_ref());
        let found_bytes = found.map_or(0, |entry| entry.value.len().min(LARGE_BYTES));
        let mut out = Vec::with_capacity(40 + self.results.len() * 2 + found_bytes);
        out.put_u8(self.succeeded().into());
        out.put_u64_le(self.revision);
        out.put_u16_le(self.failed.as_ref().map_or(NO_GUARD, |failed| failed.index));
        if self.failed.is_some() {
            Entry::encode_found_with(found, &mut out, put_value);
        }
        out.put_u16_le(self.results.len() as u16);
        self.results.iter().for_each(|result| result.encode(&mut out, put_value));
        out
    }

    /// Decodes an outcome. Fails with `Invalid` on malformed input.
    pub fn decode(outcome: Bytes) -> Result<TxnOutcome, Failure> {
        TxnOutcome::decode_with_revisions(outcome).map(|(outcome, _)| outcome)
    }

    /// Also returns the revision in each partition, if the transaction spanned several.
    pub fn decode_with_revisions(outcome: Bytes) -> Result<(TxnOutcome, BTreeMap<u16, u64>), Failure> {
        decode_outcome(Reader::new(outcome)).map_err(|reason| malformed("outcome", &reason))
    }
}

fn decode_outcome(mut reader: Reader) -> Result<(TxnOutcome, BTreeMap<u16, u64>), Failure> {
    let succeeded = flag(reader.u8()?)?;
    let revision = reader.u64()?;
    let index = reader.u16()?;
    if succeeded != (index == NO_GUARD) {
        return Err(Failure::invalid("success and a failed guard contradict each other."));
    }
    let failed = match succeeded {
        true => None,
        false => Some(FailedGuard { index, found: Entry::decode_found(&mut reader)? }),
    };
    let results = take_list(&mut reader, Written::decode)?;
    let mut revisions = BTreeMap::new();
    if reader.remaining() > 0 {
        // The router appends each partition's number and revision to the outcome of a transaction across partitions.
        for _ in 0..reader.u16()?.max(1) {
            revisions.insert(reader.u16()?, reader.u64()?);
        }
    }
    reader.end()?;
    Ok((TxnOutcome { revision, failed, results }, revisions))
}
