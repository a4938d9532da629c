//! Commands: transactions of guards and writes.

use bytes::{BufMut, Bytes};
use quorate_base::codec::{Reader, put_bytes};
use quorate_base::error::Failure;

use super::write::{Append, Lifetime, Write};
use super::{check_key, malformed};

const VERSION: u8 = 1;

/// The condition of a guard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The key exists.
    Exists,
    /// The key does not exist.
    Absent,
    /// The key exists with exactly this value.
    Value(Bytes),
    /// The key was last changed at this revision.
    ModRevision(u64),
    /// The key was created at this revision.
    CreateRevision(u64),
    /// The key is a declared prefix, and no key with it changed after this revision.
    Unchanged(u64),
    /// The key is a declared prefix, and this is at most so much there.
    AtMost(Measure, u64),
}

/// What a declared prefix counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// The keys that are there.
    Count = 0,
    /// Their bytes, with those of their values.
    Bytes = 1,
    /// The entries that were ever appended, see [`Write::Append`].
    AppendedCount = 2,
    /// Their bytes.
    AppendedBytes = 3,
    /// Their weight.
    AppendedWeight = 4,
}

/// A condition on one key, tested before any write of the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    /// The key.
    pub key: Bytes,
    /// What must hold.
    pub condition: Condition,
}

/// A command: if all guards hold, `writes` take effect, otherwise `else_writes`; atomically and in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions.
    pub guards: Vec<Guard>,
    /// The writes when all guards hold.
    pub writes: Vec<Write>,
    /// The writes when a guard fails.
    pub else_writes: Vec<Write>,
}

impl Guard {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), Failure> {
        check_key(&self.key)?;
        put_bytes(out, &self.key);
        match &self.condition {
            Condition::Exists => out.put_u8(1),
            Condition::Absent => out.put_u8(2),
            Condition::Value(value) => {
                out.put_u8(3);
                put_bytes(out, value);
            }
            Condition::ModRevision(revision) => {
                out.put_u8(4);
                out.put_u64_le(*revision);
            }
            Condition::CreateRevision(revision) => {
                out.put_u8(5);
                out.put_u64_le(*revision);
            }
            Condition::Unchanged(revision) => {
                out.put_u8(6);
                out.put_u64_le(*revision);
            }
            Condition::AtMost(measure, most) => {
                out.put_slice(&[7, *measure as u8]);
                out.put_u64_le(*most);
            }
        }
        Ok(())
    }

    fn decode(reader: &mut Reader) -> Result<Guard, Failure> {
        let key = reader.bytes()?;
        check_key(&key)?;
        let condition = match reader.u8()? {
            1 => Condition::Exists,
            2 => Condition::Absent,
            3 => Condition::Value(reader.bytes()?),
            4 => Condition::ModRevision(reader.u64()?),
            5 => Condition::CreateRevision(reader.u64()?),
            6 => Condition::Unchanged(reader.u64()?),
            7 => Condition::AtMost(Measure::decode(reader.u8()?)?, reader.u64()?),
            other => return Err(Failure::invalid(format!("there is no guard {other}."))),
        };
        Ok(Guard { key, condition })
    }
}

impl Measure {
    fn decode(byte: u8) -> Result<Measure, Failure> {
        let all =
            [Measure::Count, Measure::Bytes, Measure::AppendedCount, Measure::AppendedBytes, Measure::AppendedWeight];
        let found = all.into_iter().find(|measure| *measure as u8 == byte);
        found.ok_or_else(|| Failure::invalid(format!("there is no measure {byte}.")))
    }
}

impl Txn {
    /// An unconditional put.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Txn {
        let write = Write::Put { key: key.into(), value: value.into() };
        Txn { writes: vec![write], ..Txn::default() }
    }

    /// An unconditional delete.
    pub fn delete(key: impl Into<Bytes>) -> Txn {
        Txn { writes: vec![Write::Delete { key: key.into() }], ..Txn::default() }
    }

    /// An unconditional add.
    pub fn add(key: impl Into<Bytes>, number: i64) -> Txn {
        Txn { writes: vec![Write::Add { key: key.into(), number }], ..Txn::default() }
    }

    /// An unconditional put that ends by itself.
    pub fn put_for(key: impl Into<Bytes>, value: impl Into<Bytes>, life: Lifetime) -> Txn {
        Txn { writes: vec![Write::PutFor { key: key.into(), value: value.into(), life }], ..Txn::default() }
    }

    /// An unconditional append of `value` below `prefix`.
    pub fn append(prefix: impl Into<Bytes>, value: impl Into<Bytes>) -> Txn {
        let append = Append { prefix: prefix.into(), value: value.into(), ..Append::default() };
        Txn { writes: vec![Write::Append(append)], ..Txn::default() }
    }

    /// An unconditional take of at most `max` entries.
    pub fn take(prefix: impl Into<Bytes>, aside: impl Into<Bytes>, max: u32) -> Txn {
        Txn { writes: vec![Write::Take { prefix: prefix.into(), aside: aside.into(), max }], ..Txn::default() }
    }

    /// A put that takes effect only when `condition` holds for the same key: compare-and-set.
    pub fn put_if(key: impl Into<Bytes>, condition: Condition, value: impl Into<Bytes>) -> Txn {
        let key = key.into();
        Txn { guards: vec![Guard { key: key.clone(), condition }], ..Txn::put(key, value) }
    }

    /// Encodes the command. Fails with `Invalid` when a key is empty or too long, or when there are more than 65,535
    /// guards or writes.
    pub fn encode(&self) -> Result<Vec<u8>, Failure> {
        let mut out = vec![VERSION];
        put_list(&mut out, &self.guards, Guard::encode)?;
        put_list(&mut out, &self.writes, Write::encode)?;
        put_list(&mut out, &self.else_writes, Write::encode)?;
        Ok(out)
    }

    /// Whether `command` is one unconditional put, the most frequent command. Needs no decoding.
    pub fn is_plain_put(command: &[u8]) -> bool {
        command.starts_with(&[VERSION, 0, 0, 1, 0, 1])
    }

    /// Decodes a command; keys and values share its memory. Fails with `Invalid` on malformed input.
    pub fn decode(command: Bytes) -> Result<Txn, Failure> {
        decode_txn(Reader::new(command)).map_err(|reason| malformed("command", &reason))
    }
}

fn decode_txn(mut reader: Reader) -> Result<Txn, Failure> {
    let version = reader.u8()?;
    if version != VERSION {
        return Err(Failure::invalid(format!("there is no command format {version}.")));
    }
    let guards = take_list(&mut reader, Guard::decode)?;
    let writes = take_list(&mut reader, Write::decode)?;
    let else_writes = take_list(&mut reader, Write::decode)?;
    reader.end()?;
    Ok(Txn { guards, writes, else_writes })
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: &[T],
    put: impl Fn(&T, &mut Vec<u8>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let count = u16::try_from(items.len())
        .map_err(|_| Failure::invalid(format!("{} guards or writes in one command; at most 65535.", items.len())))?;
    out.put_u16_le(count);
    items.iter().try_for_each(|item| put(item, out))
}

pub(super) fn take_list<T>(
    reader: &mut Reader,
    take: impl Fn(&mut Reader) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    // Every item has at least two bytes, so a false count cannot cause a large allocation.
    let count = reader.u16()? as usize;
    let mut items = Vec::with_capacity(count.min(reader.remaining() / 2));
    for _ in 0..count {
        items.push(take(reader)?);
    }
    Ok(items)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_base::error::Code;
    use quorate_base::limits::KEY_BYTES_MAX;

    use super::super::{Entry, FailedGuard, TxnOutcome, Written};
    use super::*;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    fn everything() -> Txn {
        let guard = |condition| Guard { key: bytes("guarded"), condition };
        Txn {
            guards: vec![
                guard(Condition::Exists),
                guard(Condition::Absent),
                guard(Condition::Value(bytes("v"))),
                guard(Condition::ModRevision(4)),
                guard(Condition::CreateRevision(5)),
                guard(Condition::Unchanged(6)),
                guard(Condition::AtMost(Measure::AppendedWeight, 7)),
            ],
            writes: vec![
                Write::Put { key: bytes("a"), value: bytes("") },
                Write::Delete { key: bytes("b") },
                Write::Add { key: bytes("n"), number: -2 },
                Write::DeleteRange { from: bytes("a"), to: bytes("b"), limit: 9 },
                Write::Declare { prefix: bytes("p/") },
                Write::Get { key: bytes("a") },
                Write::PutFor { key: bytes("a"), value: bytes("v"), life: Lifetime::Session },
                Write::PutFor { key: bytes("a"), value: bytes("v"), life: Lifetime::Ttl(9) },
                Write::PutAside { key: bytes("a"), value: bytes("v"), ms: 9, home: bytes("b") },
                Write::Append(Append { prefix: bytes("q"), value: bytes("v"), weight: 3, ..Append::default() }),
                Write::Append(Append { prefix: bytes("q"), aside: Some((bytes("w"), 9)), ..Append::default() }),
                Write::Take { prefix: bytes("q"), aside: bytes("h"), max: 5 },
            ],
            else_writes: vec![Write::Put { key: bytes("c"), value: Bytes::from(vec![0xff; 300]) }],
        }
    }

    #[test]
    fn commands_and_outcomes_come_back_as_they_went() {
        assert_eq!(Txn::decode(everything().encode().unwrap().into()).unwrap(), everything());
        let found = Some(Entry { create: 1, modified: 2, value: bytes("value") });
        for failed in [None, Some(FailedGuard { index: 3, found }), Some(FailedGuard { index: 0, found: None })] {
            let results = vec![
                Written::Existed(true),
                Written::Existed(false),
                Written::Number(i64::MIN),
                Written::Removed { count: 7, more: true },
                Written::Found(None),
                Written::Found(Some(Entry { create: 1, modified: 2, value: bytes("value") })),
                Written::Appended(bytes("key")),
                Written::Taken(vec![(bytes("key"), bytes("value")), (bytes("other"), bytes(""))]),
            ];
            let outcome = TxnOutcome { revision: 9, failed, results };
            assert_eq!(TxnOutcome::decode(outcome.encode().into()).unwrap(), outcome);
        }
    }

    #[test]
    fn the_bytes_of_a_put_are_those_of_the_contract() {
        let put = Txn::put(bytes("k"), bytes("vv")).encode().unwrap();
        assert_eq!(put, b"\x01\0\0\x01\0\x01\x01\0\0\0k\x02\0\0\0vv\0\0");
        let results = vec![Written::Existed(true), Written::Number(258)];
        let outcome = TxnOutcome { revision: 7, failed: None, results };
        assert_eq!(outcome.encode(), b"\x01\x07\0\0\0\0\0\0\0\xff\xff\x02\0\x01\x01\x02\x02\x01\0\0\0\0\0\0");
    }

    #[test]
    fn every_truncation_and_every_surplus_is_invalid() {
        let mut whole = everything().encode().unwrap();
        for len in 0..whole.len() {
            let cut = Txn::decode(Bytes::copy_from_slice(&whole[..len]));
            assert_eq!(cut.unwrap_err().code, Code::Invalid, "cut at {len}");
        }
        whole.push(0);
        assert_eq!(Txn::decode(whole.into()).unwrap_err().code, Code::Invalid);
    }

    #[test]
    fn keys_have_bounds() {
        assert!(Txn::put(bytes(""), bytes("v")).encode().is_err());
        assert!(Txn::put(vec![0; KEY_BYTES_MAX], bytes("v")).encode().is_ok());
        assert!(Txn::put(vec![0; KEY_BYTES_MAX + 1], bytes("v")).encode().is_err());
    }
}
