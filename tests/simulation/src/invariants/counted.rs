//! A counter: each acknowledged add took effect exactly once, a refused one never, and nobody sees the count go back.

use std::collections::{BTreeMap, BTreeSet};

use super::{Holds, Violation};

/// The adds of one counter, by their ids.
#[derive(Debug, Default)]
pub struct Counted {
    /// By the count that each returned.
    acknowledged: BTreeMap<u64, u64>,
    refused: BTreeSet<u64>,
    /// The highest count that a caller has seen.
    pub highest: u64,
}

fn wrong(what: String) -> Holds {
    Err(Violation::new("counted", what))
}

impl Counted {
    /// The operation `id` returned `count`, and was begun when it could not be less than `least` any more.
    pub fn saw(&mut self, id: u64, count: u64, least: u64) -> Holds {
        self.highest = self.highest.max(count);
        if count < least { wrong(format!("operation {id} returned {count}, not {least} or more")) } else { Ok(()) }
    }

    /// The add `id` returned `count`.
    pub fn acknowledged(&mut self, id: u64, count: u64) -> Holds {
        let other = self.acknowledged.insert(count, id);
        other.map_or(Ok(()), |other| wrong(format!("the adds {other} and {id} both returned {count}")))
    }

    /// The add `id` has no effect, by its answer.
    pub fn refused(&mut self, id: u64) {
        self.refused.insert(id);
    }

    /// Checks how often each add took effect, as read after all were answered.
    pub fn audit(&self, effects: &BTreeMap<u64, u64>) -> Holds {
        if let Some((id, times)) = effects.iter().find(|(id, times)| **times > u64::from(!self.refused.contains(id))) {
            return wrong(format!("the add {id} took effect {times} times, which is too often"));
        }
        let lost = self.acknowledged.values().find(|id| !effects.contains_key(id));
        lost.map_or(Ok(()), |id| wrong(format!("the acknowledged add {id} is lost")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_doubled_and_refused_adds_are_found() {
        let mut counted = Counted::default();
        assert_eq!(counted.acknowledged(7, 1), Ok(()));
        counted.refused(8);
        assert_eq!(counted.audit(&[(7, 1), (9, 1)].into()), Ok(()));
        for effects in [[(6, 1), (9, 1)], [(7, 1), (9, 2)], [(7, 1), (8, 1)]] {
            assert!(counted.audit(&effects.into()).is_err());
        }
        assert!(counted.acknowledged(9, 1).is_err() && counted.saw(10, 1, 2).is_err());
    }
}
