//! The cluster versions that this release supports; see `node::membership::cluster_version`.

/// The highest one. Increment it in each release that adds a kind of command, log entry or snapshot, or a call that
/// peers must know.
pub const CLUSTER_VERSION: u16 = 5;

/// The lowest one that a running cluster uses, that of 0.6.0. Lower ones occur only in stored data: peers that lack
/// this version are refused, and a leader logs it before anything else.
pub const BASELINE: u16 = 4;

/// From this one on, an error of the JVM is no entry's result, a raise of the machine version describes the code that
/// made it, and digests that depend on the application's code can confirm a divergence.
pub const STRICT_MACHINES: u16 = 5;

/// From this one on, a store has the present defaults of queues, counts their consecutive failures, keeps the retried
/// ticks of an exclusive schedule apart, and takes a counter's digits for the counter.
pub const SAFE_STORE_DEFAULTS: u16 = 5;
