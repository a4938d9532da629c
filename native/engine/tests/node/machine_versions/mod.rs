//! Upgrades of an application's state machine, and replicas that are out of service, in virtual time.

pub mod counter;
mod divergence;
mod initial_state;
mod readers;
mod replay;
mod upgrades;
