//! Checks what remote clients saw of one group against the order in which their writes took effect.
//!
//! Every write increments one counter. The order is known, so linearizability needs no search.

use std::collections::BTreeMap;

use super::{Holds, Violation};

/// How a write took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The write's id.
    pub id: u64,
    /// Its revision.
    pub revision: u64,
    /// How often it was applied.
    pub times: u64,
}

/// What a client was told.
#[allow(missing_docs)] // the variants document their fields
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// A write may or may not take effect.
    Unknown,
    /// A write has no effect.
    NoEffect,
    /// A write took effect at `revision`, and returned `count` if it has a result.
    Applied { revision: u64, count: Option<u64> },
    /// A read returned `count`.
    Read { count: u64, local: bool },
}

/// An operation.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The client process.
    pub process: usize,
    /// The place of its response in the order of events.
    pub done: u64,
    /// The response.
    pub claim: Claim,
}

/// Operations by id, which is the place of the call in the order of events.
pub type History = BTreeMap<u64, Operation>;

/// Checks `history` against all `effects`, which are sorted by revision.
pub fn check(history: &History, effects: &[Effect]) -> Holds {
    check_effects(history, effects)?;
    let counts: BTreeMap<u64, u64> = effects.iter().map(|effect| effect.id).zip(1..).collect();
    // The counts that operations returned, by the time of their response.
    let mut returning: BTreeMap<u64, (usize, u64)> = BTreeMap::new();
    let mut seen: BTreeMap<usize, u64> = BTreeMap::new();
    for (id, operation) in history {
        while let Some(first) = returning.first_entry().filter(|first| first.key() < id) {
            let (process, count) = first.remove();
            seen.entry(process).and_modify(|highest| *highest = count.max(*highest)).or_insert(count);
        }
        let highest = seen.values().copied().max().unwrap_or(0);
        let (name, count, least) = match (operation.claim, counts.get(id)) {
            (Claim::Read { count, local: true }, _) => {
                ("client_reads", count, seen.get(&operation.process).copied().unwrap_or(0))
            }
            (Claim::Read { count, .. }, _) => ("client_reads", count, highest),
            (_, Some(count)) => ("client_writes", *count, highest + 1),
            (Claim::Applied { .. }, None) => return wrong_write(format!("write {id} is lost: {operation:?}")),
            (_, None) => continue,
        };
        if !(least..=effects.len() as u64).contains(&count) {
            let what = format!("operation {id} has count {count}, not {least} to {}: {operation:?}", effects.len());
            return Err(Violation::new(name, what));
        }
        if operation.claim != Claim::Unknown {
            returning.insert(operation.done, (operation.process, count));
        }
    }
    Ok(())
}

fn check_effects(history: &History, effects: &[Effect]) -> Holds {
    let mut latest = BTreeMap::new();
    for (effect, place) in effects.iter().zip(1..) {
        let Some(write) = history.get(&effect.id) else { return wrong_write(format!("nobody submitted {effect:?}")) };
        let agrees = match write.claim {
            Claim::Unknown => true,
            Claim::Applied { revision, count } => revision == effect.revision && count.unwrap_or(place) == place,
            Claim::NoEffect | Claim::Read { .. } => false,
        };
        if effect.times != 1 || !agrees {
            return wrong_write(format!("{effect:?} with count {place} contradicts {write:?}"));
        }
        if let Some(later) = latest.insert(write.process, effect.id).filter(|later| *later > effect.id) {
            return wrong_write(format!("write {later} of client {} overtook {effect:?}", write.process));
        }
    }
    Ok(())
}

fn wrong_write(what: String) -> Holds {
    Err(Violation::new("client_writes", what))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Claim = Claim::Applied { revision: 1, count: Some(1) };

    /// Sequential operations with the ids 0, 10, 20 ...; `applied` has the ids that took effect, in order.
    fn holds(claims: &[(usize, Claim)], applied: &[u64], times: u64) -> bool {
        let operation = |(&(process, claim), id)| (id, Operation { process, done: id + 1, claim });
        let effects: Vec<_> = applied.iter().zip(1..).map(|(&id, revision)| Effect { id, revision, times }).collect();
        check(&claims.iter().zip((0..).step_by(10)).map(operation).collect(), &effects).is_ok()
    }

    #[test]
    fn lost_repeated_refused_and_reordered_writes_are_found() {
        assert!(holds(&[(0, FIRST)], &[0], 1));
        assert!(!holds(&[(0, FIRST)], &[], 1));
        assert!(!holds(&[(0, FIRST)], &[0], 2));
        assert!(!holds(&[(0, Claim::NoEffect)], &[0], 1));
        assert!(!holds(&[(0, Claim::Applied { revision: 1, count: Some(2) })], &[0], 1));
        assert!(holds(&[(0, Claim::Unknown), (1, FIRST)], &[10, 0], 1));
        assert!(!holds(&[(0, Claim::Unknown), (0, FIRST)], &[10, 0], 1));
    }

    #[test]
    fn only_a_local_read_of_another_client_may_be_stale() {
        let read = |count, local| Claim::Read { count, local };
        assert!(holds(&[(0, FIRST), (1, read(0, true)), (1, read(1, false))], &[0], 1));
        assert!(!holds(&[(0, FIRST), (1, read(0, false))], &[0], 1));
        assert!(!holds(&[(0, FIRST), (0, read(0, true))], &[0], 1));
        assert!(!holds(&[(0, FIRST), (1, read(1, true)), (1, read(0, true))], &[0], 1));
        assert!(!holds(&[(1, read(1, false)), (0, FIRST)], &[10], 1), "read before it was written");
    }
}
