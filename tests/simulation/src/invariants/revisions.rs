//! Revisions never repeat or go back across a restore or a recovery, and stay exact in JavaScript. ETags, fencing
//! tokens and job tickets are revisions. Each restore or recovery begins an *era*.

use std::collections::BTreeMap;

use super::{Holds, Violation};

const EXACT_BELOW: u64 = 1 << 53;

/// Revisions by partition; 0 is the root group.
#[derive(Debug, Default)]
pub struct Revisions {
    highest: BTreeMap<u16, u64>,
    /// `highest` at the end of each era.
    floors: Vec<BTreeMap<u16, u64>>,
}

impl Revisions {
    /// Records that `group` has used `revision`.
    pub fn reached(&mut self, group: u16, revision: u64) {
        let highest = self.highest.entry(group).or_default();
        *highest = revision.max(*highest);
    }

    /// Begins a new era.
    pub fn next_era(&mut self) {
        self.floors.push(self.highest.clone());
    }

    /// The highest revision of `group` in earlier eras.
    pub fn floor(&self, group: u16) -> u64 {
        self.floors.last().and_then(|floors| floors.get(&group)).copied().unwrap_or(0)
    }

    /// Whether the root group leaves an era behind when it goes from `before` to `index`.
    pub fn is_jump(&self, before: u64, index: u64) -> bool {
        self.floors.iter().filter_map(|floors| floors.get(&0)).any(|floor| (before..index).contains(floor))
    }

    /// Checks the revision of a write that was sent in this era.
    pub fn issued(&mut self, group: u16, revision: u64) -> Holds {
        self.reached(group, revision);
        let what = match self.floor(group) {
            floor if revision <= floor => format!("an earlier cluster had reached {floor}"),
            _ if revision >= EXACT_BELOW => "that is not exact in JavaScript".into(),
            _ => return Ok(()),
        };
        Err(Violation::new("revisions", format!("group {group} issued revision {revision}, but {what}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_era_begins_above_all_earlier_ones() {
        let mut revisions = Revisions::default();
        assert!(revisions.issued(0, 9).is_ok() && revisions.issued(0, 8).is_ok() && !revisions.is_jump(5, 100));
        revisions.next_era();
        assert!(revisions.issued(0, 9).is_err() && revisions.issued(1, 9).is_ok() && revisions.issued(0, 100).is_ok());
        assert!(revisions.is_jump(5, 100) && !revisions.is_jump(5, 7) && !revisions.is_jump(100, 102));
        revisions.next_era();
        assert!(revisions.issued(0, 100).is_err() && revisions.issued(0, EXACT_BELOW).is_err());
    }
}
