//! Stores keys that exceed fjall's limit of 65,535 bytes. Ours may have 64 KiB, plus a prefix.
//!
//! ```text
//! key   := head (65,000 bytes) · SHA-256 of the tail
//! value := length of the tail u16 · tail · value
//! ```
//!
//! Keys with the same head stay adjacent, but a scan has to sort them.

use std::borrow::Cow;
use std::iter::Peekable;

use fjall::{KvPair, Slice};
use quorate_base::error::{Code, Failure};
use ring::digest::{SHA256, digest};

use crate::kv::record::{SharedBytes, end_of_prefix};
use crate::kv::storage::interface::{Change, Order, Stored};

const HEAD_BYTES: usize = 65_000;

fn split(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.split_at_checked(HEAD_BYTES)
}

/// The key under which fjall has `key`.
pub fn encode_key(key: &[u8]) -> Cow<'_, [u8]> {
    split(key).map_or(key.into(), |(head, tail)| [head, digest(&SHA256, tail).as_ref()].concat().into())
}

pub fn encode((key, stored): &Change) -> (Slice, Option<Slice>) {
    let value = stored.as_ref().map(|stored| match split(key) {
        Some((_, tail)) => [&(tail.len() as u16).to_le_bytes(), tail, stored].concat().into(),
        None => Slice::new(stored),
    });
    (Slice::new(&encode_key(key)), value)
}

/// Copies the record out of fjall's block, all of which it would otherwise keep in memory.
pub fn decode(key: &[u8], value: &[u8]) -> Result<Stored, Failure> {
    let Some((head, _)) = split(key) else { return Ok((key.into(), value.into())) };
    let (tail, stored) = value
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u16::from_le_bytes(*length).into()))
        .ok_or_else(|| Failure::new(Code::Corrupt, "A record with a long key is truncated."))?;
    Ok(([head, tail].concat().into(), stored.into()))
}

/// The records of `from..end`, given a way to `scan` a range of fjall's keys in this `order`.
pub fn range<I: Iterator<Item = Result<KvPair, Failure>>>(
    (from, end): (&[u8], &[u8]),
    order: Order,
    scan: impl FnOnce(&[u8], &[u8]) -> I,
) -> Decoded<I> {
    let upper: Cow<[u8]> = split(end).map_or(end.into(), |(head, _)| end_of_prefix(head).into());
    let source = scan(split(from).map_or(from, |(head, _)| head), &upper).peekable();
    Decoded { source, range: from.into()..end.into(), order, group: Vec::new() }
}

pub struct Decoded<I: Iterator> {
    source: Peekable<I>,
    range: std::ops::Range<SharedBytes>,
    order: Order,
    /// The remaining records with the current head, the next one last.
    group: Vec<Stored>,
}

impl<I: Iterator<Item = Result<KvPair, Failure>>> Decoded<I> {
    fn advance(&mut self) -> Result<Option<Stored>, Failure> {
        while self.group.is_empty() {
            let Some((key, value)) = self.source.next().transpose()? else { break };
            let first = decode(&key, &value)?;
            let Some((head, _)) = split(&key) else { return Ok(Some(first)) };
            let mut group = vec![first];
            while let Some(item) = self.source.next_if(|item| !matches!(item, Ok((key, _)) if !key.starts_with(head))) {
                let (key, value) = item?;
                group.push(decode(&key, &value)?);
            }
            group.retain(|(key, _)| self.range.contains(key));
            group.sort();
            if self.order == Order::Ascending {
                group.reverse();
            }
            self.group = group;
        }
        Ok(self.group.pop())
    }
}

impl<I: Iterator<Item = Result<KvPair, Failure>>> Iterator for Decoded<I> {
    type Item = Result<Stored, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}
