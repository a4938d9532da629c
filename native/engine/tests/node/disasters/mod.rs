//! Backups and recoveries of partitioned stores, in one runtime with paused time.

mod backups;
mod offline;
mod online;
mod site;
