//! Sets of keys, as ranges.

use serde::{Deserialize, Serialize};

use crate::partitions::end_of;

/// The first byte of a typed key.
pub const TYPED: u8 = 1;
/// The first byte of a raw key.
pub const RAW: u8 = 2;
/// The tag of a string in a typed key.
pub const STRING: u8 = 0x20;
/// Follows a zero byte inside a text of a typed key. No key element starts with it.
pub const ESCAPE: u8 = 0xff;

/// The keys from `from` up to, but not including, `to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    pub from: Vec<u8>,
    /// `None` is unbounded.
    pub to: Option<Vec<u8>>,
}

impl Range {
    pub fn between(from: &[u8], to: &[u8]) -> Range {
        Range { from: from.to_vec(), to: Some(to.to_vec()) }
    }

    /// All keys that start with these bytes.
    pub fn prefix(prefix: &[u8]) -> Range {
        Range { from: prefix.to_vec(), to: end_of(prefix) }
    }

    /// Like [`Range::prefix`], but without typed keys such as `["a\0b"]`, which share only their bytes with `["a"]`.
    pub fn under(prefix: &[u8]) -> Range {
        match prefix {
            [TYPED, .., 0] => Range::between(prefix, &[prefix, &[ESCAPE]].concat()),
            _ => Range::prefix(prefix),
        }
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        self.to.as_deref().is_none_or(|to| key < to)
    }

    fn reaches(&self, key: &[u8]) -> bool {
        self.to.as_deref().is_none_or(|to| key <= to)
    }

    pub fn is_empty(&self) -> bool {
        !self.ends_after(&self.from)
    }

    pub fn overlaps(&self, other: &Range) -> bool {
        let first = (&self.from).max(&other.from);
        self.ends_after(first) && other.ends_after(first)
    }

    fn covers(&self, other: &Range) -> bool {
        self.from <= other.from && other.to.as_deref().map_or(self.to.is_none(), |to| self.reaches(to))
    }
}

/// Ascending ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySet(Vec<Range>);

impl FromIterator<Range> for KeySet {
    fn from_iter<I: IntoIterator<Item = Range>>(ranges: I) -> KeySet {
        let mut ranges: Vec<Range> = ranges.into_iter().filter(|range| !range.is_empty()).collect();
        ranges.sort_by(|one, other| one.from.cmp(&other.from));
        ranges.dedup_by(|next, merged| {
            let touches = merged.reaches(&next.from);
            if touches && !merged.covers(next) {
                merged.to = next.to.take();
            }
            touches
        });
        KeySet(ranges)
    }
}

impl KeySet {
    pub fn without(self, hole: &Range) -> KeySet {
        let cut = |range: Range| {
            if !range.overlaps(hole) {
                return [Some(range), None];
            }
            [Some(Range::between(&range.from, &hole.from)), hole.to.clone().map(|from| Range { from, to: range.to })]
        };
        self.0.into_iter().flat_map(cut).flatten().collect()
    }

    pub fn with(self, more: impl IntoIterator<Item = Range>) -> KeySet {
        self.0.into_iter().chain(more).collect()
    }

    /// The range that contains `key`, or else the next one.
    pub fn seek(&self, key: &[u8]) -> Option<&Range> {
        self.0.get(self.0.partition_point(|range| !range.ends_after(key)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.seek(key).is_some_and(|range| range.from.as_slice() <= key)
    }

    pub fn covers(&self, keys: &Range) -> bool {
        keys.is_empty() || self.seek(&keys.from).is_some_and(|range| range.covers(keys))
    }

    pub fn overlaps(&self, keys: &Range) -> bool {
        self.seek(&keys.from).is_some_and(|range| range.overlaps(keys))
    }
}
