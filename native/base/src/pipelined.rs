//! How the log marks a batch that was sent before the previous one was answered.
//!
//! Such a batch has no effect if its predecessor was lost, so that a sender's commands keep their order. Its commands
//! carry the condition in place of a plain low-water mark:
//!
//! ```text
//! low_water := 1 (1 bit) · 0 (1 bit) · after (31 bits) · low-water mark (31 bits)
//! ```
//!
//! Both numbers are close to the command's own sequence number, so their low bits identify them.

use serde::{Deserialize, Serialize};

use super::command::Command;

/// The cluster version from which replicas check the condition for clients.
pub const PIPELINED_VERSION: u16 = 3;
/// The same for members.
pub const PIPELINED_MEMBERS_VERSION: u16 = 5;

const FLAG: u64 = 1 << 63;
const BITS: u32 = 31;
const MASK: u64 = (1 << BITS) - 1;

/// The place of a batch in its sender's pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pipelined {
    /// The last sequence number of the previous batch. This one takes effect only if the sender has got that far.
    pub after: u64,
    /// The oldest command whose result the sender still waits for.
    pub low_water: u64,
}

impl Pipelined {
    /// Whether it can belong to a batch with the sequence numbers from `first` to `last`.
    pub fn fits(self, first: u64, last: u64) -> bool {
        let near = |number: u64| number <= first && last - number <= MASK;
        first <= last && (1..first).contains(&self.after) && near(self.after) && near(self.low_water)
    }

    /// The `low_water` of the batch's commands.
    pub fn encode(self) -> u64 {
        FLAG | (self.after & MASK) << BITS | (self.low_water & MASK)
    }

    /// The place of `command`, if it has one. Meaningful from the cluster versions above on.
    pub fn of(command: &Command) -> Option<Pipelined> {
        let sequence = command.id.sequence;
        let expand = |bits: u64| sequence.saturating_sub(sequence.wrapping_sub(bits) & MASK);
        let mark = Some(command.low_water).filter(|mark| mark & FLAG != 0)?;
        Some(Pipelined { after: expand(mark >> BITS), low_water: expand(mark) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandId;

    fn command(sequence: u64, low_water: u64) -> Command {
        Command { id: CommandId { node: 1, incarnation: 1, sequence }, low_water, body: "".into() }
    }

    #[test]
    fn every_command_of_a_batch_yields_its_place_even_across_a_wraparound() {
        for low_water in [1, MASK - 3, MASK, MASK + 1, (5 << BITS) - 2, (1 << 62) - 3] {
            for (behind, length) in [(0, 1), (2, 4_096), (200_000, 9), (MASK - 3, 3)] {
                let place = Pipelined { after: low_water + behind, low_water };
                let first = place.after + 1;
                let last = place.after + length;
                assert!(place.fits(first, last));
                for sequence in [first, last] {
                    assert_eq!(Pipelined::of(&command(sequence, place.encode())), Some(place));
                }
            }
            assert_eq!(Pipelined::of(&command(low_water, low_water)), None);
        }
    }

    #[test]
    fn a_place_that_could_not_be_decoded_does_not_fit() {
        for (after, low_water, last) in [(0, 0, 9), (9, 1, 9), (8, 10, 10), (8, 1, MASK + 2), (1, 8, MASK + 2)] {
            assert!(!Pipelined { after, low_water }.fits(9, last), "{after} {low_water} {last}");
        }
    }
}
