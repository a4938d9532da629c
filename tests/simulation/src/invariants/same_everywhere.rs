//! State machine safety: every node applies the same command at an index, and has the same state after it.

use std::collections::BTreeMap;

use quorate_engine::CommandId;

use super::{Holds, Violation};

const NAME: &str = "same_everywhere";

/// An applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Its id.
    pub id: CommandId,
    /// Hash of its body.
    pub body: u64,
    /// Hash of its other inputs, which must be equal on every replica: term, time, seed.
    pub context: u64,
    /// Hash of the state after it, or of its result.
    pub state: u64,
}

/// The first command that any node applied at each index.
#[derive(Debug, Default)]
pub struct SameEverywhere {
    steps: BTreeMap<u64, (Step, usize)>,
    /// Digests of states that have one after some commands only.
    states: BTreeMap<u64, (u64, usize)>,
}

impl SameEverywhere {
    /// Checks that `node` may apply `step` at `index`.
    pub fn applied(&mut self, node: usize, index: u64, step: Step) -> Holds {
        match self.steps.get(&index).copied() {
            None => drop(self.steps.insert(index, (step, node))),
            Some((first, other)) if first != step => {
                return Err(Violation::new(
                    NAME,
                    format!("at index {index} node {node} applied {step:?}, but node {other} applied {first:?}"),
                ));
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Checks that `node` has the digest `state` after the command `index`.
    pub fn stands(&mut self, node: usize, index: u64, state: u64) -> Holds {
        let (first, other) = *self.states.entry(index).or_insert((state, node));
        if first != state {
            let what =
                format!("after index {index} node {node} has the state {state:x}, but node {other} had {first:x}");
            return Err(Violation::new(NAME, what));
        }
        Ok(())
    }

    /// Checks the state of `index` that `node` has installed from a snapshot.
    pub fn installed(&mut self, node: usize, index: u64, state: u64) -> Holds {
        match self.steps.get(&index).copied() {
            Some((first, other)) if first.state != state => Err(Violation::new(
                NAME,
                format!(
                    "node {node} installed state {state:x} of index {index}, where node {other} had {:x}",
                    first.state
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the command with this `body` was acknowledged with the right `index`.
    pub fn acknowledged(&self, index: u64, body: u64) -> Holds {
        match self.steps.get(&index).copied() {
            Some((first, _)) if first.body == body => Ok(()),
            other => Err(Violation::new(
                NAME,
                format!("a command was acknowledged at index {index}, but {other:?} is there"),
            )),
        }
    }

    /// The highest index that any node has applied.
    pub fn last(&self) -> u64 {
        self.steps.keys().next_back().copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(sequence: u64, state: u64) -> Step {
        Step { id: CommandId { node: 1, incarnation: 1, sequence }, body: sequence, context: 0, state }
    }

    #[test]
    fn another_command_or_another_state_at_the_same_index_is_found() {
        let mut same = SameEverywhere::default();
        assert_eq!(same.applied(0, 1, step(1, 10)), Ok(()));
        assert_eq!(same.applied(1, 1, step(1, 10)), Ok(()));
        assert_eq!(same.applied(0, 2, step(2, 11)), Ok(()));
        assert!(same.applied(1, 2, step(3, 11)).is_err(), "another command");
        assert!(same.applied(1, 2, step(2, 12)).is_err(), "another state");
        assert_eq!(same.installed(2, 2, 11), Ok(()));
        assert!(same.installed(2, 2, 12).is_err(), "a snapshot of another state");
        assert_eq!((same.stands(1, 2, 5), same.stands(2, 2, 5)), (Ok(()), Ok(())));
        assert!(same.stands(0, 2, 6).is_err(), "another digest");
        assert_eq!(same.acknowledged(2, 2), Ok(()));
        assert!(same.acknowledged(2, 5).is_err(), "an answer for another command");
        assert!(same.acknowledged(3, 3).is_err(), "an answer before anybody applied it");
        assert_eq!(same.last(), 2);
    }
}
