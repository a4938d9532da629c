//! The level of this release.

/// The newest cluster level that this release supports, see [`crate::node::tasks::cluster_version`]; 31e8860 has 0. Increment
/// it in each release that adds a kind of command, log entry, snapshot or call.
///
/// 1: clusters have levels; control commands, and the map of partitions.
pub const CLUSTER_VERSION: u16 = 1;
