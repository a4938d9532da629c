//! Stories of the whole machine, against a model in a `BTreeMap`.

mod behind;
mod compaction;
mod corruption;
mod fjall_damage;
mod formats;
mod model;
mod partition;
mod seal;
mod snapshots;
mod splits;
pub mod support;
mod two_phase;
mod watches;
