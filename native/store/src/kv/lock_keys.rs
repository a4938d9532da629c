//! The keys of locks.
//!
//! Every holder and waiter has a key `LOCKS · name · 0x24 · UUID · 0`, which is `[:quorate.locks/line name uuid]` in
//! the JVM. Its creation revision is both its position in the queue and its fencing token. All releases share this.

use bytes::Bytes;

/// The prefix of all keys of locks.
pub const LOCKS: &[u8] = b"\x01\x30\x21\x02quorate.locks\0line\0";
const UUID_TAG: u8 = 0x24;
/// The UUID and the end of the vector.
const SUFFIX_BYTES: usize = 17;
/// The format of a value that begins with numbers.
const NUMBERED: u8 = 4;
/// After the format, a `u32`, the time and the flag of a candidate.
const PERMITS_AT: usize = 21;

/// The key of the contender `uuid` for the lock whose `name` is an encoded key element.
pub fn lock_key(name: &[u8], uuid: u128) -> Bytes {
    [LOCKS, name, &[UUID_TAG], &uuid.to_be_bytes(), &[0]].concat().into()
}

/// The permits that the writer of a lock's `value` named: the last number of its header, which is that of a log's
/// entry. Releases up to 0.6.0 left it 0.
pub fn permits_of(value: &[u8]) -> Option<u64> {
    let bytes = value.get(PERMITS_AT..)?.first_chunk().filter(|_| value[0] == NUMBERED)?;
    Some(u64::from_le_bytes(*bytes)).filter(|permits| *permits > 0)
}

/// The prefix that `key` shares with exactly the other keys of its lock; `None` if no lock could have written it.
pub fn lock_of(key: &Bytes) -> Option<Bytes> {
    let end = key.len().checked_sub(SUFFIX_BYTES).filter(|end| *end > LOCKS.len() + 1)?;
    (key.starts_with(LOCKS) && key[end - 1] == UUID_TAG).then(|| key.slice(..end))
}
