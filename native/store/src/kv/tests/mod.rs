//! Stories of the whole machine, against a model in a `BTreeMap`.

mod behind;
mod compaction;
mod corruption;
mod counters;
mod failed_reads;
mod fjall_damage;
mod formats;
mod model;
mod partition;
mod scans;
mod seal;
mod snapshots;
mod splits;
pub mod support;
mod two_phase;
mod watches;
