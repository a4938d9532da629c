//! How the applying thread changes the effective machine version, and stops before a version that its code lacks.

use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use super::Applier;
use super::round::Round;
use crate::base::error::{Code, Failure};
use crate::base::machine::{Tried, VersionChange};
use crate::base::planted::{self, Defect};
use crate::node::apply::apply_queue::Hold;
use crate::node::apply::machine_code::InitialState;
use crate::raft_types::{Entry, Payload};

impl Applier {
    /// The change of version that `entry` brings about, if any.
    pub(super) fn version_change_in(&self, entry: &Entry) -> Option<VersionChange> {
        let Payload::Normal(batch) = &entry.payload else { return None };
        VersionChange::of_batch(batch).filter(|change| self.books.accepts(*change))
    }

    /// Whether this server's code has `version`. If not, the server goes out of service; `what` has that version.
    pub(super) fn supports(&self, version: u32, what: &str) -> bool {
        let supported = self.shared.code.version;
        if version <= supported || planted::is(Defect::OldCodeAppliesNewVersion) {
            return true;
        }
        self.shared.stop_applying(&format!(
            "{what} needs machine version {version}, but its code has version {supported}. Restart it with code whose \
             :machine-version is {version} or higher; it resumes where it stopped."
        ));
        false
    }

    /// Applies `entry`, which logs `change`. False if the server has stopped before it, or closes.
    pub(super) async fn raise_version(&mut self, change: VersionChange, entry: Entry) -> bool {
        if !self.supports(change.to, "The next entry in its log") {
            return false;
        }
        let starts_from_code = !change.migrate && self.shared.code.has_initial_state;
        if starts_from_code && self.shared.progress.borrow().snapshot_log_id.is_some() {
            self.machine.reset();
        }
        if !self.tell_machine(change).await {
            return false;
        }
        // The index stays the same, so digests from before and after would otherwise be compared.
        if !planted::is(Defect::DigestsSurviveMigration) {
            self.shared.divergence.own.forget_for(change.to);
        }
        let mut round = Round::default();
        if let Err(failure) = self.enter(entry, &mut round) {
            return self.stop_applying("applying a committed entry", &failure).await;
        }
        if starts_from_code && change.to < self.shared.code.version {
            return self.fetch_initial_state(change.to).await;
        }
        if !self.finish(round).await {
            return false;
        }
        if starts_from_code && !planted::is(Defect::InitialStateNotKept) {
            self.keep_initial_state().await;
        }
        true
    }

    /// Tells the machine that the snapshot that it has just installed has `version`. False as for
    /// [`Applier::raise_version`].
    pub(super) async fn adopt_version(&mut self, version: u32) -> bool {
        let change = VersionChange { from: self.machine_version, to: version, migrate: false };
        change.from == change.to || self.tell_machine(change).await
    }

    /// Drops `done` unless the state has the version that `change` starts from.
    pub(super) fn try_migration(&mut self, change: VersionChange, done: Tried) {
        if self.machine_version == change.from {
            self.machine.try_migration(change, done);
        }
    }

    async fn tell_machine(&mut self, change: VersionChange) -> bool {
        let told = match self.machine.change_version(change) {
            Ok(()) => self.settled().await,
            Err(failure) => Err(failure),
        };
        match &told {
            Ok(()) => self.machine_version = change.to,
            Err(failure) if failure.code == Code::Closed => {}
            Err(failure) => self.stop_at_migration(change, failure),
        }
        told.is_ok()
    }

    /// The application's message may quote its state, so only the log gets it.
    fn stop_at_migration(&self, VersionChange { from, to, .. }: VersionChange, failure: &Failure) {
        tracing::error!("The migration from machine version {from} to {to} failed: {failure}");
        self.shared.stop_applying(&format!(
            "The migration from machine version {from} to {to} failed; see the server's log. Restart it with \
             corrected code, which resumes at that migration."
        ));
    }

    /// Gets another member's state, because the log starts from the initial state of `version`, which this server's
    /// newer code does not have. False if the entries that follow must not be applied.
    async fn fetch_initial_state(&mut self, version: u32) -> bool {
        let (held, next) = oneshot::channel();
        let (replace, replacement) = oneshot::channel();
        self.shared.code.is_fetching.store(true, Ordering::Release);
        self.shared.code.request(InitialState::Fetch { next, replace });
        self.hold(Hold { held, replacement }).await;
        let is_installed = self.shared.progress.borrow().next_log_index >= self.next_log_index();
        // A newer snapshot from the leader may be waiting to take the place of the fetched one.
        if !is_installed && !self.shared.queue.is_superseded() && !self.shared.queue.is_closed() {
            self.shared.stop_applying(&format!(
                "Its log starts from the initial state of machine version {version}, but its code has version {}, \
                 and neither it nor another member has a snapshot. Start it once with the code of version {version}, \
                 or restore a backup.",
                self.shared.code.version
            ));
        }
        self.shared.code.is_fetching.store(false, Ordering::Release);
        is_installed
    }

    /// Waits until the initial state is in a snapshot, or has turned out not to fit into one. From then on, code with
    /// another initial state no longer changes what the log is applied to.
    async fn keep_initial_state(&mut self) {
        let state = match self.freeze() {
            Ok(state) => state,
            Err(failure) => return tracing::warn!("Cannot take a snapshot of the initial state: {failure}"),
        };
        let (written, done) = oneshot::channel();
        self.shared.code.request(InitialState::Write { state: Box::new(state), written });
        tokio::select! {
            biased;
            _ = done => {}
            () = self.shared.queue.closed() => {}
        }
    }
}
