//! Appending entries, without the rules of a queue or log. See `op` for the semantics.
//!
//! An appended entry's value has a header, visible to all readers:
//!
//! ```text
//! 4 u8 · taken u32 · count u64 · bytes u64 · weight u64 · value
//! ```
//!
//! The two highest bits of `taken` are [`Header::unsettled`] and [`Header::suspect`].

use bytes::{Buf, BufMut};

use super::layout::integer;
use crate::kv::commands::legacy;
use crate::kv::commands::step::{Abort, Step};
use crate::kv::op::{Append, Due, Written, check_key};
use crate::kv::record::totals::Sums;

/// The first byte of a value that is EDN text.
pub const EDN: u8 = 1;
/// The first byte of a value that is a byte array.
pub const BYTE_ARRAY: u8 = 2;
/// The first byte of a value with a header.
const NUMBERED: u8 = 4;
const HEADER_BYTES: usize = 1 + 4 + 3 * 8;

const UNSETTLED: u32 = 1 << 31;
const SUSPECT: u32 = 1 << 30;
const TAKEN_MAX: u32 = SUSPECT - 1;

/// The header of a job or log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The attempts so far.
    pub taken: u32,
    /// Set by a claim and cleared when the job is settled. On a ready job, it shows that its consumer crashed.
    pub unsettled: bool,
    /// The delivery before the current one ended in a crash.
    pub suspect: bool,
    /// The log's running totals, including this entry.
    pub sums: Sums,
}

impl Header {
    /// Records when a job becomes ready, in epoch milliseconds. Jobs have no running count, so this takes its place.
    pub fn due(self, due: Due, now_ms: u64) -> Header {
        let count = match due {
            Due::Now => now_ms,
            Due::After(ms) => now_ms.saturating_add(ms),
            Due::At(at) => at.max(now_ms),
        };
        Header { sums: Sums { count, ..self.sums }, ..self }
    }

    /// Splits a value into its header, which is the default if it has none, and its payload.
    pub fn split(value: &[u8]) -> (Header, &[u8]) {
        if !has_header(value) {
            return (Header::default(), value);
        }
        let mut rest = &value[1..];
        let taken = rest.get_u32_le();
        let sums = Sums { count: rest.get_u64_le(), bytes: rest.get_u64_le(), weight: rest.get_u64_le() };
        let unsettled = taken & UNSETTLED != 0;
        let suspect = taken & SUSPECT != 0;
        (Header { taken: taken & TAKEN_MAX, unsettled, suspect, sums }, rest)
    }

    /// Marks whether a blocked job or a successor has a delay. Otherwise a clock that goes back would give it one. Such
    /// a job was never claimed, so this takes the place of [`Header::claimed_ms`].
    pub fn waiting(self, now_ms: u64, due: Due) -> Header {
        self.claimed_at((Header::default().due(due, now_ms).sums.count > now_ms).into())
    }

    /// Reverses [`Header::waiting`], and returns when the job is due.
    pub fn done_waiting(self) -> (Header, Due) {
        (self.claimed_at(0), if self.claimed_ms() == 0 { Due::Now } else { Due::At(self.sums.count) })
    }

    /// Records the node that claims a job. Jobs have no running size, so this takes its place.
    pub fn claimed_by(self, node: u64) -> Header {
        Header { sums: Sums { bytes: node, ..self.sums }, ..self }
    }

    /// When a job was last claimed, in epoch milliseconds. Jobs have no weight, so this takes its place.
    pub fn claimed_ms(self) -> u64 {
        self.sums.weight
    }

    /// Sets [`Header::claimed_ms`].
    pub fn claimed_at(self, epoch_ms: u64) -> Header {
        Header { sums: Sums { weight: epoch_ms, ..self.sums }, ..self }
    }

    /// The reverse of [`Header::split`].
    pub fn join(self, payload: &[u8]) -> Vec<u8> {
        let flags = (u32::from(self.unsettled) * UNSETTLED) | (u32::from(self.suspect) * SUSPECT);
        let mut out = Vec::with_capacity(HEADER_BYTES + payload.len());
        out.put_u8(NUMBERED);
        out.put_u32_le(self.taken.min(TAKEN_MAX) | flags);
        [self.sums.count, self.sums.bytes, self.sums.weight].iter().for_each(|sum| out.put_u64_le(*sum));
        out.put_slice(payload);
        out
    }
}

/// Whether `value` begins with a [`Header`].
pub fn has_header(value: &[u8]) -> bool {
    value.len() >= HEADER_BYTES && value[0] == NUMBERED
}

/// See [`Write::Append`](crate::kv::op::Write::Append).
pub fn append(step: &mut Step, append: &Append) -> Result<Written, Abort> {
    let place = [&integer(step.command.index)[..], &integer(step.position as u64), &append.end].concat();
    let home = [&append.prefix[..], &place].concat();
    check_key(&home).map_err(Abort::Refused)?;
    let bytes = home.len() + HEADER_BYTES + append.value.len();
    let sums = step.overlay.count_appended(&append.prefix, bytes as u64, append.weight)?;
    let value = Header { sums, ..Header::default() }.join(&append.value);
    if let Some((aside, ms)) = &append.aside {
        return legacy::append_aside(step, &[&aside[..], &place].concat(), &value, *ms, &home);
    }
    step.put(&home, &value)?;
    Ok(Written::Appended(home.into()))
}
