//! Makes all founders of a cluster start from the same state, and keep it.
//!
//! A reducer's initial state comes from its code. Founders that still have the code with which the cluster starts write
//! theirs to a snapshot. Those that have been given other code meanwhile fetch one of these.
//! No server submits a command before it and a majority have the snapshot, so losing a minority's disks cannot leave
//! commands without their state. If all are upgraded before any has it, the cluster is still empty, and starts again at
//! their version.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use quorate_base::error::Failure;
use quorate_base::runtime::backoff::Backoff;
use quorate_base::runtime::durable::blocking;
use quorate_raft::raft_types::{Member, Membership};
use quorate_raft::snapshot::OpenSnapshot;
use quorate_session::pending::Needs;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::{Question, ask};
use crate::node::apply::apply_queue::{Hold, Replacement, Work};
use crate::node::apply::machine_code::{InitialState, Save};
use crate::node::apply::raft_node::RaftNode;
use crate::node::apply::shared::Progress;
use crate::node::core::Core;
use crate::node::repair::rebuild;

/// How long the other members get to send their state, before they are asked again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between requests grows, since each may make a member try to write a snapshot.
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), longest: Duration::from_secs(2) };
/// The founders write their snapshots at about the same time, and the first command waits for them.
const MAJORITY_POLL: Backoff = Backoff { first: Duration::from_millis(5), longest: Duration::from_millis(500) };

/// Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    futures_util::future::join(save(core), fetch_whenever_missing(core)).await;
}

/// Whether a server that [has started](Progress::has_started) must still wait for a majority to do the same. A command
/// proves that its sender has waited.
pub(super) fn awaits_majority(core: &Core, progress: &Progress) -> bool {
    core.config.has_initial_state() && progress.index == 0 && !core.upgrade.majority_has_started.load(Ordering::Relaxed)
}

/// Sends the commands that wait for the cluster's state, once that is safe. Runs until dropped.
pub async fn release_submissions(core: &Arc<Core>, raft: &RaftNode) {
    let mut progress = core.applier.progress.subscribe();
    if core.config.machine_version > 0 && progress.wait_for(Progress::has_started).await.is_ok() {
        tokio::select! {
            biased;
            _ = progress.wait_for(|now| !awaits_majority(core, now)) => {}
            () = until_majority_has_started(core, raft) => {}
        }
        core.upgrade.majority_has_started.store(true, Ordering::Relaxed);
        core.pending.reach(Needs::MACHINE_STARTED);
    }
    std::future::pending().await
}

async fn until_majority_has_started(core: &Arc<Core>, raft: &RaftNode) {
    let mut metrics = raft.server_metrics();
    loop {
        let membership = metrics.borrow_and_update().membership_config.clone();
        tokio::select! {
            biased;
            () = until_majority_of(core, membership.membership()) => return,
            Ok(()) = metrics.changed() => {}
        }
    }
}

/// During a membership change, it takes a majority of both the old and the new voters.
async fn until_majority_of(core: &Arc<Core>, membership: &Membership) {
    let voters = membership.voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?)));
    let mut answers: FuturesUnordered<_> = voters.map(|(id, member)| until_started(core, id, member)).collect();
    let mut started = BTreeSet::new();
    while let Some(id) = answers.next().await {
        started.insert(id);
        let is_majority = |voters: &BTreeSet<u64>| 2 * voters.intersection(&started).count() > voters.len();
        if membership.get_joint_config().iter().all(is_majority) {
            return;
        }
    }
    // This server knows no voters yet.
    std::future::pending().await
}

/// Returns `id` once that member has the state.
async fn until_started(core: &Arc<Core>, id: u64, member: &Member) -> u64 {
    let mut attempts = 0;
    while ask(core, id, member, Question::Started).await != Ok(true) {
        attempts += 1;
        sleep(MAJORITY_POLL.after(attempts)).await;
    }
    id
}

async fn save(core: &Core) {
    loop {
        let Save { state, written } = core.applier.code.next_request().await;
        core.snapshots.write_frozen(state).await;
        drop(written);
    }
}

async fn fetch_whenever_missing(core: &Core) {
    let mut progress = core.applier.progress.subscribe();
    let mut attempts = 0;
    while core.applier.service.stopped().is_none() {
        let Ok(now) = progress.wait_for(|now| now.initial_state.is_missing()).await.map(|now| *now) else { return };
        attempts += 1;
        let pause = RETRY.after(attempts);
        match fetch(core, now.next_log_index).await {
            Ok(Some(snapshot)) => install(core, snapshot).await,
            Ok(None) if now.initial_state == InitialState::Needed => give_up(core, &now),
            // The cluster is about to start again, at a higher version.
            Ok(None) => {}
            Err(failure) if pause == RETRY.longest => report(core, &now, &failure),
            Err(failure) => tracing::debug!("Asking for the cluster's initial state again: {failure}"),
        }
        sleep(pause).await;
    }
}

/// `None` if every other member has said that it has no state to give.
async fn fetch(core: &Core, next: u64) -> Result<Option<OpenSnapshot>, Failure> {
    // A recovery has no other members, and starts its consensus core only after it has applied the log.
    if core.data.lock().recovery().is_some() {
        return Ok(None);
    }
    let _one_at_a_time = core.applier.divergence.rebuilding.lock().await;
    let Some(snapshot) = rebuild::take_if_available(core, next, Instant::now() + ATTEMPT_TIMEOUT).await? else {
        return Ok(None);
    };
    // openraft must not see a snapshot of entries that it has not committed yet.
    while core.applier.last_queued() < snapshot.meta.last_log_id {
        sleep(RETRY.first).await;
    }
    let directory = core.snapshots.directory();
    blocking(move || directory.adopt(snapshot)).await.map(Some)
}

/// Has no effect if later entries were applied meanwhile; the next attempt then asks for a newer snapshot.
async fn install(core: &Core, snapshot: OpenSnapshot) {
    let (held, _next) = oneshot::channel();
    let (replace, replacement) = oneshot::channel();
    let (installed, done) = oneshot::channel();
    drop(replace.send(Replacement { snapshot, installed }));
    core.applier.queue.push(Work::Hold(Hold { held, replacement }));
    // The node may be closing.
    let _installed = done.await;
}

fn give_up(core: &Core, progress: &Progress) {
    // The leader may have sent its snapshot meanwhile.
    let is_unchanged = core.applier.progress.borrow().initial_state == InitialState::Needed;
    if is_unchanged && !core.applier.queue.is_superseded() {
        let version = progress.machine_version;
        core.applier.stop_applying(&format!(
            "Its log starts from the initial state of machine version {version}, which its code does not have, and \
             neither it nor another member has a snapshot. Start it once with the code of version {version}, as it \
             was when the cluster began, or restore a backup."
        ));
    }
}

fn report(core: &Core, progress: &Progress, failure: &Failure) {
    let line = format!(
        "This server applies no command until another member has sent it the cluster's state: {failure} If no member \
         has it, start this server once with the code of machine version {}.",
        progress.machine_version
    );
    if let Some(line) = core.problems.said.line("initial state", line) {
        tracing::warn!("{}{line}", core.config.of_group());
    }
}
