//! Raises the effective version of an application's state machine.
//!
//! Each server whose code has a higher version than the effective one asks all members for theirs. The next version is
//! the lowest of them. Once every member has also migrated a copy of its state to it, the leader logs the change. Until
//! then any server can be rolled back, and the status names the members that are not ready.
//!
//! A cluster without a state starts without migrating, once all members have the same version and initial state. Its
//! submissions wait until it has.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use quorate_base::cluster_version::STRICT_MACHINES;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::VersionChange;
use quorate_base::machine_version::CodeTraits;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::wall_ms;
use quorate_session::pending::Needs;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::{Question, ask, initial_state};
use crate::node::apply::apply_queue::Work;
use crate::node::apply::machine_code::no_initial_state;
use crate::node::apply::raft_node::RaftNode;
use crate::node::apply::shared::Progress;
use crate::node::core::Core;
use crate::node::machine::state::upgrade::{Blocker, Readiness};
use crate::node::monitoring::state::problems::Problem;

/// How often the members are asked while an upgrade is pending.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the entry that changes the version may hold up membership changes.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

const SILENT: &str = "It does not answer. Start it, or remove it from the cluster.";

impl Core {
    /// What a command of this server's application waits for, see `Pending::submit`.
    pub fn submission_needs(&self) -> Needs {
        let waits = self.config.machine_version > 0 && !planted::is(Defect::SubmissionsPrecedeVersion);
        Needs { machine_started: waits, ..Needs::NOTHING }
    }

    /// Fails with `Unavailable` while submissions wait for an empty cluster's first machine version.
    pub fn check_machine_started(&self) -> Result<(), Failure> {
        let refusal = |cause| Failure::new(Code::Unavailable, format!("The command was not sent. {cause}"));
        self.waits_to_start().map(refusal).map_or(Ok(()), Err)
    }

    /// Which members keep a new cluster from starting, and why, if any do.
    pub fn waits_for_founders(&self) -> Option<String> {
        let is_new = self.applier.marks.borrow().replayed_at.is_some() && self.applier.progress.borrow().is_empty();
        let is_blocked = !self.upgrade.blockers.lock().is_empty();
        (is_new && is_blocked).then(|| self.waits_to_start())?
    }

    /// Why the machine's state may still be that of its own code rather than the cluster's, if so.
    pub fn waits_to_start(&self) -> Option<String> {
        if !self.submission_needs().machine_started {
            return None;
        }
        let progress = *self.applier.progress.borrow();
        if progress.has_started() && !initial_state::awaits_majority(self, &progress) {
            return None;
        }
        if let Some(problem) = self.problems.of(Problem::Machine) {
            return Some(problem.to_string());
        }
        let cause = if progress.initial_state.is_missing() {
            no_initial_state().message
        } else if progress.has_started() {
            "A new cluster accepts commands once a majority of its servers has stored the initial state. Start the \
             missing servers, or see the logs of the others."
                .into()
        } else {
            "This server does not know the cluster's machine version yet. A new cluster starts once all of its servers \
             have reported the same version and initial state."
                .into()
        };
        Some(cause + &describe(&self.upgrade.blockers.lock()))
    }
}

fn describe(blockers: &[Blocker]) -> String {
    blockers.iter().map(|blocker| format!(" Waiting for {}: {}", blocker.server, blocker.reason)).collect()
}

/// Runs until dropped.
pub async fn run(core: &Arc<Core>, raft: &RaftNode) {
    let mut leadership = core.leadership.subscribe();
    let mut progress = core.applier.progress.subscribe();
    let mut trial = None;
    loop {
        let before = *progress.borrow_and_update();
        if before.machine_version >= core.config.machine_version {
            core.upgrade.blockers.lock().clear();
            return std::future::pending().await;
        }
        poll(core, raft, &mut trial).await;
        // A new cluster should not wait for the next poll.
        let has_risen = |now: &Progress| {
            now.cluster_version != before.cluster_version || now.machine_version != before.machine_version
        };
        tokio::select! {
            biased;
            () = aligned::tick(POLL_INTERVAL) => {}
            _ = leadership.changed() => {}
            _ = progress.wait_for(has_risen) => {}
        }
    }
}

/// The verdict of the dry run that a server makes while others still hold its version back.
type Trial = Option<(VersionChange, Readiness)>;

async fn poll(core: &Arc<Core>, raft: &RaftNode, trial: &mut Trial) {
    if next_change(core, raft, trial).await.is_none() || !core.leads() {
        return;
    }
    // No server can join between the second check and the entry.
    let Ok(one_at_a_time) = timeout(POLL_INTERVAL, core.changing.lock()).await else { return };
    let Some(change) = next_change(core, raft, trial).await else { return };
    let is_strict = core.applier.progress.borrow().cluster_version >= STRICT_MACHINES;
    let batch = change.to_batch(wall_ms(), is_strict.then_some(core.config.machine_traits));
    // After a failure, the next poll tries again.
    let Ok(Ok(logged)) = timeout(RAISE_TIMEOUT, raft.client_write(batch)).await else { return };
    let mut progress = core.applier.progress.subscribe();
    let mut applied = Box::pin(progress.wait_for(|now| now.next_log_index > logged.log_id.index).map(drop));
    let is_late = timeout(RAISE_TIMEOUT, &mut applied).await.is_err();
    drop(one_at_a_time);
    // A long migration is no reason to log the change again.
    if is_late {
        applied.await;
    }
    if core.applier.progress.borrow().machine_version == change.to {
        tracing::info!("{}Machine version {} is now in effect.", core.config.of_group(), change.to);
    }
}

/// The change that all members are ready for, if any. Updates the blockers.
async fn next_change(core: &Arc<Core>, raft: &RaftNode, trial: &mut Trial) -> Option<VersionChange> {
    let versions: Vec<Answer<u32>> = ask_all(core, raft, Question::Version).await;
    let own = core.config.machine_version;
    let lowest = versions.iter().map(|member| *member.answer.as_ref().unwrap_or(&0)).fold(own, u32::min);
    let progress = *core.applier.progress.borrow();
    let from = progress.machine_version;
    let migrate = may_have_state(core, raft, &progress).await;
    let mut blockers = blockers_among(versions, |version| match version {
        _ if version < own => Some(format!("Its code has machine version {version}. Upgrade it.")),
        _ if version > own && !migrate => Some(format!(
            "Its code has machine version {version}, but a new cluster needs the same on all servers. Upgrade this one."
        )),
        _ => None,
    });
    let is_running = core.has_baseline() && raft.voter_ids().next().is_some();
    let mut ready = None;
    if is_running && lowest > from && (migrate || blockers.is_empty()) {
        let change = VersionChange { from, to: lowest, migrate };
        let mut unready = unready_members(core, raft, change).await;
        unready.extend(members_with_other_code(core, raft, change).await);
        ready = unready.is_empty().then_some(change);
        blockers.extend(unready);
    } else if is_running && migrate && from < own {
        blockers.extend(try_early(core, VersionChange { from, to: own, migrate }, trial));
    }
    publish(core, blockers);
    ready
}

/// Tries `change` once, so that a faulty migration shows on the first upgraded server, not on all at the end.
fn try_early(core: &Arc<Core>, change: VersionChange, trial: &mut Trial) -> Option<Blocker> {
    let is_replayed = core.applier.marks.borrow().replayed_at.is_some();
    if is_replayed && trial.is_none_or(|(tried, _)| tried != change) {
        match prepare(core, change) {
            Readiness::Ready => {
                tracing::info!("{}The dry run for machine version {} has passed.", core.config.of_group(), change.to);
                *trial = Some((change, Readiness::Ready));
            }
            Readiness::MigrationFailed => *trial = Some((change, Readiness::MigrationFailed)),
            _ => {}
        }
    }
    let (_, readiness) = trial.filter(|(tried, _)| *tried == change)?;
    Some(Blocker { server: core.config.name.clone(), reason: why_unready(readiness)?.into() })
}

/// Whether the cluster may have a state to migrate. A stored initial state counts: commands for it may be on their way,
/// and must not end up behind an entry that discards it.
async fn may_have_state(core: &Arc<Core>, raft: &RaftNode, progress: &Progress) -> bool {
    if progress.index > 0 {
        return true;
    }
    if progress.is_empty() || !core.config.has_initial_state() {
        return false;
    }
    ask_all::<bool>(core, raft, Question::Started).await.iter().any(|member| member.answer != Ok(false))
}

async fn unready_members(core: &Arc<Core>, raft: &RaftNode, change: VersionChange) -> Vec<Blocker> {
    let answers = ask_all(core, raft, Question::Prepare(change)).await;
    blockers_among(answers, |readiness| why_unready(readiness).map(str::to_owned))
}

fn why_unready(readiness: Readiness) -> Option<&'static str> {
    Some(match readiness {
        Readiness::Ready => return None,
        Readiness::Checking => "It is trying the migration on a copy of its state.",
        Readiness::Behind => "It is still catching up, or has just been rolled back.",
        Readiness::MigrationFailed => {
            "The migration fails on its state, or its result cannot be written to a snapshot; see its log. Deploy \
             corrected code, or roll back."
        }
        Readiness::SnapshotFailed => "It cannot take the snapshot that must come first; see its log.",
        Readiness::OutOfService => "It is out of service; its status has the cause and the remedy.",
    })
}

/// The members whose code would make something else of `change` than this server's.
async fn members_with_other_code(core: &Arc<Core>, raft: &RaftNode, change: VersionChange) -> Vec<Blocker> {
    let own = core.config.machine_traits;
    let mut answers: Vec<Answer<CodeTraits>> = ask_all(core, raft, Question::Traits).await;
    // 0.6.0 does not know the question.
    let is_strict = core.applier.progress.borrow().cluster_version >= STRICT_MACHINES;
    answers.retain(|member| member.answer.is_ok() || is_strict);
    blockers_among(answers, |theirs| match change.migrate {
        true if theirs.migrates != own.migrates => {
            let has = if theirs.migrates { "has a :migrate, unlike" } else { "has no :migrate, unlike" };
            Some(format!("Its code {has} this server's. Deploy the same code on all servers."))
        }
        false if !core.applier.code.may_start_from(theirs) => Some(
            "Its :initial-state differs from this server's. Give all servers of a new cluster the same, without \
             clocks or random values."
                .into(),
        ),
        _ => None,
    })
}

/// The members that are silent, or for whose answer there is a `reason`.
fn blockers_among<T>(answers: Vec<Answer<T>>, reason: impl Fn(T) -> Option<String>) -> Vec<Blocker> {
    let blocker = |Answer { server, answer }| {
        let reason = answer.map_or_else(|_| Some(SILENT.into()), &reason)?;
        Some(Blocker { server, reason })
    };
    answers.into_iter().filter_map(blocker).collect()
}

fn publish(core: &Core, mut blockers: Vec<Blocker>) {
    blockers.sort();
    blockers.dedup();
    let changed = std::mem::replace(&mut *core.upgrade.blockers.lock(), blockers.clone()) != blockers;
    if changed && !blockers.is_empty() && core.leads() {
        let line =
            format!("Machine version {} is not in effect yet.{}", core.config.machine_version, describe(&blockers));
        if let Some(line) = core.problems.said.line("machine version", line) {
            tracing::info!("{}{line}", core.config.of_group());
        }
    }
}

struct Answer<T> {
    server: String,
    answer: Result<T, Failure>,
}

/// The answers of all members, including learners and this server.
async fn ask_all<T: DeserializeOwned>(core: &Arc<Core>, raft: &RaftNode, question: Question) -> Vec<Answer<T>> {
    let membership = raft.server_metrics().borrow_watched().membership_config.clone();
    let answers = membership.nodes().map(|(id, member)| async move {
        Answer { server: member.name.clone(), answer: ask(core, *id, member, question).await }
    });
    join_all(answers).await
}

/// Whether this server is ready for `change`. Starts a dry run in the background if one is due.
pub(super) fn prepare(core: &Arc<Core>, change: VersionChange) -> Readiness {
    if core.applier.service.is_out() {
        return Readiness::OutOfService;
    }
    if change.to > core.config.machine_version {
        return Readiness::Behind;
    }
    let progress = *core.applier.progress.borrow();
    let effective = progress.machine_version;
    // A server that is still loading its snapshot has denied having a state.
    let discards_state = !change.migrate && change.from > 0 && core.config.has_initial_state();
    if discards_state && (effective < change.from || effective == change.from && progress.has_started()) {
        return Readiness::Behind;
    }
    if !change.migrate || effective > change.from || planted::is(Defect::MigrationNotTried) {
        // There is nothing to migrate, or the asker is behind and its entry would have no effect.
        return Readiness::Ready;
    }
    let has_state = progress.index > 0 || core.config.has_initial_state() && progress.has_started();
    if effective < change.from || !has_state {
        return Readiness::Behind;
    }
    let mut dry_runs = core.upgrade.dry_runs.lock();
    if dry_runs.begin(change, Instant::now()) {
        let core = core.clone();
        let run = async move {
            let readiness = dry_run(&core, change).await;
            core.upgrade.dry_runs.lock().finish(change, readiness, Instant::now());
        };
        tokio::spawn(run.boxed());
    }
    dry_runs.readiness(change)
}

/// `None` if the run was interrupted, for example by the installation of a snapshot.
async fn dry_run(core: &Core, change: VersionChange) -> Option<Readiness> {
    // Without a snapshot, a restart would apply the log to the initial state of the new code.
    if core.config.has_initial_state() && core.applier.progress.borrow().snapshot_log_id.is_none() {
        let line = "This server had no snapshot, so it has applied the log to the :initial-state of its current code. \
                    If the cluster started with another one, its state is wrong: rebuild it, or restore a backup.";
        if let Some(line) = core.problems.said.line("no snapshot", line.into()) {
            tracing::warn!("{}{line}", core.config.of_group());
        }
        let raft = core.raft().ok()?;
        if core.snapshots.take(&raft).await.is_err() {
            return Some(Readiness::SnapshotFailed);
        }
    }
    let (reply, outcome) = oneshot::channel();
    core.applier.queue.push(Work::TryMigration(change, Box::new(move |outcome| drop(reply.send(outcome)))));
    let Err(failure) = outcome.await.ok()? else { return Some(Readiness::Ready) };
    let line = format!("Machine version {} is held back, because its migration fails. {failure}", change.to);
    if let Some(line) = core.problems.said.line("dry run", line.trim_end().into()) {
        tracing::warn!("{}{line}", core.config.of_group());
    }
    Some(Readiness::MigrationFailed)
}
