//! Stories of the whole machine, against a model in a `BTreeMap`.

mod behind;
mod compaction;
mod corruption;
mod fjall_damage;
mod model;
mod seal;
mod snapshots;
pub mod support;
mod watches;
