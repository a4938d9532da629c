//! Detects replicas whose states have diverged, and replaces a wrong state with another member's.
//!
//! Invariants:
//! - **Digests and snapshots cover records, not files**, so replicas may use different engines.
//! - **Digests are compared at the same index and machine version, and indexes at the same log position**, so a
//!   reported difference is real (`divergence`).
//! - **A divergence never takes a majority out of service.** Only a majority's conclusive digests confirm one, and it
//!   stays confirmed, also across restarts, until the replica agrees with a majority or its state is replaced.

pub mod digest_exchange;
pub mod rebuild;
pub mod state;
