//! Queue operations: append, take, and delayed requeue. See `op` for their semantics.
//!
//! An appended entry's value has a header, visible to all readers:
//!
//! ```text
//! 4 u8 · taken u32 · count u64 · bytes u64 · weight u64 · value
//! ```

use bytes::{BufMut, Bytes};

use super::execute::{Budget, Refusable};
use super::expiry;
use super::op::{Append, Life, Written, check_key};
use super::overlay::Overlay;
use super::record::Record;
use super::totals::Sums;
use crate::base::limits::{DELETE_RANGE_MAX, ENTRY_BYTES_MAX};
use crate::base::machine::Committed;
use crate::base::planted::{self, Defect};

/// The first byte of such a value.
const NUMBERED: u8 = 4;
/// The size of the header.
const NUMBERS_BYTES: usize = 1 + 4 + 3 * 8;

/// See [`Write::PutAside`](super::op::Write::PutAside): `away` is how long, and the key after that.
pub(super) fn put_aside(
    overlay: &mut Overlay,
    key: &[u8],
    value: &[u8],
    away: (u64, &[u8]),
    command: &Committed,
) -> Refusable<bool> {
    let mark = match expiry::begin(overlay, Life::Ttl(away.0), command)? {
        Ok(mark) => mark,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let existed = overlay.put_until(key, value, Some(mark), command.index)?;
    expiry::requeue_on_expiry(overlay, mark, key, away.1)?;
    Ok(Ok(existed))
}

/// See [`Write::Append`](super::op::Write::Append); `position` is that of the write in its command.
pub(super) fn append(
    overlay: &mut Overlay,
    append: &Append,
    position: usize,
    command: &Committed,
) -> Refusable<Written> {
    let mut place = Vec::with_capacity(2 * 10 + append.end.len());
    put_integer(&mut place, command.index);
    put_integer(&mut place, position as u64);
    place.extend_from_slice(&append.end);
    let home = [&append.prefix[..], &place].concat();
    if let Err(refusal) = check_key(&home) {
        return Ok(Err(refusal));
    }
    let bytes = home.len() + NUMBERS_BYTES + append.value.len();
    let sums = overlay.count_appended(&append.prefix, bytes as u64, append.weight)?;
    let value = numbered(sums, &append.value);
    let Some((aside, ms)) = &append.aside else {
        overlay.put(&home, &value, command.index)?;
        return Ok(Ok(Written::Appended(home.into())));
    };
    let key = [&aside[..], &place].concat();
    if let Err(refusal) = check_key(&key) {
        return Ok(Err(refusal));
    }
    let put = put_aside(overlay, &key, &value, (*ms, &home), command)?;
    Ok(put.map(|_existed| Written::Appended(key.into())))
}

/// See [`Write::Take`](super::op::Write::Take).
pub(super) fn take(
    overlay: &mut Overlay,
    prefix: &[u8],
    aside: &[u8],
    max: u32,
    command: &Committed,
    budget: &mut Budget,
) -> Refusable<Written> {
    let max = if max == 0 { budget.removals } else { budget.removals.min(max as usize) };
    let found = overlay.first_keys(prefix, max)?;
    let mut taken: Vec<(Bytes, Bytes)> = Vec::with_capacity(found.len());
    if found.is_empty() {
        return Ok(Ok(Written::Taken(taken)));
    }
    let mark = match expiry::begin(overlay, Life::Session, command)? {
        Ok(mark) => mark,
        Err(refusal) => return Ok(Err(refusal)),
    };
    for full in found {
        let home = &full[1..];
        let Some(stored) = overlay.get(home)? else { continue };
        let value = taken_once_more(Record::parse(&stored)?.value);
        // The first entry is exempt from the size budget.
        let first = budget.found_bytes == ENTRY_BYTES_MAX && budget.removals == DELETE_RANGE_MAX;
        if value.len() > budget.found_bytes && !first {
            break;
        }
        budget.found_bytes = budget.found_bytes.saturating_sub(value.len());
        budget.removals -= 1;
        let key = [aside, &home[prefix.len()..]].concat();
        if let Err(refusal) = check_key(&key) {
            return Ok(Err(refusal));
        }
        if !planted::is(Defect::TakenStaysReady) {
            overlay.delete(home, command.index)?;
        }
        overlay.put_until(&key, &value, Some(mark), command.index)?;
        expiry::requeue_on_expiry(overlay, mark, &key, home)?;
        taken.push((key.into(), value.into()));
    }
    Ok(Ok(Written::Taken(taken)))
}

fn numbered(sums: Sums, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(NUMBERS_BYTES + value.len());
    out.put_u8(NUMBERED);
    out.put_u32_le(0);
    [sums.count, sums.bytes, sums.weight].iter().for_each(|sum| out.put_u64_le(*sum));
    out.put_slice(value);
    out
}

/// `value` with its delivery count incremented; unchanged if it has no header.
fn taken_once_more(value: &[u8]) -> Vec<u8> {
    let mut value = value.to_vec();
    if value.len() >= NUMBERS_BYTES
        && value[0] == NUMBERED
        && let Some(taken) = value[1..].first_chunk_mut::<4>()
    {
        *taken = u32::from_le_bytes(*taken).saturating_add(1).to_le_bytes();
    }
    value
}

/// An element of a key, as `quorate.kv` encodes it.
fn put_integer(out: &mut Vec<u8>, number: u64) {
    let unused = number.leading_zeros() as usize / 8;
    out.put_slice(&[0x10, 0x80 + (8 - unused) as u8]);
    out.put_slice(&number.to_be_bytes()[unused..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_in_keys_are_those_of_quorate_kv_and_in_order() {
        let encoded = |number| {
            let mut out = Vec::new();
            put_integer(&mut out, number);
            out
        };
        assert_eq!(encoded(0), [0x10, 0x80]);
        assert_eq!(encoded(255), [0x10, 0x81, 255]);
        assert_eq!(encoded(256), [0x10, 0x82, 1, 0]);
        let numbers = [0, 1, 127, 128, 255, 256, 65_535, 65_536, 1 << 40, u64::MAX >> 1];
        assert!(numbers.map(encoded).is_sorted());
    }

    #[test]
    fn only_numbered_values_count_how_often_they_were_taken() {
        let value = numbered(Sums { count: 1, bytes: 2, weight: 3 }, b"x");
        let taken = taken_once_more(&taken_once_more(&value));
        assert_eq!((taken[1], &taken[5..]), (2, &value[5..]));
        for other in [&b""[..], b"\x04", b"\x01plain text that is longer than the numbers"] {
            assert_eq!(taken_once_more(other), other);
        }
    }
}
