//! The clusters that a node's data has belonged to. Snapshots record them, so a restored cluster knows its origin.

use parking_lot::Mutex;
use quorate_base::cluster_id::ClusterId;

/// What the applying thread and the rest of a node tell each other about that.
#[derive(Default)]
pub struct Lineage {
    /// The cluster in the node's stored identity. During a recovery, that is still the former one.
    pub own: Mutex<Option<ClusterId>>,
    /// The clusters that the applied state names.
    pub stored: Mutex<Vec<ClusterId>>,
}

impl Lineage {
    /// The clusters from which this one was restored or recovered.
    pub fn ancestors(&self) -> Vec<ClusterId> {
        let own = *self.own.lock();
        self.stored.lock().iter().copied().filter(|cluster| Some(*cluster) != own).collect()
    }
}
