//! A command takes effect at most once: its id and its body, which is unique, too, have a single index.

use std::collections::HashMap;

use quorate_engine::CommandId;

use super::{Holds, Violation};

const NAME: &str = "takes_effect_once";

/// The index at which each command took effect.
#[derive(Debug, Default)]
pub struct TakesEffectOnce {
    ids: HashMap<CommandId, u64>,
    bodies: HashMap<u64, u64>,
}

impl TakesEffectOnce {
    /// Records that the command `id`, whose body has the hash `body`, took effect at `index` on some node.
    pub fn applied(&mut self, index: u64, id: CommandId, body: u64) -> Holds {
        let first = *self.ids.entry(id).or_insert(index);
        if first != index {
            return Err(Violation::new(NAME, format!("{id} took effect at {first} and again at {index}")));
        }
        let first = *self.bodies.entry(body).or_insert(index);
        if first != index {
            return Err(Violation::new(NAME, format!("the body of {id} took effect at {first} and again at {index}")));
        }
        Ok(())
    }

    /// The index at which the command with this body took effect.
    pub fn index(&self, body: u64) -> Option<u64> {
        self.bodies.get(&body).copied()
    }

    /// Whether some state machine has seen the command with this `sequence` number of the sender `node`.
    pub fn has_seen(&self, node: u64, sequence: u64) -> bool {
        self.ids.keys().any(|id| (id.node, id.sequence) == (node, sequence))
    }

    /// Whether the command with this body took effect on any node.
    pub fn took_effect(&self, body: u64) -> bool {
        self.bodies.contains_key(&body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_effect_is_found_by_id_and_by_body() {
        let id = |sequence| CommandId { node: 1, incarnation: 1, sequence };
        let mut once = TakesEffectOnce::default();
        assert_eq!(once.applied(1, id(1), 10), Ok(()));
        assert_eq!(once.applied(1, id(1), 10), Ok(()), "another replica");
        assert!(once.applied(2, id(1), 10).is_err());
        assert!(once.applied(3, id(2), 10).is_err(), "under another id");
        assert!(once.took_effect(10) && !once.took_effect(11));
    }
}
