//! Bootstraps a new cluster from a restored backup, or from a survivor's data after a permanent loss of quorum
//! ([`crate::stopped::recovery`]). The node gets a new Raft id and is the only voter until the others join.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::cluster_id;
use quorate_base::cluster_id::ClusterId;
use quorate_base::datadir::{NodeIdentity, ordered_revision};
use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_raft::raft_types::LogId;
use quorate_session::partitions::splits::Splits;

use crate::node::apply::jump::{self, Subject};
use crate::node::bootstrap::{startup, survivor};
use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;

/// The wait after a failed jump; grows with each attempt, up to [`ATTEMPTS`] times this.
const RETRY: Duration = Duration::from_secs(1);
/// How often a user's state machine may fail to write its snapshot before it is recovered without a jump.
const ATTEMPTS: u32 = 3;
/// The name of fluree's kind of machine. Its programs name their snapshot files by index, so it jumps only on request.
const OWN_SNAPSHOTS: &str = "state machine";

/// Acts on the recovery marker in the data directory, if there is one. Fails with `Corrupt`, `Io`.
pub async fn run(core: &Arc<Core>) -> Result<(), Failure> {
    let Some(cluster) = core.data.lock().recovery() else { return Ok(()) };
    let (node, known) = {
        let identity = core.identity.read();
        (identity.node, identity.cluster)
    };
    // After a crash at this point, only the marker remains to be removed.
    if known != Some(cluster) {
        let subject = subject(core, cluster).await?;
        let last = survivor::force_single_voter(core, node, BTreeMap::new()).await?;
        bump_revision(core, last, &subject).await?;
        tracing::warn!(
            "Bootstrapping cluster {} with the data in {}, up to entry {} of term {}.",
            cluster_id::short(&cluster),
            core.config.data_dir.display(),
            last.index,
            last.leader_id.term
        );
        // Always lock the data before the identity.
        let mut data = core.data.lock();
        let mut identity = core.identity.write();
        let stored = NodeIdentity { cluster, node, name: core.config.name.clone(), incarnation: 1 };
        startup::become_member(core, &mut data, &mut identity, &stored)?;
    }
    core.data.lock().recovered()
}

/// A partition waits until the map names its new `cluster`: an older map may lack splits.
async fn subject(core: &Core, cluster: ClusterId) -> Result<Subject, Failure> {
    if !core.config.is_partition() {
        return Ok(if core.is_store() { Subject::Store } else { Subject::Machine });
    }
    let node = core.parent.upgrade().ok_or_else(Failure::closed)?.applier.clone();
    let mut placed = node.placed.subscribe();
    loop {
        let map = placed.borrow_and_update().map.clone();
        if let Some(map) = map
            && let Some((number, _)) = map.numbered().find(|(_, partition)| partition.cluster == Some(cluster))
        {
            // The map is published before the progress that has it.
            let version =
                node.progress.borrow().cluster_version.max(if map.splits == Splits::default() { 0 } else { 2 });
            return Ok(Subject::Partition { number, map: map.clone(), version });
        }
        placed.changed().await.map_err(|_| Failure::closed())?;
    }
}

/// Moves the index past all that the former cluster can have used. `last` is that cluster's last log entry.
async fn bump_revision(core: &Arc<Core>, last: LogId, subject: &Subject) -> Result<(), Failure> {
    if planted::is(Defect::RestoreReusesRevisions) {
        return Ok(());
    }
    let group = core.config.of_group();
    let chosen = ordered_revision(&core.config.data_dir)?;
    if !core.config.snapshots || chosen.is_none() && core.config.machine_name.as_deref() == Some(OWN_SNAPSHOTS) {
        tracing::warn!("{group}This state machine continues at its last index, so those of lost entries are reused.");
        return Ok(());
    }
    let mut refusals = 0;
    let mut wait = RETRY;
    // Retried here, with the same `last`: starting over would take one more snapshot, perhaps on a full disk.
    loop {
        let failure = match try_jump(core, last, chosen, subject).await {
            Ok(index) => {
                tracing::info!("{group}Revisions continue after {index}.");
                return Ok(());
            }
            Err(failure) => failure,
        };
        if core.applier.service.stopped().is_some() {
            // The status has the cause, and only a restart can help.
            core.problems.clear(Problem::Bootstrap);
            *core.diagnostics.waiting_for.lock() = Some(failure.message);
            return std::future::pending().await;
        }
        let advice = match failure.code {
            // Never retried: damage stays, and a slow clock would be accepted just as it reaches the lost revisions.
            Code::Invalid | Code::Corrupt => {
                tracing::error!("{group}The node cannot start: {failure}");
                *core.diagnostics.waiting_for.lock() = Some(failure.message.clone());
                core.problems.set(Problem::Bootstrap, failure);
                return std::future::pending().await;
            }
            Code::StateMachine if core.host.is_some() => {
                refusals += 1;
                // Such a machine has been running on its log alone, and this may be its last copy.
                if refusals >= ATTEMPTS && chosen.is_none() {
                    tracing::error!("{group}Without a snapshot, the indexes of lost entries are reused: {failure}");
                    return Ok(());
                }
                " (unless --revision was given, it soon continues without one)"
            }
            Code::Io | Code::NoSpace => " (it needs disk space for two)",
            _ => "",
        };
        let message = format!("Recovery cannot write a snapshot{advice}: {failure}");
        core.wait_for(message.clone());
        core.problems.set(Problem::Bootstrap, Failure::new(failure.code, message));
        tokio::time::sleep(wait).await;
        wait = (wait + RETRY).min(RETRY * ATTEMPTS);
    }
}

async fn try_jump(core: &Core, last: LogId, chosen: Option<u64>, subject: &Subject) -> Result<u64, Failure> {
    let mut log = core.open_log().await?;
    // The applying thread reads it there, and a node that is closed meanwhile closes it.
    *core.applier.log.lock() = Some(log.clone());
    let jumped = jump::run(&core.applier, core.snapshots.directory(), &mut log, last, chosen, subject).await;
    core.applier.log.lock().take();
    log.closed().await;
    jumped
}
