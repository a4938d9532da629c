//! The key-value state machine on sled.
//!
//! [`KvMachine`] applies; [`KvReader`] reads and watches. `execute` runs a command against an `overlay`. Its effects
//! go into the `layers` in memory, which `behind` writes to the `store`, protected by the `journal`. Reads see them
//! `merged` with sled. `undo` records what a `walk` (a snapshot, a count, `walks` of clients) must still see; `hub` notifies the watches.
//! Only this module uses sled.

pub mod op;

mod behind;
mod database;
mod execute;
mod expiry;
mod history;
mod hub;
mod install;
mod interest;
mod journal;
mod layers;
mod machine;
mod mark;
mod merged;
mod number;
mod overlay;
mod panics;
mod prefixes;
mod queue_heads;
mod queues;
mod reader;
mod record;
mod recover;
pub(crate) mod remote_watch;
mod seal;
mod shared;
mod slots;
mod snapshot;
mod step;
mod store;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod totals;
mod undo;
mod walk;
mod walks;
mod watching;

pub use expiry::{Lives, SessionId};
pub(crate) use hub::Watch;
pub use hub::WatchSink;
pub use machine::KvMachine;
pub(crate) use queues::dead_letter_queue;
pub use queues::layout;
pub use reader::KvReader;
pub(crate) use snapshot::renumber_snapshot;
