//! The cluster versions that this release supports; see `node::membership::cluster_version`.

/// The highest one. Increment it in each release that adds a kind of command, log entry or snapshot, or a call that
/// peers must know.
pub const CLUSTER_VERSION: u16 = 4;

/// The lowest one that a running cluster uses, that of 0.6.0. Lower ones occur only in stored data: peers that lack
/// this version are refused, and a leader logs it before anything else.
pub const BASELINE: u16 = 4;
