//! Tests that run fixed plans. They are one program so that they share the processors: each runs on one thread, and
//! Cargo runs one program at a time.

#![allow(clippy::unwrap_used)]

mod clients;
mod determinism;
mod leaders;
mod links;
mod liveness;
mod operator_regressions;
mod partitions;
mod queues;
mod regressions;
mod space;
mod splits;
mod upgrades;
