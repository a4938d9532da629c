//! Backups and recoveries of partitioned stores, in one runtime with paused time.

mod backups;
mod exports;
mod intents;
#[cfg(target_os = "linux")]
mod interruptions;
mod offline;
mod online;
mod races;
mod support;
mod transactions;
