//! The file format of the shared WAL. Integers are little-endian; `text` and `bytes` have a `u32` length prefix.
//!
//! ```text
//! journal := header · block*                       each filled up to whole sectors, so no write tears an earlier one
//! header  := "QRTJ" · format u8 (1) · generation u64 · length of the file u64 · crc32
//! block   := generation u64 · its offset u64 · parts bytes · crc32
//! part    := file text · offset u64 · bytes
//! ```
//!
//! Blocks of other generations are left over. A block is written only when the one before it is durable: a broken one
//! is a torn write if it is the last, and damage otherwise.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};

/// The unit that disks write atomically.
pub const SECTOR: usize = 512;
const MAGIC: &[u8] = b"QRTJ\x01";
const BLOCK_HEAD: usize = 8 + 8 + 4;

/// For each file, what to write at which offset, in order.
pub type Contents = BTreeMap<String, Vec<(u64, Bytes)>>;

pub fn header(generation: u64, len: u64) -> Vec<u8> {
    sealed([MAGIC, &generation.to_le_bytes(), &len.to_le_bytes()].concat())
}

pub fn put_part(out: &mut Vec<u8>, file: &str, offset: u64, bytes: &[u8]) {
    put_bytes(out, file.as_bytes());
    out.put_u64_le(offset);
    put_bytes(out, bytes);
}

pub fn block<'a>(generation: u64, offset: u64, parts: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<u8> {
    let len: usize = parts.clone().map(<[u8]>::len).sum();
    let mut out = Vec::with_capacity(len + 2 * SECTOR);
    out.put_u64_le(generation);
    out.put_u64_le(offset);
    out.put_u32_le(len as u32);
    parts.for_each(|part| out.put_slice(part));
    sealed(out)
}

fn sealed(mut out: Vec<u8>) -> Vec<u8> {
    out.put_u32_le(crc32fast::hash(&out));
    out.resize(out.len().next_multiple_of(SECTOR), 0);
    out
}

/// Fails with the offset of the damage.
pub fn parse(data: Bytes) -> Result<Contents, usize> {
    let generation = data.get(MAGIC.len()..).and_then(<[u8]>::first_chunk).map(|bytes| u64::from_le_bytes(*bytes));
    let generation = generation.filter(|one| data.starts_with(&header(*one, data.len() as u64))).ok_or(0_usize)?;
    let mut contents = Contents::new();
    let mut at = SECTOR;
    while let Some(parts) = block_at(&data, at, generation) {
        let len = (BLOCK_HEAD + parts.len() + 4).next_multiple_of(SECTOR);
        take_parts(Reader::new(parts), &mut contents).ok_or(at)?;
        at += len;
    }
    let goes_on = (at..data.len()).step_by(SECTOR).any(|later| block_at(&data, later, generation).is_some());
    if goes_on { Err(at) } else { Ok(contents) }
}

fn block_at(data: &Bytes, at: usize, generation: u64) -> Option<Bytes> {
    let mut reader = Reader::new(data.slice(at.min(data.len())..));
    if reader.u64().ok()? != generation || reader.u64().ok()? != at as u64 {
        return None;
    }
    let parts = reader.bytes().ok()?;
    (reader.u32().ok()? == crc32fast::hash(&data[at..at + BLOCK_HEAD + parts.len()])).then_some(parts)
}

fn take_parts(mut reader: Reader, contents: &mut Contents) -> Option<()> {
    let within = |file: &String| Path::new(file).components().all(|one| matches!(one, Component::Normal(_)));
    while reader.remaining() > 0 {
        let file = reader.text().ok().filter(within)?;
        contents.entry(file).or_default().push((reader.u64().ok()?, reader.bytes().ok()?));
    }
    Some(())
}
