//! How a node founds a new cluster from what its directory has: a backup, or the data of a cluster whose majority is gone for good
//! ([`crate::stopped::recovery`]). It gets a new Raft id, and is the only voter at first; the others join it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::error::Failure;
use crate::datadir::NodeIdentity;
use crate::node::core::Core;
use crate::node::tasks::{bootstrap, survivor};

/// Carries out the order in the data directory, if there is one. Fails with `Corrupt`, `Io`.
pub async fn run(core: &Arc<Core>) -> Result<(), Failure> {
    let Some(cluster) = core.data.lock().recovery() else { return Ok(()) };
    let (node, known) = {
        let identity = core.identity.read();
        (identity.node, identity.cluster)
    };
    // After a crash in between, only the order is left over.
    if known != Some(cluster) {
        let last = survivor::go_on_alone(core, node, BTreeMap::new()).await?;
        tracing::warn!(
            "Founding cluster {} with the data in {}, up to entry {} of term {}.",
            bootstrap::short(&cluster),
            core.config.data_dir.display(),
            last.index,
            last.leader_id.term
        );
        // Always lock the data before the identity.
        let mut data = core.data.lock();
        let mut identity = core.identity.write();
        let stored = NodeIdentity { cluster, node, name: core.config.name.clone(), incarnation: 1 };
        bootstrap::become_member(core, &mut data, &mut identity, &stored)?;
    }
    core.data.lock().recovered()
}
