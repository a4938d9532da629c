//! Backups and recoveries of partitioned stores, in one runtime with paused time.

mod backups;
mod exports;
mod intents;
mod offline;
mod online;
mod races;
mod support;
mod transactions;
