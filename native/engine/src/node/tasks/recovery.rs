//! How a node founds a new cluster from what its directory has: a backup, or the data of a cluster whose majority is gone for good
//! ([`crate::stopped::recovery`]). It gets a new Raft id, and is the only voter at first; the others join it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::base::error::{Code, Failure};
use crate::base::planted::{self, Defect};
use crate::datadir::{NodeIdentity, ordered_revision};
use crate::node::apply::jump;
use crate::node::core::Core;
use crate::node::state::problems::Problem;
use crate::node::tasks::{bootstrap, survivor};
use crate::raft_types::LogId;

/// The wait before a state machine that failed to write its snapshot is asked again.
const RETRY: Duration = Duration::from_secs(2);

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
        bump_revision(core, last).await?;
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

/// Moves the index past all that the former cluster can have used. `last` is that cluster's last log entry.
async fn bump_revision(core: &Arc<Core>, last: LogId) -> Result<(), Failure> {
    if planted::is(Defect::RestoreReusesRevisions) {
        return Ok(());
    }
    let group = core.config.of_group();
    if !core.config.snapshots {
        tracing::warn!("{group}This state machine has no snapshots, so the indexes of lost entries will be reused.");
        return Ok(());
    }
    let chosen = ordered_revision(&core.config.data_dir)?;
    let mut log = core.open_log().await?;
    // The applying thread reads it there, and a node that is closed meanwhile closes it.
    *core.applier.log.lock() = Some(log.clone());
    let jumped = loop {
        match jump::run(&core.applier, core.snapshots.directory(), &mut log, last, chosen, core.reader.is_some()).await
        {
            Err(failure) if failure.code == Code::StateMachine => {
                let message = format!("Recovery waits for a snapshot of the state machine, which failed: {failure}");
                core.wait_for(message.clone());
                core.problems.set(Problem::Bootstrap, Failure::new(failure.code, message));
                tokio::time::sleep(RETRY).await;
            }
            jumped => break jumped,
        }
    };
    core.applier.log.lock().take();
    log.closed().await;
    match jumped {
        // Never retried: damage stays, and a slow clock would be accepted just as it reaches the lost revisions.
        Err(failure) if matches!(failure.code, Code::Invalid | Code::Corrupt) => {
            tracing::error!("{group}The node cannot start: {failure}");
            *core.waiting_for.lock() = Some(failure.message.clone());
            core.problems.set(Problem::Bootstrap, failure);
            std::future::pending().await
        }
        jumped => jumped.map(|index| tracing::info!("{group}Revisions continue after {index}.")),
    }
}
