//! Which partition a key belongs to.

use std::fmt::{self, Write as _};

use quorate_base::error::Failure;
use quorate_base::error::details::Details;
use quorate_base::limits::{MEMBERS_MAX, PARTITIONS_MAX};
use quorate_store::kv::op::{Condition, Txn, Write, check_key};
use serde::{Deserialize, Serialize};

/// Stands for the root group where the number of a partition is expected.
pub const ROOT_GROUP: u16 = 0;

/// The prefix of all keys of queues and logs. A command on one of them may touch others, such as a dead-letter queue.
const QUEUES: &[u8] = b"\x01\x30\x21\x02quorate.queues\0";

/// How a key-value store is partitioned at first. All its servers must have the same, from their first start on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The replication factor, capped by the number of servers.
    pub replicas: usize,
    /// The split keys: the first key of each partition but the first, ascending.
    pub split_keys: Vec<Vec<u8>>,
    /// Keys with these prefixes are in no partition: every server has them, as in a store without partitions.
    pub everywhere: Vec<Vec<u8>>,
}

impl Layout {
    /// The number of partitions.
    pub fn partitions(&self) -> u16 {
        self.split_keys.len() as u16 + 1
    }

    /// Fails with `Invalid` unless the layout is valid.
    pub fn validate(&self) -> Result<(), Failure> {
        if !(1..=MEMBERS_MAX).contains(&self.replicas) {
            return Err(Failure::invalid(format!(":replicas is {}; it must be 1 to {MEMBERS_MAX}.", self.replicas)));
        }
        if self.split_keys.len() >= PARTITIONS_MAX {
            let given = self.split_keys.len();
            let most = PARTITIONS_MAX - 1;
            return Err(Failure::invalid(format!(":split-at has {given} split keys; the limit is {most}.")));
        }
        if !self.split_keys.is_sorted_by(|one, next| one < next) {
            return Err(Failure::invalid("The split keys in :split-at must be distinct and in ascending order."));
        }
        self.split_keys.iter().chain(&self.everywhere).try_for_each(|key| check_key(key))
    }

    fn owner(&self, key: &[u8]) -> u16 {
        if self.everywhere.iter().any(|prefix| key.starts_with(prefix)) {
            return ROOT_GROUP;
        }
        self.split_keys.partition_point(|split_key| split_key.as_slice() <= key) as u16 + 1
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let split_keys: Vec<String> = self.split_keys.iter().map(|split_key| format!("#x{}", hex(split_key))).collect();
        write!(f, "replicas {}, split at [{}]", self.replicas, split_keys.join(" "))
    }
}

/// A range of keys that have one owner. A partition has several if keys that are [`ROOT_GROUP`] lie within it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The partition.
    pub owner: u16,
    /// Its first key.
    pub from: Vec<u8>,
    /// It ends before this key; `None` for the last piece.
    pub to: Option<Vec<u8>>,
}

impl Piece {
    /// Whether `key` lies in it.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from.as_slice() <= key && self.to.as_deref().is_none_or(|to| key < to)
    }

    /// Whether it shares a key with the range from `from` to before `to`.
    pub fn overlaps(&self, from: &[u8], to: Option<&[u8]>) -> bool {
        let first = from.max(self.from.as_slice());
        self.contains(first) && to.is_none_or(|to| first < to)
    }
}

/// A published split.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    pub parent: u16,
    pub child: u16,
    /// The split key; empty if the parent is the root group.
    pub key: Vec<u8>,
    /// The keys that moved, ascending.
    pub ranges: Vec<Piece>,
    /// The parent's revision of the seal.
    pub sealed: u64,
    /// The child's first revision with all its keys; greater than `sealed`.
    pub opened: u64,
}

impl Split {
    /// Whether it moved `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|range| range.contains(key))
    }

    /// Whether it moved a key of the range from `from` to before `to`.
    pub fn overlaps(&self, from: &[u8], to: Option<&[u8]>) -> bool {
        self.ranges.iter().any(|range| range.overlaps(from, to))
    }
}

/// The owner of every key, and the splits that led there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// All keys, ascending; neighbours have different owners.
    pieces: Vec<Piece>,
    /// The first key of each partition, by number.
    starts: Vec<Vec<u8>>,
    splits: Vec<Split>,
}

impl Default for Routes {
    fn default() -> Routes {
        Routes::undivided()
    }
}

impl Routes {
    /// The root group has all keys.
    pub fn undivided() -> Routes {
        let pieces = vec![Piece { owner: ROOT_GROUP, from: Vec::new(), to: None }];
        Routes { pieces, starts: Vec::new(), splits: Vec::new() }
    }

    /// The routes of `layout`.
    pub fn of(layout: &Layout) -> Routes {
        let ends = layout.everywhere.iter().filter_map(|prefix| end_of(prefix));
        let bounds = layout.split_keys.iter().chain(&layout.everywhere).cloned().chain(ends).collect();
        let starts = [Vec::new()].into_iter().chain(layout.split_keys.iter().cloned()).collect();
        Routes { pieces: pieces(bounds, |key| layout.owner(key)), starts, splits: Vec::new() }
    }

    /// The routes after `split`.
    pub fn after(mut self, split: &Split) -> Routes {
        let ranges = self.pieces.iter().chain(&split.ranges);
        let bounds = ranges.flat_map(|range| range.to.iter().chain([&range.from])).cloned().collect();
        self.pieces = pieces(bounds, |key| if split.contains(key) { split.child } else { self.owner(key) });
        self.starts.push(split.key.clone());
        self.splits.push(split.clone());
        self
    }

    /// Grows with each split.
    pub fn version(&self) -> u16 {
        self.splits.len() as u16
    }

    /// All splits, oldest first.
    pub fn splits(&self) -> &[Split] {
        &self.splits
    }

    /// How often `partition` has been split.
    pub fn splits_of(&self, partition: u16) -> u16 {
        self.splits.iter().filter(|split| split.parent == partition).count() as u16
    }

    /// The split that created `child`.
    pub fn origin(&self, child: u16) -> Option<&Split> {
        self.splits.iter().find(|split| split.child == child)
    }

    /// The revision from which `partition` has exactly the keys that these routes give it.
    pub fn valid_from(&self, partition: u16) -> u64 {
        let sealed = self.splits.iter().rfind(|split| split.parent == partition).map(|split| split.sealed);
        sealed.or_else(|| self.origin(partition).map(|split| split.opened)).unwrap_or(0)
    }

    /// Fails with `Invalid` unless routes that came over the network are safe to use.
    pub fn validate(&self) -> Result<(), Failure> {
        let last = self.partitions();
        let is_sound = |one: &Split| one.parent < one.child && one.child <= last && one.sealed < one.opened;
        let valid = self.starts.len() <= PARTITIONS_MAX
            && self.splits.len() <= self.starts.len()
            && self.splits.iter().all(is_sound)
            && self.pieces.first().is_some_and(|first| first.from.is_empty())
            && self.pieces.is_sorted_by(|one, next| one.from < next.from)
            && self.pieces.iter().all(|piece| piece.owner <= last);
        valid.then_some(()).ok_or_else(|| Failure::invalid("The server sent malformed routes."))
    }

    /// The number of partitions, without the root group.
    pub fn partitions(&self) -> u16 {
        self.starts.len() as u16
    }

    /// The partitions with their first keys.
    pub fn in_key_order(&self) -> Vec<(u16, &[u8])> {
        let mut all: Vec<(u16, &[u8])> = (1..).zip(self.starts.iter().map(Vec::as_slice)).collect();
        all.sort_by_key(|(_, start)| *start);
        all
    }

    fn position(&self, key: &[u8]) -> usize {
        self.pieces.partition_point(|piece| piece.from.as_slice() <= key) - 1
    }

    /// The partition of `key`.
    pub fn owner(&self, key: &[u8]) -> u16 {
        self.pieces[self.position(key)].owner
    }

    /// The piece of `from`, and those after it that begin before `to`.
    pub fn between(&self, from: &[u8], to: Option<&[u8]>) -> &[Piece] {
        let first = self.position(from);
        let end = self.pieces.partition_point(|piece| to.is_none_or(|to| piece.from.as_slice() < to));
        &self.pieces[first..end.max(first + 1)]
    }

    /// The keys of `partition` from `key` on.
    pub fn tail(&self, partition: u16, key: &[u8]) -> Vec<Piece> {
        let pieces = self.between(key, None).iter().filter(|piece| piece.owner == partition);
        pieces.map(|piece| Piece { from: key.max(&piece.from).to_vec(), ..piece.clone() }).collect()
    }

    /// The partitions that have keys with `prefix`, ascending.
    pub fn owners(&self, prefix: &[u8]) -> Vec<u16> {
        let pieces = self.between(prefix, end_of(prefix).as_deref());
        let mut owners: Vec<u16> = pieces.iter().map(|piece| piece.owner).collect();
        owners.sort_unstable();
        owners.dedup();
        owners
    }

    /// The one partition of all keys with `prefix`. Fails with `CrossPartition`.
    pub fn of_prefix(&self, prefix: &[u8]) -> Result<u16, Failure> {
        self.of_range(prefix, end_of(prefix).as_deref())
    }

    fn of_range(&self, from: &[u8], to: Option<&[u8]>) -> Result<u16, Failure> {
        let Some(next) = self.between(from, to).get(1) else { return Ok(self.owner(from)) };
        Err(Details::RangeApart { from: &hex(from), split_key: &hex(&next.from) }.into())
    }

    /// The one partition of all that `txn` touches. Fails with `CrossPartition`.
    pub fn of_txn(&self, txn: &Txn) -> Result<u16, Failure> {
        let mut route = Route { routes: self, first: None };
        for guard in &txn.guards {
            match guard.condition {
                Condition::Unchanged(_) | Condition::AtMost(..) => route.prefix(&guard.key)?,
                _ => route.key(&guard.key)?,
            }
        }
        txn.writes.iter().chain(&txn.else_writes).try_for_each(|write| route.write(write))?;
        Ok(route.first.map_or(ROOT_GROUP, |(_, owner)| owner))
    }
}

/// Cuts the key space at those of `bounds` where the owner changes.
fn pieces(mut bounds: Vec<Vec<u8>>, owner: impl Fn(&[u8]) -> u16) -> Vec<Piece> {
    bounds.push(Vec::new());
    bounds.sort();
    bounds.dedup_by_key(|start| owner(start));
    let piece = |(at, from): (usize, &Vec<u8>)| Piece {
        owner: owner(from),
        from: from.clone(),
        to: bounds.get(at + 1).cloned(),
    };
    bounds.iter().enumerate().map(piece).collect()
}

/// The routing decision for the part of a transaction examined so far.
struct Route<'a> {
    routes: &'a Routes,
    first: Option<(&'a [u8], u16)>,
}

impl<'a> Route<'a> {
    fn write(&mut self, write: &'a Write) -> Result<(), Failure> {
        match write {
            Write::Put { key, .. }
            | Write::PutFor { key, .. }
            | Write::PutKeeping { key, .. }
            | Write::AddFor { key, .. }
            | Write::Delete { key }
            | Write::Add { key, .. }
            | Write::Get { key } => self.key(key),
            Write::PutAside { key, home, .. } => self.key(key).and_then(|()| self.key(home)),
            Write::DeleteRange { from, to, .. } => self.routes.of_range(from, Some(to)).and_then(|_| self.key(from)),
            Write::Declare { prefix } | Write::Undeclare { prefix } => self.prefix(prefix),
            Write::Queue { .. } | Write::Log { .. } => self.prefix(QUEUES),
            Write::Take { prefix, aside, .. } => self.prefix(prefix).and_then(|()| self.prefix(aside)),
            Write::Append(append) => {
                self.prefix(&append.prefix)?;
                append.aside.iter().try_for_each(|(aside, _)| self.prefix(aside))
            }
        }
    }

    fn prefix(&mut self, prefix: &'a [u8]) -> Result<(), Failure> {
        self.routes.of_prefix(prefix).and_then(|_| self.key(prefix))
    }

    fn key(&mut self, key: &'a [u8]) -> Result<(), Failure> {
        let owner = self.routes.owner(key);
        let (first, expected) = *self.first.get_or_insert((key, owner));
        if owner == expected {
            return Ok(());
        }
        let low = first.min(key);
        let high = first.max(key);
        let split_key = &self.routes.pieces[self.routes.position(high)].from;
        Err(Details::KeysApart { low: &hex(low), high: &hex(high), split_key: &hex(split_key) }.into())
    }
}

/// The first key after all with `prefix`; `None` if there is none.
pub fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix[..=prefix.iter().rposition(|byte| *byte != u8::MAX)?].to_vec();
    *end.last_mut()? += 1;
    Some(end)
}

/// A key in a message, after `#x`. Only a host knows what the bytes mean; it may put that in their place.
pub fn hex(key: &[u8]) -> String {
    key.iter().fold(String::new(), |mut text, byte| {
        // Writing to a String cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_base::error::Code;

    use super::*;

    fn layout() -> Layout {
        Layout { replicas: 3, split_keys: vec![b"b".into(), b"ca".into()], everywhere: vec![b"bb".into(), vec![0xff]] }
    }

    #[test]
    fn the_owners_of_a_prefix_are_those_of_its_keys() {
        let layout = layout();
        let mut keys = vec![Vec::new()];
        for at in 0..31 {
            keys.extend([0, b'a', b'b', b'c', 0xff].map(|byte| [keys[at].as_slice(), &[byte]].concat()));
        }
        let routes = Routes::of(&layout);
        for prefix in &keys {
            assert_eq!(routes.owner(prefix), layout.owner(prefix));
            let owners = keys.iter().filter(|key| key.starts_with(prefix)).map(|key| layout.owner(key));
            let owners: Vec<u16> = owners.collect::<std::collections::BTreeSet<_>>().into_iter().collect();
            assert_eq!(routes.of_prefix(prefix).is_ok(), owners.len() == 1, "{prefix:?}");
            assert_eq!(routes.owners(prefix), owners, "{prefix:?}");
        }
    }

    #[test]
    fn a_queue_command_needs_all_queues_in_one_group() {
        let claim = Write::Queue { name: "q".into(), op: quorate_store::kv::op::QueueOp::Claim(1) };
        let txn = Txn { guards: Vec::new(), writes: vec![claim], else_writes: Vec::new() };
        let split = Layout { split_keys: vec![quorate_store::kv::layout::Queue(b"z").prefix()], ..layout() };
        assert_eq!(Routes::of(&split).of_txn(&txn).unwrap_err().code, Code::CrossPartition);
        assert_eq!(Routes::of(&Layout { everywhere: vec![QUEUES.into()], ..split }).of_txn(&txn), Ok(ROOT_GROUP));
    }

    #[test]
    fn a_transaction_stays_in_one_partition() {
        let routes = Routes::of(&layout());
        let with = |write| routes.of_txn(&Txn { else_writes: vec![write], ..Txn::put("ba", "") });
        assert_eq!(with(Write::Get { key: "bc".into() }), Ok(2));
        assert_eq!(with(Write::DeleteRange { from: "bc".into(), to: "ca".into(), limit: 0 }), Ok(2));
        let refusal = with(Write::Delete { key: "a".into() }).unwrap_err().message;
        assert!(refusal.contains("#x61 and #x6261") && refusal.contains("split key #x62 "), "{refusal}");
        for write in [
            Write::Get { key: "bb".into() },
            Write::Declare { prefix: "c".into() },
            Write::DeleteRange { from: "bc".into(), to: "cb".into(), limit: 0 },
            Write::Take { prefix: "ba".into(), aside: "a".into(), max: 1 },
            Write::PutAside { key: "ba".into(), value: "".into(), ms: 1, home: "a".into() },
        ] {
            assert_eq!(with(write).unwrap_err().code, Code::CrossPartition);
        }
        assert!(routes.of_txn(&Txn::put_if("c", Condition::Unchanged(1), "")).is_err());
    }
}
