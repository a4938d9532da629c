//! The cluster version determines which kinds of commands, log entries and snapshots a cluster may use.
//!
//! Each release supports the versions from [`BASELINE`] up to its `CLUSTER_VERSION`, which it sends in every handshake.
//! The active version (`level` in the status and on disk) is replicated state, and never decreases.
//!
//! A new group, and the data of a release before 0.6.0, begin below the baseline:
//!
//! - The handshake refuses peers that lack the baseline (`transport::handshake`), so a leader raises the version to it
//!   without waiting for anybody. That entry is the whole migration of old data.
//! - Until it is applied, the submission window, the proposer and the gateway hold everything back, and no periodic
//!   snapshot is taken. (A store takes a requested one, which its former release can read.) All other code assumes the
//!   baseline.
//!
//! The leader raises the version further once all members, including learners, report a higher one. From then on:
//!
//! - its features may be used: commands wait for their version (`Needs`), and others call [`Core::require`] first;
//! - nodes of older releases are refused at the handshake;
//! - older releases refuse the data directory (`datadir`).
//!
//! So members can be upgraded one after the other, and downgraded again until the last one has the new release. No
//! group goes beyond the version of the root group.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use quorate_base::cluster_version::BASELINE;
use quorate_base::command::Batch;
use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::durable::blocking;
use quorate_raft::raft_types::Member;
use quorate_session::pending::Needs;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::node::apply::raft_node::RaftNode;
use crate::node::core::Core;
use crate::node::leadership::state::view::Leader;
use crate::node::monitoring::state::problems::Problem;
use crate::node::peers::Target;
use crate::node::peers::calls::Ping;

/// How often the members' cluster versions are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member has to answer.
const ANSWER: Duration = Duration::from_millis(500);
/// How long to wait until the entry that raises the cluster version is applied, before the next attempt.
const RAISE: Duration = Duration::from_secs(5);

/// Each member's name and the cluster version of its release; `None` if it does not answer.
type Answers = Vec<(String, Option<u16>)>;

impl Core {
    /// Why a command with these `needs` was not sent; `None` if they are not the reason.
    pub fn missing(&self, needs: Needs) -> Option<Failure> {
        if self.leadership.borrow().leader.is_none() {
            return self.not_started();
        }
        if let Err(failure) = self.require(needs.cluster_version.max(BASELINE), "This operation") {
            return Some(failure);
        }
        if needs.map && self.applier.placed.borrow().map.is_none() {
            let message = "The partitions have not been bootstrapped yet; the command was not sent.";
            return Some(Failure::new(Code::Unavailable, message));
        }
        self.check_machine_started().err().filter(|_| needs.machine_started)
    }

    /// The names of the members that are not known to support `version`, in order.
    pub fn behind(&self, version: u16) -> Vec<String> {
        let versions = self.diagnostics.versions.lock();
        let lacking = versions.iter().filter(|(_, supported)| *supported < version.min(self.config.cluster_version));
        lacking.map(|(name, _)| name.clone()).collect()
    }

    /// Checks that the cluster uses `version`. Fails with `Unavailable` otherwise, and names the members that
    /// are behind. `what` begins that sentence.
    pub fn require(&self, version: u16, what: &str) -> Result<(), Failure> {
        let active = self.active_version();
        if active >= version {
            return Ok(());
        }
        if let Some(problem) = self.problems.of(Problem::Baseline) {
            return Err(problem);
        }
        let behind = self.behind(version).join(", ");
        let cause = if behind.is_empty() || active < BASELINE {
            format!("this server has only applied version {active} so far. Retry later, or use another server.")
        } else {
            format!("the cluster stays at version {active} until every member is upgraded (not yet {behind}).")
        };
        Err(Failure::new(Code::Unavailable, format!("{what} needs cluster version {version}, but {cause}")))
    }

    fn active_version(&self) -> u16 {
        self.applier.progress.borrow().cluster_version
    }

    /// The highest version that this group may use at present.
    fn version_ceiling(&self) -> u16 {
        // Asking its members is not enough: it may move to any server, and until all are upgraded, any of them may be
        // rolled back.
        let root = self.parent.upgrade().map_or(u16::MAX, |server| server.active_version());
        root.min(self.config.cluster_version).max(BASELINE)
    }
}

/// Raises the cluster version while this node leads, and keeps `Diagnostics::versions` in step. Runs until dropped.
pub async fn run(core: &Arc<Core>, raft: RaftNode) {
    let mut leadership = core.leadership.subscribe();
    let mut patience = Patience::default();
    loop {
        let active = core.active_version();
        if active < BASELINE && core.leads() {
            reach_baseline(core, &raft).await;
        } else if active < core.version_ceiling() {
            poll(core, &raft, active).await;
        } else {
            core.diagnostics.versions.lock().clear();
        }
        report_missing_baseline(core, &raft, &mut patience);
        // A new leader checks immediately, since nothing is served before the baseline.
        drop(timeout_at(aligned::next(POLL_INTERVAL), leadership.changed()).await);
    }
}

async fn reach_baseline(core: &Core, raft: &RaftNode) {
    // The log may have the raising entry already, or commands that show that the cluster is not new.
    let last = raft.data_metrics().borrow_watched().last_log.map_or(0, |id| id.index);
    let mut progress = core.applier.progress.subscribe();
    let replayed = progress.wait_for(|progress| progress.next_log_index > last || progress.has_baseline());
    let Ok(Ok(now)) = timeout(RAISE, replayed).await.map(|now| now.map(|now| *now)) else { return };
    if now.has_baseline() {
        return;
    }
    let is_new = now.cluster_version == 0 && now.is_empty();
    let ceiling = if is_new { core.version_ceiling() } else { BASELINE };
    let founders = if ceiling > BASELINE { member_versions(core, raft).await } else { Answers::new() };
    raise(core, raft, first_version(ceiling, &founders)).await;
}

/// A founder that does not answer holds nothing back; otherwise a late server would cost a new cluster its features.
fn first_version(ceiling: u16, founders: &Answers) -> u16 {
    founders.iter().filter_map(|(_, version)| *version).fold(ceiling, u16::min).max(BASELINE)
}

/// Raises the cluster version when all members support a higher one.
async fn poll(core: &Arc<Core>, raft: &RaftNode, active: u16) {
    if common(core, raft).await <= active || !core.leads() {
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
        return core.version_ceiling();
    }
    // A member that does not answer may support none.
    let answers = member_versions(core, raft).await.into_iter();
    let mut versions: Vec<_> = answers.map(|(name, version)| (name, version.unwrap_or(0))).collect();
    versions.sort();
    let lowest = versions.iter().map(|(_, version)| *version).min().unwrap_or(0);
    *core.diagnostics.versions.lock() = versions;
    lowest.min(core.version_ceiling())
}

async fn member_versions(core: &Core, raft: &RaftNode) -> Answers {
    let membership = raft.server_metrics().borrow_watched().membership_config.membership().clone();
    join_all(membership.nodes().map(|(id, member)| version_of(core, *id, member))).await
}

async fn version_of(core: &Core, id: u64, member: &Member) -> (String, Option<u16>) {
    if id == core.identity.read().node {
        return (member.name.clone(), Some(core.config.cluster_version));
    }
    let address = core.config.reach(&member.name, &member.address);
    let answers = core.network.ask::<Ping>(Target::member(id, address), (), ANSWER).await.is_ok();
    let known = core.network.peers.stats_of(address, id).filter(|_| answers);
    (member.name.clone(), known.and_then(|peer| peer.process).map(|process| process.cluster_version))
}

async fn raise(core: &Core, raft: &RaftNode, version: u16) {
    let mut progress = core.applier.progress.subscribe();
    let raised = async {
        // After a failure, the next check tries again.
        if raft.client_write(Batch::raise(wall_ms(), version)).await.is_ok() {
            drop(progress.wait_for(|progress| progress.cluster_version >= version).await);
            tracing::info!("{}Cluster version {version} is now active.", core.config.of_group());
        }
    };
    if timeout(RAISE, raised).await.is_err() {
        let line = format!("Cluster version {version} was proposed, but is not applied after {} s.", RAISE.as_secs());
        if let Some(line) = core.problems.said.line("version", line) {
            tracing::info!("{}{line}", core.config.of_group());
        }
    }
}

/// Tells a follower that is catching up from one whose leader keeps the cluster below the baseline.
#[derive(Default)]
struct Patience {
    /// When it first heard the leader's commit index, and that index.
    began: Option<(Instant, u64)>,
}

impl Patience {
    /// Whether it has applied what was `committed` at first, and the leader has had its time. Later commits do not
    /// count, since the follower of a busy leader is always a little behind.
    fn has_run_out(&mut self, committed: Option<u64>, next_log_index: u64, now: Instant) -> bool {
        self.began = self.began.or(committed.map(|index| (now, index)));
        self.began.is_some_and(|(at, index)| next_log_index > index && now >= at + RAISE)
    }
}

/// A leader on 0.6.0 stays below the baseline for as long as a member does not answer.
fn report_missing_baseline(core: &Core, raft: &RaftNode, patience: &mut Patience) {
    let follows = matches!(core.leadership.borrow().leader, Some(Leader::Other { .. }));
    let progress = *core.applier.progress.borrow();
    if !follows || progress.has_baseline() {
        *patience = Patience::default();
        return core.problems.clear(Problem::Baseline);
    }
    let committed = raft.data_metrics().borrow_watched().cluster_committed.map(|id| id.index);
    if !patience.has_run_out(committed, progress.next_log_index, Instant::now()) {
        return;
    }
    let behind = core.behind(BASELINE).join(", ");
    let message = format!(
        "This server accepts no writes or clients, because its leader keeps the cluster at version {}, below \
         {BASELINE}. Start or remove the members that do not answer{}, or upgrade the leader.",
        core.active_version(),
        if behind.is_empty() { behind } else { format!(" ({behind})") }
    );
    if let Some(line) = core.problems.said.line("baseline", message.clone()) {
        tracing::warn!("{}{line}", core.config.of_group());
    }
    core.problems.set(Problem::Baseline, Failure::new(Code::Unavailable, message));
}

/// Records each version in the data directory as soon as it is applied. Runs until dropped.
pub async fn keep_saving(core: &Arc<Core>) {
    let mut progress = core.applier.progress.subscribe();
    for version in BASELINE..=core.config.cluster_version {
        // `core` keeps this channel open.
        drop(progress.wait_for(|progress| progress.cluster_version >= version).await);
        loop {
            let owner = core.clone();
            let Err(failure) = blocking(move || owner.data.lock().raise(version)).await else { break };
            let line = format!("Cannot save the cluster version in the data directory yet: {failure}");
            if let Some(line) = core.problems.said.line("saving the version", line) {
                tracing::warn!("{}{line}", core.config.of_group());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests;
