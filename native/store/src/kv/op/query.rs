//! Reads and their answers.

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;

use super::outcome::Entry;
use super::{check_key, check_prefix, flag, malformed};

/// A read of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Read {
    /// One entry. Answered by [`GetAnswer`].
    Get {
        /// The key.
        key: Bytes,
    },
    /// Entries in the order of their keys. Answered by [`ScanAnswer`].
    Scan {
        /// Only keys with this prefix; empty for all.
        prefix: Bytes,
        /// Only keys greater than this one: the cursor.
        after: Option<Bytes>,
        /// Maximum number of entries; 0 for as many as the caps allow.
        limit: u32,
        /// Leave the values out.
        keys_only: bool,
    },
    /// The number of entries. Answered by [`CountAnswer`].
    Count {
        /// Only keys with this prefix; empty for all.
        prefix: Bytes,
    },
    /// The entries of a range in one state, in several answers: [`WalkAnswer`].
    Walk {
        /// The first key, if it is there.
        from: Bytes,
        /// The range ends before this key.
        to: Bytes,
        /// From the last key to the first.
        descending: bool,
    },
    /// The next part of a walk: [`WalkAnswer`].
    Next {
        /// Its number.
        walk: u64,
    },
    /// Ends a walk that has more. The answer is empty but for the revision.
    End {
        /// Its number.
        walk: u64,
    },
    /// What a declared prefix counts. Answered by [`GetAnswer`], whose value is an EDN map.
    Total {
        /// The prefix.
        prefix: Bytes,
    },
    /// Declared prefixes with their totals, in order. Answered by [`ScanAnswer`].
    Declared {
        /// Only those that start with this.
        prefix: Bytes,
        /// Only those greater than this one: the cursor.
        after: Option<Bytes>,
        /// Maximum number; 0 for as many as the caps allow.
        limit: u32,
    },
    /// When an entry expires. Answered by [`GetAnswer`], whose value is an EDN map.
    Expiry {
        /// The key.
        key: Bytes,
    },
    /// The revision at which a session began: 0 if there is none, `u64::MAX` while its keys are being removed.
    /// Answered by [`CountAnswer`].
    Session {
        /// Selects the partition.
        key: Bytes,
        /// The id under which the node submits there.
        node: u64,
        /// Its incarnation.
        incarnation: u64,
    },
}

/// The answer to [`Read::Get`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetAnswer {
    /// The revision up to which the node had applied.
    pub revision: u64,
    /// The entry, if there is one.
    pub found: Option<Entry>,
}

/// One entry of a [`ScanAnswer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanEntry {
    /// The key.
    pub key: Bytes,
    /// The entry; its value is empty in a scan of keys only.
    pub entry: Entry,
}

/// The answer to [`Read::Scan`], all of it at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanAnswer {
    /// The revision up to which the node had applied.
    pub revision: u64,
    /// More keys match: read again with `after` set to the last key here.
    pub more: bool,
    /// The entries in the order of their keys.
    pub entries: Vec<ScanEntry>,
}

/// The answer to [`Read::Walk`] and [`Read::Next`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalkAnswer {
    /// The next entries. If there are `more`, ask for them with [`Read::Next`].
    pub part: ScanAnswer,
    /// The number of the walk.
    pub walk: u64,
}

/// The answer to [`Read::Count`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CountAnswer {
    /// The revision of the count.
    pub revision: u64,
    /// Number of entries.
    pub count: u64,
}

impl Read {
    /// Encodes the read.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Read::Get { key } => {
                out.put_u8(1);
                put_bytes(&mut out, key);
            }
            Read::Scan { prefix, after, limit, keys_only } => {
                out.put_u8(2);
                put_bytes(&mut out, prefix);
                out.put_u8(after.is_some().into());
                if let Some(after) = after {
                    put_bytes(&mut out, after);
                }
                out.put_u32_le(*limit);
                out.put_u8((*keys_only).into());
            }
            Read::Count { prefix } => {
                out.put_u8(3);
                put_bytes(&mut out, prefix);
            }
            Read::Walk { from, to, descending } => {
                out.put_u8(4);
                put_bytes(&mut out, from);
                put_bytes(&mut out, to);
                out.put_u8((*descending).into());
            }
            Read::Next { walk } => {
                out.put_u8(5);
                out.put_u64_le(*walk);
            }
            Read::End { walk } => {
                out.put_u8(6);
                out.put_u64_le(*walk);
            }
            Read::Total { prefix } => {
                out.put_u8(7);
                put_bytes(&mut out, prefix);
            }
            Read::Declared { prefix, after, limit } => {
                out.put_u8(8);
                put_bytes(&mut out, prefix);
                out.put_u8(after.is_some().into());
                after.iter().for_each(|after| put_bytes(&mut out, after));
                out.put_u32_le(*limit);
            }
            Read::Session { key, node, incarnation } => {
                out.put_u8(10);
                put_bytes(&mut out, key);
                out.put_u64_le(*node);
                out.put_u64_le(*incarnation);
            }
            Read::Expiry { key } => {
                out.put_u8(9);
                put_bytes(&mut out, key);
            }
        }
        out
    }

    /// Whether the encoded `read` is a count.
    pub fn is_count(read: &[u8]) -> bool {
        read.first() == Some(&3)
    }

    /// Decodes a read. Fails with `Invalid` on malformed input and on invalid keys.
    pub fn decode(read: &[u8]) -> Result<Read, Failure> {
        decode_read(Reader::new(Bytes::copy_from_slice(read))).map_err(|reason| malformed("read", &reason))
    }
}

fn decode_read(mut reader: Reader) -> Result<Read, Failure> {
    let prefix = |reader: &mut Reader| {
        let prefix = reader.bytes()?;
        check_prefix(&prefix).map(|()| prefix)
    };
    let read = match reader.u8()? {
        1 => {
            let key = reader.bytes()?;
            check_key(&key)?;
            Read::Get { key }
        }
        2 => {
            let prefix = prefix(&mut reader)?;
            let after = if flag(reader.u8()?)? { Some(reader.bytes()?) } else { None };
            Read::Scan { prefix, after, limit: reader.u32()?, keys_only: flag(reader.u8()?)? }
        }
        3 => Read::Count { prefix: prefix(&mut reader)? },
        4 => {
            let (from, to) = (prefix(&mut reader)?, prefix(&mut reader)?);
            Read::Walk { from, to, descending: flag(reader.u8()?)? }
        }
        5 => Read::Next { walk: reader.u64()? },
        6 => Read::End { walk: reader.u64()? },
        7 => Read::Total { prefix: prefix(&mut reader)? },
        8 => {
            let prefix = prefix(&mut reader)?;
            let after = if flag(reader.u8()?)? { Some(reader.bytes()?) } else { None };
            Read::Declared { prefix, after, limit: reader.u32()? }
        }
        9 => Read::Expiry { key: prefix(&mut reader)? },
        10 => Read::Session { key: prefix(&mut reader)?, node: reader.u64()?, incarnation: reader.u64()? },
        other => return Err(Failure::invalid(format!("there is no read {other}."))),
    };
    reader.end()?;
    Ok(read)
}

fn answer<T>(bytes: Bytes, take: impl FnOnce(&mut Reader) -> Result<T, Failure>) -> Result<T, Failure> {
    let mut reader = Reader::new(bytes);
    take(&mut reader).and_then(|taken| reader.end().map(|()| taken)).map_err(|reason| malformed("answer", &reason))
}

impl GetAnswer {
    /// Encodes the answer.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(32 + self.found.as_ref().map_or(0, |entry| entry.value.len()));
        out.put_u64_le(self.revision);
        Entry::encode_found(self.found.as_ref(), &mut out);
        out
    }

    /// Decodes an answer. Fails with `Invalid` on malformed input.
    pub fn decode(bytes: Bytes) -> Result<GetAnswer, Failure> {
        answer(bytes, |reader| Ok(GetAnswer { revision: reader.u64()?, found: Entry::decode_found(reader)? }))
    }
}

/// Encodes a [`ScanAnswer`] entry by entry, without a copy of them in between.
#[derive(Debug)]
pub(in crate::kv) struct ScanWriter {
    out: Vec<u8>,
    count: u32,
}

/// Revision, whether there is more, and the number of entries.
const SCAN_HEAD_BYTES: usize = 8 + 1 + 4;

impl ScanWriter {
    pub fn new() -> ScanWriter {
        ScanWriter { out: vec![0; SCAN_HEAD_BYTES], count: 0 }
    }

    pub fn push(&mut self, key: &[u8], create: u64, modified: u64, value: &[u8]) {
        put_bytes(&mut self.out, key);
        self.out.put_u64_le(create);
        self.out.put_u64_le(modified);
        put_bytes(&mut self.out, value);
        self.count += 1;
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Number of bytes of the answer so far.
    pub fn bytes(&self) -> usize {
        self.out.len()
    }

    pub fn finish(mut self, revision: u64, more: bool) -> Vec<u8> {
        let mut head = &mut self.out[..SCAN_HEAD_BYTES];
        head.put_u64_le(revision);
        head.put_u8(more.into());
        head.put_u32_le(self.count);
        self.out
    }
}

impl ScanAnswer {
    /// Encodes the answer.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = ScanWriter::new();
        for ScanEntry { key, entry } in &self.entries {
            out.push(key, entry.create, entry.modified, &entry.value);
        }
        out.finish(self.revision, self.more)
    }

    /// Decodes an answer. Fails with `Invalid` on malformed input.
    pub fn decode(bytes: Bytes) -> Result<ScanAnswer, Failure> {
        answer(bytes, ScanAnswer::take)
    }

    /// The number of entries in an encoded answer, or in an encoded [`WalkAnswer`]; 0 if it is malformed.
    pub fn count(bytes: &Bytes) -> usize {
        let mut reader = Reader::new(bytes.clone());
        reader.u64().and_then(|_| reader.u8()).and_then(|_| reader.u32()).map_or(0, |count| count as usize)
    }

    fn take(reader: &mut Reader) -> Result<ScanAnswer, Failure> {
        let (revision, more, count) = (reader.u64()?, flag(reader.u8()?)?, reader.u32()? as usize);
        let mut entries = Vec::with_capacity(count.min(reader.remaining() / 24));
        for _ in 0..count {
            let key = reader.bytes()?;
            let entry = Entry { create: reader.u64()?, modified: reader.u64()?, value: reader.bytes()? };
            entries.push(ScanEntry { key, entry });
        }
        Ok(ScanAnswer { revision, more, entries })
    }
}

impl WalkAnswer {
    /// Encodes the answer.
    pub fn encode(&self) -> Vec<u8> {
        WalkAnswer::ending(self.part.encode(), self.walk)
    }

    /// The encoded answer with the encoded `part`.
    pub(in crate::kv) fn ending(mut part: Vec<u8>, walk: u64) -> Vec<u8> {
        part.put_u64_le(walk);
        part
    }

    /// Decodes an answer. Fails with `Invalid` on malformed input.
    pub fn decode(bytes: Bytes) -> Result<WalkAnswer, Failure> {
        answer(bytes, |reader| Ok(WalkAnswer { part: ScanAnswer::take(reader)?, walk: reader.u64()? }))
    }
}

impl CountAnswer {
    /// Encodes the answer.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(16);
        out.put_u64_le(self.revision);
        out.put_u64_le(self.count);
        out
    }

    /// Decodes an answer. Fails with `Invalid` on malformed input.
    pub fn decode(bytes: Bytes) -> Result<CountAnswer, Failure> {
        answer(bytes, |reader| Ok(CountAnswer { revision: reader.u64()?, count: reader.u64()? }))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    fn reads() -> Vec<Read> {
        let scan = |after, keys_only| Read::Scan { prefix: bytes("p"), after, limit: 10, keys_only };
        vec![
            Read::Get { key: bytes("k") },
            scan(None, true),
            scan(Some(bytes("p1")), false),
            Read::Count { prefix: bytes("") },
            Read::Walk { from: bytes("a"), to: bytes("b"), descending: true },
            Read::Next { walk: 7 },
            Read::End { walk: 8 },
        ]
    }

    #[test]
    fn reads_and_answers_come_back_as_they_went() {
        for read in reads() {
            assert_eq!(Read::decode(&read.encode()).unwrap(), read);
        }
        let entry = Entry { create: 1, modified: 2, value: bytes("v") };
        let get = GetAnswer { revision: 3, found: Some(entry.clone()) };
        assert_eq!(GetAnswer::decode(get.encode().into()).unwrap(), get);
        let scan = ScanAnswer { revision: 4, more: true, entries: vec![ScanEntry { key: bytes("k"), entry }] };
        assert_eq!(ScanAnswer::decode(scan.encode().into()).unwrap(), scan);
        let walk = WalkAnswer { part: scan, walk: 9 };
        assert_eq!(WalkAnswer::decode(walk.encode().into()).unwrap(), walk);
        let count = CountAnswer { revision: 5, count: 6 };
        assert_eq!(CountAnswer::decode(count.encode().into()).unwrap(), count);
    }

    #[test]
    fn every_truncation_is_an_error() {
        for whole in reads().iter().map(Read::encode) {
            for len in 0..whole.len() {
                assert!(Read::decode(&whole[..len]).is_err(), "cut at {len}");
            }
        }
    }

    #[test]
    fn a_claimed_count_does_not_allocate() {
        let mut out = ScanWriter::new().finish(1, false);
        out[SCAN_HEAD_BYTES - 4..].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(ScanAnswer::decode(out.into()).is_err());
    }
}
