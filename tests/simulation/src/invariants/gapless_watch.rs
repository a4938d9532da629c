//! A watch of a counter gets each count once and in order, unless it is told that changes are lost, and before its
//! node's callers do.

use super::{Holds, Violation};

/// One watch, from the first revision on.
#[derive(Debug, Default)]
pub struct GaplessWatch {
    last: u64,
    /// It was told of a gap after the last count.
    pub compacted: bool,
}

impl GaplessWatch {
    /// The watch got `count`.
    pub fn got(&mut self, count: u64) -> Holds {
        let GaplessWatch { last, compacted } = std::mem::replace(self, GaplessWatch { last: count, compacted: false });
        match count == last + 1 || compacted && count > last {
            true => Ok(()),
            false => Err(Violation::new("gapless_watch", format!("a watch got {count} after {last}"))),
        }
    }

    /// A caller on its node got `count` from the leader.
    pub fn shown(&self, count: u64) -> Holds {
        match self.compacted || count <= self.last {
            true => Ok(()),
            false => {
                Err(Violation::new("gapless_watch", format!("a caller has {count}, its watch only {}", self.last)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gap_that_was_announced_passes() {
        let passes = |compacted| [4, 5, 6].map(|count| GaplessWatch { last: 4, compacted }.got(count).is_ok());
        assert_eq!([passes(false), passes(true)], [[false, true, false], [false, true, true]]);
        assert!(GaplessWatch::default().shown(1).is_err());
    }
}
