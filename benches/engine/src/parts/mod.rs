//! The parts of the benchmark that need no JVM. Each writes its own file of rows.

pub mod compare;
pub mod durability;
pub mod engine;
pub mod floor;
pub mod growth;
pub mod reads;
pub mod recovery;
mod stalled;

use quorate_engine::Failure;

use crate::disk;
use crate::options::Part;
use crate::row::Sink;

/// The system that most rows are of.
pub const ENGINE: &str = "quorate engine";
/// The system that `--against` names.
pub const OTHER_BUILD: &str = "other build";
/// The system of the floor's rows.
const MACHINE: &str = "machine";

const KIB: usize = 1 << 10;
const MIB: u64 = 1 << 20;

/// Runs a part. After a failure its file has the rows measured so far. Fails if a node, a command or the benchmark itself fails.
pub fn run(
    name: &'static str,
    part: &Part,
    measure: impl FnOnce(&mut Sink) -> Result<(), Failure>,
) -> Result<(), Failure> {
    disk::warn_of_memory(&part.dir);
    measure(&mut Sink::open(&part.out, name)?)
}

/// Rotates `list` by the round, so that no item always comes first.
pub fn rotated<T: Clone>(list: &[T], round: usize) -> Vec<T> {
    let mut list = list.to_vec();
    let by = (round - 1) % list.len().max(1);
    list.rotate_left(by);
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_begins_elsewhere() {
        assert_eq!(rotated(&[1, 2, 3], 1), [1, 2, 3]);
        assert_eq!(rotated(&[1, 2, 3], 3), [3, 1, 2]);
        assert_eq!(rotated(&[1, 2, 3], 4), [1, 2, 3]);
        assert!(rotated::<u8>(&[], 1).is_empty());
    }
}
