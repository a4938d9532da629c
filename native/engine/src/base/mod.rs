//! Types shared by all other modules: commands, state machines, errors, limits.

pub mod bundle;
pub mod cluster_version;
pub mod codec;
pub mod command;
pub mod dedup;
pub mod edn;
pub mod error;
pub mod limits;
pub mod machine;
pub mod machine_version;
pub mod memory;
pub mod meter;
pub mod numbered;
pub mod pipelined;
pub mod planted;
pub mod registrations;
pub mod revision;
pub mod storage;
