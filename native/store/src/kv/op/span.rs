//! Sets of keys, and the keys that a transaction can touch.

use serde::{Deserialize, Serialize};

use super::{Condition, Txn, Write};

/// The prefix of all keys of queues and logs. A command on one of them may touch any other.
pub(in crate::kv) const QUEUES: &[u8] = b"\x01\x30\x21\x02quorate.queues\0";

/// A half-open range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The inclusive start.
    pub from: Vec<u8>,
    /// The exclusive end; `None` is unbounded.
    pub to: Option<Vec<u8>>,
}

impl KeyRange {
    fn ends_after(&self, key: &[u8]) -> bool {
        self.to.as_deref().is_none_or(|to| key < to)
    }
}

/// The keys that one guard, write or read names.
#[derive(Clone, Copy, Debug)]
pub(in crate::kv) enum Keys<'a> {
    One(&'a [u8]),
    Prefix(&'a [u8]),
    Between(&'a [u8], &'a [u8]),
}

impl Keys<'_> {
    pub fn range(self) -> KeyRange {
        match self {
            Keys::One(key) => KeyRange { from: key.to_vec(), to: Some([key, &[0]].concat()) },
            Keys::Between(from, to) => KeyRange { from: from.to_vec(), to: Some(to.to_vec()) },
            Keys::Prefix(prefix) => {
                let last = prefix.iter().rposition(|byte| *byte != u8::MAX);
                KeyRange { from: prefix.to_vec(), to: last.map(|at| [&prefix[..at], &[prefix[at] + 1]].concat()) }
            }
        }
    }
}

/// A set of keys, as ascending ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<KeyRange>")]
pub struct Span(Vec<KeyRange>);

impl From<Vec<KeyRange>> for Span {
    fn from(mut ranges: Vec<KeyRange>) -> Span {
        ranges.retain(|range| range.ends_after(&range.from));
        ranges.sort_by(|one, other| one.from.cmp(&other.from));
        ranges.dedup_by(|next, merged| {
            let Some(end) = &merged.to else { return true };
            let touches = next.from <= *end;
            if touches && next.ends_after(end) {
                merged.to = next.to.take();
            }
            touches
        });
        Span(ranges)
    }
}

impl FromIterator<KeyRange> for Span {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Span {
        Vec::from_iter(ranges).into()
    }
}

impl Span {
    /// The ranges, ascending.
    pub fn ranges(&self) -> &[KeyRange] {
        &self.0
    }

    /// The ranges that end after `key`.
    fn seek(&self, key: &[u8]) -> &[KeyRange] {
        &self.0[self.0.partition_point(|range| !range.ends_after(key))..]
    }

    /// Whether `key` is in the set.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.seek(key).first().is_some_and(|range| range.from.as_slice() <= key)
    }

    /// Whether the sets share a key.
    pub fn overlaps(&self, other: &Span) -> bool {
        let (few, many) = if self.0.len() < other.0.len() { (self, other) } else { (other, self) };
        few.0.iter().any(|range| many.meets(range))
    }

    fn meets(&self, range: &KeyRange) -> bool {
        self.seek(&range.from).first().is_some_and(|next| range.ends_after((&next.from).max(&range.from)))
    }

    pub(in crate::kv) fn touches(&self, keys: Keys) -> bool {
        match keys {
            Keys::One(key) => self.contains(key),
            _ => self.meets(&keys.range()),
        }
    }

    /// Whether some keys with `prefix` are in the set and others are not.
    pub(in crate::kv) fn cuts(&self, prefix: &[u8]) -> bool {
        let range = Keys::Prefix(prefix).range();
        self.meets(&range) && !self.remove_from(range).is_empty()
    }

    /// The parts of `range` that are not in the set, ascending.
    pub(in crate::kv) fn remove_from(&self, mut range: KeyRange) -> Vec<KeyRange> {
        let mut parts = Vec::new();
        for hole in self.seek(&range.from) {
            if !range.ends_after(&hole.from) {
                break;
            }
            if range.from < hole.from {
                parts.push(KeyRange { from: range.from, to: Some(hole.from.clone()) });
            }
            let Some(end) = &hole.to else { return parts };
            range.from = end.clone();
        }
        parts.extend(range.ends_after(&range.from).then_some(range));
        parts
    }

    /// The approximate memory that the set uses.
    pub(in crate::kv) fn bytes(&self) -> usize {
        let bytes = |range: &KeyRange| 48 + range.from.len() + range.to.as_ref().map_or(0, Vec::len);
        self.0.iter().map(bytes).sum()
    }

    /// This set if it is small, and otherwise one short range that covers it.
    pub(in crate::kv) fn bounded(self) -> Span {
        const BYTES_MAX: usize = 8 << 10;
        let (Some(first), Some(last), true) = (self.0.first(), self.0.last(), self.bytes() > BYTES_MAX) else {
            return self;
        };
        let widen = |key: &[u8]| Keys::Prefix(&key[..key.len().min(BYTES_MAX / 4)]).range();
        Span(vec![KeyRange { from: widen(&first.from).from, to: last.to.as_deref().and_then(|to| widen(to).to) }])
    }
}

/// The keys that a transaction can touch, in either branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Footprint {
    /// Those that it can read or write.
    pub all: Span,
    /// Those that it can write.
    pub written: Span,
}

impl Footprint {
    /// Whether the order of the two transactions can matter.
    pub fn conflicts(&self, other: &Footprint) -> bool {
        self.written.overlaps(&other.all) || other.written.overlaps(&self.all)
    }

    /// Whether the transaction can write nothing.
    pub fn is_read_only(&self) -> bool {
        self.written.0.is_empty()
    }

    pub(in crate::kv) fn exclusive(span: Span) -> Footprint {
        Footprint { all: span.clone(), written: span }
    }
}

impl Txn {
    /// The keys that it can touch.
    pub fn footprint(&self) -> Footprint {
        Footprint {
            all: self.keys().map(|(keys, _)| keys.range()).collect(),
            written: self.keys().filter(|(_, written)| *written).map(|(keys, _)| keys.range()).collect(),
        }
    }

    /// What its guards and writes name, and whether they can change it.
    pub(in crate::kv) fn keys(&self) -> impl Iterator<Item = (Keys<'_>, bool)> {
        let guards = self.guards.iter().map(|guard| match guard.condition {
            Condition::Unchanged(_) | Condition::AtMost(..) => (Keys::Prefix(&guard.key), false),
            _ => (Keys::One(&guard.key), false),
        });
        guards.chain(self.writes.iter().chain(&self.else_writes).flat_map(|write| {
            let (first, second) = write.keys();
            let written = !matches!(write, Write::Get { .. });
            std::iter::once(first).chain(second).map(move |keys| (keys, written))
        }))
    }
}

impl Write {
    fn keys(&self) -> (Keys<'_>, Option<Keys<'_>>) {
        match self {
            Write::Put { key, .. }
            | Write::PutFor { key, .. }
            | Write::PutKeeping { key, .. }
            | Write::Add { key, .. }
            | Write::AddFor { key, .. }
            | Write::Delete { key }
            | Write::Get { key } => (Keys::One(key), None),
            Write::PutAside { key, home, .. } => (Keys::One(key), Some(Keys::One(home))),
            Write::DeleteRange { from, to, .. } => (Keys::Between(from, to), None),
            Write::Declare { prefix } | Write::Undeclare { prefix } => (Keys::Prefix(prefix), None),
            Write::Take { prefix, aside, .. } => (Keys::Prefix(prefix), Some(Keys::Prefix(aside))),
            Write::Append(append) => {
                (Keys::Prefix(&append.prefix), append.aside.as_ref().map(|(aside, _)| Keys::Prefix(aside)))
            }
            Write::Queue { .. } | Write::Log { .. } => (Keys::Prefix(QUEUES), None),
        }
    }
}
