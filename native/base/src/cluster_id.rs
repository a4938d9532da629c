//! The identity of a cluster.

/// Identifies a cluster; chosen at random when the cluster is founded.
pub type ClusterId = [u8; 16];

/// The beginning of a cluster id, enough for a person to tell two apart.
pub fn short(cluster: &ClusterId) -> String {
    cluster.iter().take(4).map(|byte| format!("{byte:02x}")).collect()
}
