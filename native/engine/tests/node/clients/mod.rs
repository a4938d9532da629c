//! Clients of three nodes, in one runtime with paused time and on a network that the tests control.

mod audit;
mod containment;
mod discovery;
mod failover;
mod fair_reads;
mod handover;
mod limits;
mod monitoring;
mod no_space;
mod ordering;
mod outages;
mod pipelining;
mod queries;
mod raw;
mod rejoining;
mod renewals;
mod rerouting;
mod routing;
mod slow_gateways;
mod split_reads;
pub mod support;
mod tokens;
pub mod transactions;
mod versions;
mod watches;
