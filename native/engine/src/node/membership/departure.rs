//! The last step of closing: a read replica leaves, and a voter warns if the cluster loses its quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_base::error::Failure;
use quorate_raft::raft_types::Membership;
use tokio::time::timeout;

use super::changes::{about, membership};
use super::read_replica;
use crate::node::core::Core;
use crate::node::peers::Target;
use crate::node::peers::calls::Join;
use crate::node::peers::messages::{Change, Stage};

/// How long leaving may delay a read replica's close.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a closing node does once its consensus core has stopped.
pub enum Departure {
    /// Asks these servers to remove it.
    Leave(Vec<String>),
    /// Checks whether the other voters have a quorum.
    CheckQuorum(Membership),
}

impl Departure {
    /// Must be called while the consensus core still runs.
    pub fn of(core: &Core) -> Option<Departure> {
        let raft = core.raft().ok()?;
        let present = membership(&raft);
        if present.voter_ids().all(|voter| voter != *raft.node_id()) {
            return core.config.read_replica.then(|| Departure::Leave(read_replica::contacts(core, &present)));
        }
        let serves_others = core.leadership.borrow().leader.is_some() && present.nodes().count() > 1;
        (serves_others && core.config.group.is_none()).then_some(Departure::CheckQuorum(present))
    }

    /// Takes at most [`LEAVE_TIMEOUT`].
    pub async fn run(self, core: &Core) {
        match self {
            Departure::CheckQuorum(present) => check_quorum(core, &present).await,
            Departure::Leave(servers) => {
                let left = timeout(LEAVE_TIMEOUT, leave(core, &servers)).await;
                if let Err(failure) = left.unwrap_or_else(|_| Err(super::change_requests::late())) {
                    let group = core.config.of_group();
                    let ttl = core.config.read_replica_ttl_ms;
                    tracing::info!("{group}This read replica could not leave; it is removed after {ttl} ms. {failure}");
                }
            }
        }
    }
}

async fn leave(core: &Core, servers: &[String]) -> Result<(), Failure> {
    let change = Change::EvictReplica { id: core.identity.read().node };
    let mut outcome = Ok(());
    for server in servers {
        outcome = core.network.ask::<Join>(Target::at(server), change.clone(), LEAVE_TIMEOUT / 2).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

async fn check_quorum(core: &Core, present: &Membership) {
    let me = core.identity.read().node;
    let voters = BTreeSet::from_iter(present.voter_ids());
    let others = present.nodes().filter(|(id, _)| **id != me && voters.contains(id));
    let mut probes = FuturesUnordered::from_iter(others.map(|(id, voter)| async move {
        let answer = about(core, core.config.reach(&voter.name, &voter.address)).await;
        (voter.name.as_str(), answer.is_ok_and(|about| about.node == *id && about.stage == Stage::Member))
    }));
    let quorum = voters.len() / 2 + 1;
    let name = core.config.name.as_str();
    let mut running = 0;
    let mut stopped = BTreeSet::from([name]);
    while running < quorum {
        match probes.next().await {
            Some((_, true)) => running += 1,
            Some((voter, false)) => drop(stopped.insert(voter)),
            None => break,
        }
    }
    if running + 1 == quorum {
        let voters = voters.len();
        let stopped = Vec::from_iter(stopped).join(", ");
        tracing::warn!(
            "Closing {name} leaves {running} of {voters} voters reachable, which is not a quorum. Unless you are \
             stopping the whole cluster, restart one of these with its data directory: {stopped}. To shrink a \
             cluster, remove each voter before you close it (`quorate remove`, raft/remove-server!). Processes that \
             come and go should be clients (kv/connect) or read replicas (:read-replica? true)."
        );
    }
}
