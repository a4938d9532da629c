//! The cluster version of this release.

/// The highest cluster version that this release supports, see `node::membership::cluster_version`; 0.2.0 has
/// 0. Increment it in each release that adds a kind of command, log entry or snapshot, or a call that peers must know.
///
/// Version 1 adds cluster versions themselves, control commands and the partition map.
/// Version 2 adds the commands on queues and logs, wall-clock expiry, writes that keep a TTL, and undeclaring.
/// Version 3 adds snapshots of a host's state machine that use the application's own types.
/// It also adds stamped batches, in which deadlines have no slack, and ticks that bypass the submission window.
/// Version 4 adds machine versions, and a reducer's snapshots that keep the types of its values.
/// It also adds ticks that limit how much data schedules may add.
pub const CLUSTER_VERSION: u16 = 4;
