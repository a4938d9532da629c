//! Registers and lists as entries of the key-value store.
//!
//! ```text
//! register/KEY := value     padding/KEY := padding      both written by each command, so that it has several changes
//! list/KEY/VALUE := padding                             in the order of their revisions
//! ```

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::kv::op::{
    Condition, GetAnswer, Guard, Read, ScanAnswer, ScanEntry, Txn, TxnOutcome, Write, Written,
};

use crate::clients::LISTS_FROM;
use crate::command::{Answer, Ask, Deed};
use crate::world::Seen;

/// The bytes of a key or value.
pub fn text(what: impl Display) -> Bytes {
    what.to_string().into()
}

fn register(key: u32) -> Bytes {
    text(format_args!("register/{key}"))
}

/// The command `ask`, with `padding` additional bytes. Fails with `Invalid`.
pub fn command(ask: &Ask, padding: usize) -> Result<Bytes, Failure> {
    let padding = Bytes::from(vec![b'.'; padding]);
    let set = |key: u32, value: u32| {
        let value = Write::Put { key: register(key), value: text(value) };
        vec![value, Write::Put { key: text(format_args!("padding/{key}")), value: padding.clone() }]
    };
    let (guards, mut writes, shown) = match ask.deed {
        Deed::Put { key, value } => (Vec::new(), set(key, value), register(key)),
        Deed::Cas { key, expected, value } => {
            let condition = if expected == 0 { Condition::Absent } else { Condition::Value(text(expected)) };
            (vec![Guard { key: register(key), condition }], set(key, value), register(key))
        }
        Deed::Append { key, value } => {
            let key = text(format_args!("list/{key}/{value}"));
            (Vec::new(), vec![Write::Put { key: key.clone(), value: padding }], key)
        }
    };
    writes.push(Write::Get { key: shown });
    Txn { guards, writes, else_writes: Vec::new() }.encode().map(Bytes::from)
}

/// The answer to `ask`. Its `id` is 0 if the store shows what another command wrote. Fails with `Invalid`.
pub fn answer(bytes: &Bytes, ask: &Ask) -> Result<Answer, Failure> {
    let outcome = TxnOutcome::decode(bytes.clone())?;
    let own = match (outcome.results.last(), ask.deed) {
        (Some(Written::Found(Some(entry))), Deed::Append { .. }) => entry.modified == outcome.revision,
        (Some(Written::Found(Some(entry))), Deed::Put { value, .. } | Deed::Cas { value, .. }) => {
            entry.modified == outcome.revision && entry.value == text(value)
        }
        _ => outcome.failed.is_some(),
    };
    Ok(Answer { index: outcome.revision, id: if own { ask.id } else { 0 }, done: outcome.failed.is_none() })
}

/// Reads the register or list `key`.
pub fn read(key: u32) -> Bytes {
    let prefix = text(format_args!("list/{key}/"));
    let read = match key >= LISTS_FROM {
        true => Read::Scan { prefix, after: None, limit: 0, keys_only: true },
        false => Read::Get { key: register(key) },
    };
    read.encode().into()
}

/// What [`read`] found. Fails with `Invalid`, and with `Internal` if the list is too long for one answer.
pub fn seen(key: u32, answer: Bytes) -> Result<Seen, Failure> {
    if key < LISTS_FROM {
        let found = GetAnswer::decode(answer)?.found;
        return Ok(Seen::Value(found.map_or(Ok(0), |entry| number(&entry.value))?));
    }
    let mut scan = ScanAnswer::decode(answer)?;
    if scan.more {
        return Err(Failure::internal("The list is too long for this simulation."));
    }
    scan.entries.sort_by_key(|found| found.entry.create);
    let value = |found: &ScanEntry| number(found.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
    scan.entries.iter().map(value).collect::<Result<_, _>>().map(Seen::List)
}

fn number<T: FromStr>(bytes: &[u8]) -> Result<T, Failure> {
    let number = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| Failure::internal(format!("{} is no number.", String::from_utf8_lossy(bytes))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_engine::kv::op::Entry;

    #[test]
    fn an_answer_that_shows_another_value_is_that_of_another_command() {
        let ask = Ask { id: 7, deed: Deed::Put { key: 1, value: 5 } };
        let answered = |value: &'static str| {
            let entry = Entry { create: 2, modified: 9, value: value.into() };
            let results = vec![Written::Existed(true), Written::Existed(true), Written::Found(Some(entry))];
            answer(&TxnOutcome { revision: 9, failed: None, results }.encode().into(), &ask).unwrap()
        };
        assert_eq!(answered("5"), Answer { index: 9, id: 7, done: true });
        assert_eq!(answered("6").id, 0);
    }

    #[test]
    fn a_list_is_in_the_order_of_its_revisions() {
        let found = |value: u32, create| ScanEntry {
            key: text(format_args!("list/1000/{value}")),
            entry: Entry { create, modified: create, value: Bytes::new() },
        };
        let scan = |more| ScanAnswer { revision: 9, more, entries: vec![found(10, 8), found(9, 3)] }.encode().into();
        assert_eq!(seen(LISTS_FROM, scan(false)).unwrap(), Seen::List(vec![9, 10]));
        assert!(seen(LISTS_FROM, scan(true)).is_err());
    }
}
