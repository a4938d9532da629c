//! Runs the engine on simulated time, network and disk, in one thread, from one seed.
//!
//! A [`plan`] defines the cluster and its faults. The [`driver`] carries it out on [`host`]s. Each host has a runtime with paused
//! time, a [`disk`] that loses unsynced data, and a place on a simulated [`network`]. [`clients`] write and read, and the
//! [`invariants`] check the results.
#![forbid(unsafe_code)]

mod agenda;
pub mod bank;
pub mod chance;
pub mod clients;
pub mod command;
pub mod damage;
pub mod disk;
pub mod driver;
pub mod engine_log;
mod faults;
pub mod host;
pub mod invariants;
pub mod links;
pub mod liveness;
mod looking;
pub mod machine;
pub mod mutants;
pub mod named_groups;
pub mod network;
mod operator;
mod outdated;
pub mod panics;
pub mod partitioned;
pub mod plan;
pub mod process;
pub mod queues;
mod recovery;
pub mod remote;
pub mod runner;
pub mod shrink;
pub mod state;
pub mod store;
pub mod tally;
pub mod upgrades;
pub mod world;
