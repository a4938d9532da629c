//! The position of a resumable watch: one revision for each partition that it is reading.
//!
//! A cursor lists the child of a split only once it has reached the parent's seal. So whatever splits follow, the
//! routes say where to continue, and each key's changes stay in order.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::error::Failure;
use quorate_store::kv::SealedRange;

use super::{Piece, Routes, Split, end_of};

/// The first byte of an encoded cursor. In base64 it makes a letter, so no cursor looks like a number or a flag.
const FORMAT: u8 = 0x70;

/// By partition, the revision up to which a watch has all changes.
pub type Positions = BTreeMap<u16, u64>;

/// The partitions of `positions`, and those that they were split from.
pub fn entered(routes: &Routes, positions: &Positions) -> BTreeSet<u16> {
    let mut entered: BTreeSet<u16> = positions.keys().copied().collect();
    for split in routes.splits().iter().rev() {
        if entered.contains(&split.child) {
            entered.insert(split.parent);
        }
    }
    entered
}

/// How far a watch of some keys has got.
#[derive(Clone, Debug)]
pub struct Cursor {
    /// The start of the cluster's id.
    cluster: [u8; 8],
    from: Vec<u8>,
    to: Option<Vec<u8>>,
    positions: Positions,
    /// The bare revision that it was made from, or 0. It may be from a child that this node does not know yet.
    floor: u64,
}

impl Cursor {
    /// The cursor after `newest`, the revisions by partition, for `key` or, unless `exact`, all keys with that prefix.
    pub fn new(cluster: &[u8; 16], routes: &Routes, newest: &[u64], exact: bool, key: &[u8]) -> Cursor {
        let to = if exact { Some([key, &[0]].concat()) } else { end_of(key) };
        let cluster = std::array::from_fn(|at| cluster[at]);
        let mut cursor = Cursor { cluster, from: key.to_vec(), to, positions: Positions::new(), floor: 0 };
        let revision = |owner: u16| newest.get(usize::from(owner)).copied().unwrap_or(0);
        cursor.positions = cursor.owners(routes).into_iter().map(|owner| (owner, revision(owner))).collect();
        cursor
    }

    /// The cursor for the same keys after `revision`. Fails with `CrossPartition` unless one partition had all of them
    /// at that revision: otherwise nothing says whose revision it is.
    pub fn after_revision(mut self, routes: &Routes, revision: u64) -> Result<Cursor, Failure> {
        let mut first = self.owners(routes);
        for split in routes.splits().iter().rev() {
            if first.remove(&split.child) {
                first.insert(split.parent);
            }
        }
        (self.positions, self.floor) = (first.iter().map(|owner| (*owner, revision)).collect(), revision);
        self.advance(routes, |_| 0);
        if first.len() > 1 || self.positions.values().any(|position| *position != revision) {
            routes.of_prefix(&self.from)?;
        }
        Ok(self)
    }

    /// The inverse of [`Cursor::after_revision`], if there is one. `seals` are those of each partition, including the
    /// one of a split that is not in the routes yet.
    pub fn revision(&self, seals: &BTreeMap<u16, Vec<SealedRange>>) -> Option<u64> {
        let (partition, position) = self.positions.first_key_value().filter(|_| self.positions.len() == 1)?;
        for SealedRange { revision, keys } in seals.get(partition).into_iter().flatten() {
            let moved = Piece { owner: *partition, from: keys.from.clone(), to: keys.to.clone() };
            if revision < position && moved.overlaps(&self.from, self.to.as_deref()) {
                return self.lies_within(&moved).then_some(self.floor.max(*revision));
            }
        }
        Some(*position)
    }

    /// `FORMAT · postcard of (cluster, positions) · checksum u32`. The keys enter only the checksum.
    pub fn encode(&self) -> Result<Vec<u8>, Failure> {
        let encoded = postcard::to_extend(&(self.cluster, &self.positions), vec![FORMAT]);
        let mut encoded = encoded.map_err(|error| Failure::internal(format!("A cursor cannot be encoded: {error}")))?;
        encoded.extend(self.checksum(&encoded));
        Ok(encoded)
    }

    /// The `encoded` cursor for the same keys. `None` if it is from another cluster, or names a partition that `routes`
    /// lack. Fails with `Invalid` if it is damaged, or for other keys.
    pub fn decode(mut self, routes: &Routes, encoded: &[u8]) -> Result<Option<Cursor>, Failure> {
        let invalid = || {
            Failure::invalid(
                "This cursor is damaged, or belongs to another key or prefix. Pass it on unchanged, or read the keys \
                 again and continue with a new one.",
            )
        };
        let intact = encoded.split_last_chunk::<4>().filter(|(body, sum)| self.checksum(body) == **sum);
        let body = intact.and_then(|(body, _)| body.strip_prefix(&[FORMAT])).ok_or_else(invalid)?;
        let Ok(((cluster, positions), [])) = postcard::take_from_bytes::<([u8; 8], Positions)>(body) else {
            return Err(invalid());
        };
        if cluster != self.cluster || positions.keys().any(|partition| *partition > routes.partitions()) {
            return Ok(None);
        }
        (self.positions, self.floor) = (positions, 0);
        self.advance(routes, |_| 0);
        let ahead = self.ahead(routes);
        let is_covered = |one: u16| self.positions.contains_key(&one) || ahead.iter().any(|split| split.child == one);
        if !self.owners(routes).into_iter().chain(ahead.iter().map(|split| split.parent)).all(is_covered) {
            return Err(invalid());
        }
        Ok(Some(self))
    }

    fn checksum(&self, body: &[u8]) -> [u8; 4] {
        let mut hasher = crc32fast::Hasher::new();
        [&self.from[..], self.to.as_deref().unwrap_or_default(), body].iter().for_each(|part| hasher.update(part));
        hasher.finalize().to_le_bytes()
    }

    /// Whether it is a position in `cluster`.
    pub fn belongs_to(&self, cluster: &[u8; 16]) -> bool {
        cluster.starts_with(&self.cluster)
    }

    /// The partitions to read, and from where.
    pub fn positions(&self) -> &Positions {
        &self.positions
    }

    /// A child that takes over all the keys is read only after this revision.
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// Moves on to the revision `reached` in each partition, into the children whose seals that passes, and out of the
    /// partitions that have nothing left.
    pub fn advance(&mut self, routes: &Routes, reached: impl Fn(u16) -> u64) {
        self.positions.iter_mut().for_each(|(partition, position)| *position = reached(*partition).max(*position));
        let mut needed = self.owners(routes);
        for split in self.ahead(routes) {
            if self.positions.get(&split.parent).is_some_and(|position| *position >= split.sealed) {
                let floor = if split.ranges.iter().any(|range| self.lies_within(range)) { self.floor } else { 0 };
                self.positions.insert(split.child, split.sealed.max(floor).max(reached(split.child)));
            } else {
                needed.insert(split.parent);
            }
        }
        self.positions.retain(|partition, _| needed.contains(partition));
    }

    /// The splits of its keys that it has yet to pass, oldest first.
    fn ahead<'a>(&self, routes: &'a Routes) -> Vec<&'a Split> {
        let entered = entered(routes, &self.positions);
        let splits = routes.splits().iter().filter(|split| !entered.contains(&split.child));
        splits.filter(|split| split.overlaps(&self.from, self.to.as_deref())).collect()
    }

    fn owners(&self, routes: &Routes) -> BTreeSet<u16> {
        routes.between(&self.from, self.to.as_deref()).iter().map(|piece| piece.owner).collect()
    }

    fn lies_within(&self, range: &Piece) -> bool {
        range.from <= self.from && range.to.as_ref().is_none_or(|end| self.to.as_ref().is_some_and(|to| to <= end))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_base::error::Code;
    use quorate_store::kv::op::KeyRange;

    use super::*;

    /// The root group hands all keys to partition 1 at revision 10, which hands those from `k/m` on to 2 at 20.
    fn routes(splits: usize) -> Routes {
        let split = |parent: u16, key: &str, sealed: u64| {
            let ranges = vec![Piece { owner: parent + 1, from: key.into(), to: None }];
            Split { parent, child: parent + 1, key: key.into(), ranges, sealed, opened: sealed + 1 }
        };
        [split(0, "", 10), split(1, "k/m", 20)].iter().take(splits).fold(Routes::undivided(), Routes::after)
    }

    fn cursor(splits: usize, newest: &[u64], prefix: &str) -> Cursor {
        Cursor::new(&[1; 16], &routes(splits), newest, false, prefix.as_bytes())
    }

    #[test]
    fn a_child_is_entered_only_at_its_parents_seal() {
        let mut cursor = cursor(0, &[5], "k/");
        let mut advance = |reached: [u64; 3]| {
            cursor.advance(&routes(2), |partition| reached[usize::from(partition)]);
            cursor.positions().clone()
        };
        assert_eq!(advance([9, 19, 30]), Positions::from([(0, 9)]));
        assert_eq!(advance([10, 19, 30]), Positions::from([(1, 19)]));
        assert_eq!(advance([10, 20, 30]), Positions::from([(1, 20), (2, 30)]));
    }

    #[test]
    fn a_revision_stands_for_a_cursor_only_while_one_partition_has_all_its_keys() {
        let after = |revision: u64| cursor(2, &[10, 30, 30], "k/").after_revision(&routes(2), revision);
        assert_eq!(after(15).unwrap().positions(), &Positions::from([(1, 15)]));
        assert_eq!(after(25).unwrap_err().code, Code::CrossPartition);

        let unpublished = SealedRange { revision: 20, keys: KeyRange { from: b"k/m".to_vec(), to: None } };
        let seals = BTreeMap::from([(1, vec![unpublished])]);
        let revisions = ["k/a", "k/", "k/x"].map(|prefix| cursor(1, &[10, 25], prefix).revision(&seals));
        assert_eq!(revisions, [Some(25), None, Some(20)]);
    }
}
