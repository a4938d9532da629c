//! The cluster version determines which kinds of commands, log entries and snapshots a cluster may use.
//!
//! Each release supports the versions up to its [`CLUSTER_VERSION`], which it sends in every handshake. The active
//! version (`level` in the status and on disk) is replicated state: it starts at 0 and never decreases. The leader
//! raises it once all members, including learners, report a higher one. From then on:
//!
//! - its features may be used: new key-value commands wait for their version ([`Core::version_for`]), and other new
//!   features call [`Core::require`] first;
//! - nodes of older releases are refused at the handshake (`transport::handshake`);
//! - older releases refuse the data directory (`datadir`).
//!
//! So members can be upgraded one after the other, and downgraded again until the last one has the new release.
//! Partitions follow the version of the root group.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use quorate_base::cluster_version::CLUSTER_VERSION;
use quorate_base::command::Batch;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::durable::blocking;
use quorate_raft::raft_types::Member;
use quorate_session::pending::{FLAGS, MACHINE_STARTED, MAPPED};
use quorate_store::kv::op::{LimitedTick, SplitOp, TwoPhase, Txn, Upkeep};
use tokio::time::Instant;

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::state::view::Leader;
use crate::node::peers::Target;
use crate::node::peers::calls::Ping;

/// How often the members' cluster versions are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member has to answer.
const ANSWER: Duration = Duration::from_millis(500);
/// How long to wait until the entry that raises the cluster version is applied, before the next attempt.
const RAISE: Duration = Duration::from_secs(5);
/// A new cluster or member has a version soon after it has a leader. One that has none after this long may have 0.2.0
/// members, and so may never get one.
const FIRST_VERSION_TIMEOUT: Duration = Duration::from_secs(1);

impl Core {
    /// The cluster version that the cluster needs for the command `body`; 0 if it has every cluster version that this
    /// release knows.
    pub fn version_for(&self, body: &Bytes) -> u16 {
        if self.reader.is_none() || self.applier.progress.borrow().level >= CLUSTER_VERSION {
            return 0;
        }
        if Upkeep::decode(body).is_some() {
            return LimitedTick::decode(body).map_or(1, |_| LimitedTick::VERSION);
        }
        if TwoPhase::decode(body).is_some() || SplitOp::decode(body).is_some() {
            return 2;
        }
        // What cannot be decoded is refused by every member.
        Txn::decode(body.clone()).map_or(0, |txn| txn.level())
    }

    /// Why a command that waited for `version` was not sent; `None` if that is not the reason.
    pub fn missing(&self, version: u16) -> Option<Failure> {
        self.leadership.borrow().leader.as_ref()?;
        if version & MAPPED != 0 && self.applier.placed.borrow().map.is_none() {
            let message = "The partitions have not been bootstrapped yet; the command was not sent.";
            return Some(Failure::new(Code::Unavailable, message));
        }
        if version & MACHINE_STARTED != 0 {
            return self.check_machine_started().err();
        }
        self.require(version & !FLAGS, "This operation").err()
    }

    /// The names of the members that are not known to support `version`, in order.
    pub fn behind(&self, version: u16) -> Vec<String> {
        let versions = self.diagnostics.versions.lock();
        let lacking = versions.iter().filter(|(_, supported)| *supported < version.min(self.config.level));
        lacking.map(|(name, _)| name.clone()).collect()
    }

    /// Checks that the cluster uses `version`. Fails with `Unavailable` otherwise, and names the members that
    /// are behind. `what` begins that sentence.
    pub fn require(&self, version: u16, what: &str) -> Result<(), Failure> {
        let active = self.applier.progress.borrow().level;
        if active >= version {
            return Ok(());
        }
        let behind = self.behind(version).join(", ");
        if behind.is_empty() && self.catching_up().is_some() {
            let message = format!(
                "{what} needs cluster version {version}, but this server is still catching up and has only seen \
                 version {active} so far. Retry later, or use another server."
            );
            return Err(Failure::new(Code::Unavailable, message));
        }
        let who = if behind.is_empty() { "the leader has yet to check".into() } else { format!("not yet {behind}") };
        let message = format!(
            "{what} needs cluster version {version}, but the cluster stays at version {active} until every member \
             is upgraded ({who})."
        );
        Err(Failure::new(Code::Unavailable, message))
    }
}

/// Raises the cluster version while this node leads, and keeps its directory and `Diagnostics::versions` in step.
/// Runs until dropped.
pub async fn run(core: &Arc<Core>, raft: RaftNode) {
    let mut noted = 0;
    let mut complained = false;
    let mut leadership = core.leadership.subscribe();
    let mut first_leader = None;
    loop {
        let active = core.applier.progress.borrow().level;
        first_leader = first_leader.or_else(|| core.leadership.borrow().leader.as_ref().map(|_| Instant::now()));
        let overdue = first_leader.is_some_and(|since| since.elapsed() >= FIRST_VERSION_TIMEOUT);
        core.pending.expect_version(active == 0 && !overdue);
        if noted < active {
            let owner = core.clone();
            match blocking(move || owner.data.lock().raise(active)).await {
                Ok(()) => noted = active,
                Err(failure) if !std::mem::replace(&mut complained, true) => {
                    tracing::warn!("Cannot save the cluster version in the data directory yet: {failure}");
                }
                Err(_) => {}
            }
        }
        if active < core.config.level {
            poll(core, &raft, active).await;
        } else {
            core.diagnostics.versions.lock().clear();
        }
        // A new leader checks immediately, so that a new cluster starts with the right version.
        drop(tokio::time::timeout_at(aligned::next(POLL_INTERVAL), leadership.changed()).await);
    }
}

/// Raises the cluster version when all members know a higher one.
async fn poll(core: &Arc<Core>, raft: &RaftNode, active: u16) {
    if common(core, raft).await <= active || core.leadership.borrow().leader != Some(Leader::Me) {
        return;
    }
    // No node can join between the second check and the entry. A partition need not wait for a move: its servers have
    // all joined the root group.
    let one_at_a_time = core.changing.clone().try_lock_owned();
    if one_at_a_time.is_err() && !core.config.is_partition() {
        return;
    }
    let version = common(core, raft).await;
    if version > active {
        raise(core, raft, version).await;
    }
}

/// The highest cluster version that this node and all members support. Updates `Diagnostics::versions`.
async fn common(core: &Core, raft: &RaftNode) -> u16 {
    if core.config.is_partition() {
        // Asking the replicas is not enough: the partition may move to any server, and until all are upgraded, any
        // of them may be rolled back.
        return core.parent.upgrade().map_or(0, |server| server.applier.progress.borrow().level);
    }
    // A member that does not answer may support none.
    let answers = member_versions(core, raft).await.into_iter();
    let mut versions: Vec<_> = answers.map(|(name, version)| (name, version.unwrap_or(0))).collect();
    versions.sort();
    let lowest = versions.iter().map(|(_, version)| *version).min().unwrap_or(0);
    *core.diagnostics.versions.lock() = versions;
    lowest.min(core.config.level)
}

/// Each member's name and the cluster version of its release; `None` if it does not answer.
async fn member_versions(core: &Core, raft: &RaftNode) -> Vec<(String, Option<u16>)> {
    let membership = raft.server_metrics().borrow_watched().membership_config.membership().clone();
    join_all(membership.nodes().map(|(id, member)| version_of(core, *id, member))).await
}

async fn version_of(core: &Core, id: u64, member: &Member) -> (String, Option<u16>) {
    if id == core.identity.read().node {
        return (member.name.clone(), Some(core.config.level));
    }
    let address = core.config.reach(&member.name, &member.address);
    let answers = core.network.ask::<Ping>(Target::member(id, address), (), ANSWER).await.is_ok();
    let known = core.network.peers.stats_of(address, id).filter(|_| answers);
    (member.name.clone(), known.and_then(|peer| peer.life).map(|life| life.level))
}

async fn raise(core: &Core, raft: &RaftNode, version: u16) {
    let mut progress = core.applier.progress.subscribe();
    let raised = async {
        // After a failure, the next check tries again.
        if raft.client_write(Batch::raise(wall_ms(), version)).await.is_ok() {
            drop(progress.wait_for(|progress| progress.level >= version).await);
            tracing::info!(
                "{}All members support cluster version {version}; it is now active.",
                core.config.of_group()
            );
        }
    };
    if tokio::time::timeout(RAISE, raised).await.is_err() {
        let line = format!("Cluster version {version} was proposed, but is not applied after {} s.", RAISE.as_secs());
        if let Some(line) = core.problems.said.line("version", line) {
            tracing::info!("{}{line}", core.config.of_group());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
