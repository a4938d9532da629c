//! Tells whether this node is behind its cluster, for the status and for the errors of requests that time out.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_base::error::{Code, Failure};
use quorate_raft::raft_types::LogId;
use quorate_session::pending::Due;
use quorate_session::requests::no_quorum;

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;

/// The host reports its progress within a batch of entries only once a second.
const SLOW_ACTIVITY: Duration = Duration::from_secs(2);

fn next_index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index + 1)
}

impl Core {
    /// The user-visible index up to which results were delivered. With a hosted machine, that is what the host has
    /// applied.
    pub fn visible_index(&self) -> u64 {
        match &self.host {
            Some(_) => *self.host_applied.borrow(),
            None => self.applier.progress.borrow().index,
        }
    }

    /// Waits until the progress includes every command that a caller may have seen by now. A host acknowledges
    /// commands, and a store lets them be read, shortly before that.
    pub async fn await_published(&self) {
        let seen = match &self.reader {
            Some(store) => store.revision(),
            None => self.applier.numbered.lock().index,
        };
        drop(self.applier.progress.subscribe().wait_for(|progress| progress.index >= seen).await);
    }

    /// The highest user-visible index that this node knows of. Commands get their index only when they are applied, so
    /// all log entries that have not come that far count as one, as do those that a new leader has yet to commit.
    pub fn latest_index(&self) -> u64 {
        let (term, has_leader) = {
            let view = self.leadership.borrow();
            (view.term, view.leader.is_some())
        };
        let (committed, last) = self.log_ends();
        // Read last, so that it is not older than what it is compared with.
        let numbered = *self.applier.numbered.lock();
        let more = match committed.filter(|committed| committed.leader_id.term >= term) {
            Some(_) => next_index(committed) > numbered.next_log_index,
            None => has_leader || next_index(last.max(committed)) > numbered.next_log_index,
        };
        numbered.index.max(self.applier.progress.borrow().snapshot_index) + u64::from(more)
    }

    /// The last entry that the cluster is known to have committed, and the last one in this node's log.
    fn log_ends(&self) -> (Option<LogId>, Option<LogId>) {
        let queued = self.applier.last_queued();
        let Some(metrics) = self.running.read().as_ref().map(|running| running.raft.data_metrics()) else {
            return (queued, None);
        };
        let metrics = metrics.borrow_watched();
        (metrics.cluster_committed.max(queued), metrics.last_log)
    }

    /// A sentence that says what this node is busy with, while it has not applied all that it knows to be committed.
    pub fn catching_up(&self) -> Option<String> {
        let progress = *self.applier.progress.borrow();
        let unapplied = |log_id| next_index(log_id) > progress.next_log_index;
        let host = self.host.as_deref();
        if unapplied(progress.snapshot_log_id) || host.is_some_and(|host| host.is_installing()) {
            return Some("This server is still loading a snapshot.".into());
        }
        if let Some(activity) = self.slow_activity() {
            return Some(activity);
        }
        let behind = unapplied(self.log_ends().0) || host.is_some_and(|host| host.lag() > 0);
        behind.then(|| format!("This server is still applying committed entries (at index {}).", self.visible_index()))
    }

    /// A sentence that says which entry or migration the host has been working on for a while.
    pub fn slow_activity(&self) -> Option<String> {
        let (activity, still) = self.host.as_ref()?.activity().filter(|(_, still)| *still >= SLOW_ACTIVITY)?;
        Some(format!("This server's state machine has been {activity}, for {} s.", still.as_secs()))
    }

    /// Adds the cause to the errors of commands that timed out while this node was catching up, or unable to.
    pub fn explain_lag(&self, late: &mut [Due]) {
        let blocked = || self.blockage().map(|cause| format!("This server is out of service. {cause}."));
        let Some(lag) = late.first().and_then(|_| blocked().or_else(|| self.catching_up())) else { return };
        for failure in late.iter_mut().filter_map(|(_, _, outcome)| outcome.as_mut().err()) {
            failure.message = format!("{} {lag}", failure.message);
        }
    }

    /// Why a barrier would not pass on this server. Remote clients then move on. If its consensus core keeps failing,
    /// or its store has no space while other servers are fit, a request is still retried until its own timeout.
    pub fn out_of_service(&self) -> Option<Failure> {
        if let Some(refusal) = self.applier.service.refusal() {
            return Some(refusal);
        }
        let lasts =
            self.health.is_unfit() && (self.problems.has(Problem::Consensus) || self.health.check_serving().is_err());
        lasts.then(|| self.obstacle())?
    }

    /// The failure of its own disk that keeps this server from following the cluster, without a full stop.
    fn blockage(&self) -> Option<String> {
        let lack_of_room = || {
            let in_store = self.reader.as_ref().and_then(|store| store.lack_of_room());
            in_store.filter(|_| self.catching_up().is_some()).or_else(|| self.snapshots.directory().lack_of_room())
        };
        self.problems
            .of(Problem::Consensus)
            .or_else(lack_of_room)
            .map(|failure| failure.message.trim_end_matches('.').to_owned())
    }

    /// What on this server itself keeps it from following the cluster, as the error of a read.
    fn obstacle(&self) -> Option<Failure> {
        let message = if let Some(cause) = self.blockage() {
            let advice = if self.space.is_short() { "free disk space on this one" } else { "repair this one" };
            format!(
                "This server is out of service. {cause}. The request has no effect; use another server, or {advice}."
            )
        } else if self.reclaiming.busy.load(Ordering::Acquire) && self.running.read().is_none() {
            "This server has paused to reclaim disk space. The request has no effect; retry it, or use another server."
                .into()
        } else {
            return None;
        };
        Some(Failure::new(Code::Unavailable, message))
    }

    /// Says what this server waits for before it can take part in a cluster.
    pub fn not_started(&self) -> Option<Failure> {
        let waiting = self.diagnostics.waiting_for.lock().clone()?;
        Some(Failure::new(Code::Unavailable, format!("The request has no effect. {waiting}")))
    }

    /// The error for a read or barrier that has timed out.
    pub fn read_timeout(&self) -> Failure {
        if let Some(failure) = self.applier.service.refusal().or_else(|| self.obstacle()) {
            return failure;
        }
        let has_leader = self.leadership.borrow().leader.is_some();
        let message = match self.catching_up().or_else(|| self.waits_to_start().filter(|_| has_leader)) {
            None => return self.not_started().unwrap_or_else(no_quorum),
            Some(lag) if has_leader => {
                format!("{lag} The request has no effect; retry it, allow more time, or use another server.")
            }
            Some(lag) => format!("{lag} It has no leader either. The request has no effect; see the node's status."),
        };
        Failure::new(Code::Unavailable, message)
    }
}
