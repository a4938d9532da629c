//! The configured servers that belong to other clusters.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_base::cluster_id::ClusterId;
use quorate_base::datadir::ForeignRecord;
use quorate_base::runtime::watch;
use quorate_session::config::NodeConfig;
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
    /// Those in the data directory. Locked while they are written.
    pub saved: Mutex<BTreeMap<String, ClusterId>>,
    /// True once each server has answered or timed out.
    pub probed: watch::Sender<bool>,
}

impl ForeignPeers {
    /// Starts with those of the servers in `config` that a node of `cluster` has met before. An unreadable record is
    /// logged and ignored.
    pub fn load(config: &NodeConfig, cluster: Option<ClusterId>) -> ForeignPeers {
        let record = ForeignRecord::load(&config.data_dir).inspect_err(|failure| tracing::warn!("{failure}"));
        let record = record.unwrap_or_default().filter(|record| Some(record.cluster) == cluster);
        let saved = record.map(|record| record.peers).unwrap_or_default();
        let peers = config.peers().filter_map(|(name, address)| {
            let cluster = *saved.get(name)?;
            Some((name.clone(), ForeignPeer { address: address.clone(), cluster, seen: Instant::now() }))
        });
        let peers = Mutex::new(peers.collect());
        ForeignPeers { peers, saved: Mutex::new(saved), probed: watch::channel(false).0 }
    }

    /// The cluster of each, by name.
    pub fn clusters(&self) -> BTreeMap<String, ClusterId> {
        self.peers.lock().iter().map(|(name, peer)| (name.clone(), peer.cluster)).collect()
    }
}
