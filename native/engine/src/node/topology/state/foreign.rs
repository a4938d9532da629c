//! The configured servers that belong to other clusters.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_base::cluster_id::ClusterId;
use quorate_base::runtime::watch;
use tokio::time::Instant;

/// A configured server that answered as a member of another cluster.
#[derive(Clone, Debug)]
pub struct ForeignPeer {
    /// Its configured address.
    pub address: String,
    /// Its cluster.
    pub cluster: ClusterId,
    /// When it last said so.
    pub seen: Instant,
}

/// What the probes of the configured servers have found.
pub struct ForeignPeers {
    /// By configured name.
    pub peers: Mutex<BTreeMap<String, ForeignPeer>>,
    /// True once each server has answered or timed out.
    pub probed: watch::Sender<bool>,
}

impl Default for ForeignPeers {
    fn default() -> ForeignPeers {
        ForeignPeers { peers: Mutex::default(), probed: watch::channel(false).0 }
    }
}
