//! The engine's queues and logs: [`clients`] send their commands, and a [`model`] checks the effect of each.

pub mod clients;
mod log_client;
mod log_model;
pub mod model;
mod observation;
mod queue_client;
mod queue_model;

use bytes::Bytes;
use quorate_linear::rng::Rng;

/// The first byte of the keys of all queues and logs.
pub const PREFIX: u8 = 1;
/// The names of the queues, as key elements.
const QUEUES: [&[u8]; 2] = [b"\x20a\0", b"\x20ab\0"];
/// The names of the logs. One is a byte prefix of the other: "a" and "a\0b".
const LOGS: [&[u8]; 2] = [b"\x20a\0", b"\x20a\0\xffb\0"];

/// The workload of a run with queues and logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Workload {
    /// The average pause between two operations of a node, in ms.
    pub think_ms: u64,
    /// The percentage of operations on logs; the rest are on queues.
    pub logs: u64,
}

/// Whether `key` belongs to a queue or log. The keys of all other clients are text.
pub fn owns(key: &[u8]) -> bool {
    key.first() == Some(&PREFIX)
}

/// An EDN map with a random half of `fields`, each with a value from its range.
fn random_options(rng: &mut Rng, fields: &[(&str, u64, u64)]) -> Bytes {
    let field =
        |(key, from, end): &(&str, u64, u64)| rng.chance(50).then(|| format!("{key} {}", rng.range(*from, *end)));
    format!("\u{1}{{{}}}", fields.iter().filter_map(field).collect::<Vec<_>>().join(", ")).into()
}
