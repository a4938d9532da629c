//! How the applying thread changes the machine's versions, and stops before a change that its code cannot make.

use quorate_base::error::{Code, Failure};
use quorate_base::machine::{Tried, VersionChange};
use quorate_base::machine_version::CodeTraits;
use quorate_base::planted::{self, Defect};
use quorate_raft::raft_types::{Entry, Payload};
use tokio::sync::oneshot;

use super::Applier;
use super::round::Round;
use crate::node::apply::history::commands_of;
use crate::node::apply::machine_code::{InitialState, Save};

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
        let logged = match &entry.payload {
            Payload::Normal(batch) => CodeTraits::of_batch(batch),
            _ => CodeTraits::default(),
        };
        if change.migrate && logged.migrates && !self.can_migrate(change) {
            return false;
        }
        let starts_from_code = !change.migrate && self.shared.code.has_initial_state;
        let has_snapshot = self.shared.progress.borrow().snapshot_log_id.is_some();
        if starts_from_code && has_snapshot {
            self.machine.reset();
        }
        // The dry run takes a snapshot, but this server may not have been a member then.
        if change.migrate && self.shared.code.has_initial_state && !has_snapshot {
            self.keep_initial_state().await;
        }
        if !self.tell_machine(change).await {
            return false;
        }
        // The index stays the same, so digests from before and after would otherwise be compared.
        if !planted::is(Defect::DigestsSurviveMigration) {
            self.shared.divergence.own.forget_for(change.to);
        }
        if change.migrate {
            self.migrated_at = Some(entry.log_id.index);
        }
        let mut round = Round::default();
        if let Err(failure) = self.enter(entry, &mut round) {
            return self.stop_applying("applying a committed entry", &failure).await;
        }
        if starts_from_code {
            let is_own = change.to == self.shared.code.version && self.shared.code.may_start_from(logged);
            self.initial_state = if is_own { InitialState::Unsaved } else { InitialState::Missing };
        }
        self.mark();
        if !self.finish(round).await {
            return false;
        }
        if self.initial_state == InitialState::Unsaved {
            if !planted::is(Defect::InitialStateNotKept) {
                self.keep_initial_state().await;
            }
            self.initial_state = InitialState::Present;
            self.publish();
        }
        true
    }

    /// Whether this server's code has a migration, as the one that logged `change` had. If not, it goes out of service.
    fn can_migrate(&self, VersionChange { from, to, .. }: VersionChange) -> bool {
        if self.shared.code.traits.migrates || planted::is(Defect::MigrationSkipped) {
            return true;
        }
        self.shared.stop_applying(&format!(
            "The next entry in its log is the migration from machine version {from} to {to}, but its code has no \
             :migrate. Restart it with code that has these steps; it resumes where it stopped."
        ));
        false
    }

    /// Tells the machine the cluster version of the commands that follow, if that has changed.
    pub(super) fn follow_cluster_version(&mut self) {
        let version = self.books.cluster_version();
        if std::mem::replace(&mut self.cluster_version, version) != version {
            self.machine.set_cluster_version(version);
            self.shared.divergence.own.follow_cluster_version(version);
        }
    }

    /// Whether `entry` must stay in the log until another member has sent its state. Other entries are applied, so that
    /// a cluster in which nobody has the state can still change its members, and start again at a higher version.
    pub(super) fn must_wait_for_initial_state(&self, entry: &Entry) -> bool {
        match self.initial_state {
            InitialState::Present | InitialState::Unsaved => false,
            InitialState::Needed => true,
            InitialState::Missing => {
                let mut after = self.books.clone();
                let has_commands = commands_of(entry.clone(), &mut after).is_ok_and(|commands| !commands.is_empty());
                has_commands || self.version_change_in(entry).is_some_and(|change| change.migrate)
            }
        }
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
        // A host logs the cause itself, with its stack trace.
        if !failure.message.is_empty() {
            tracing::error!("The migration from machine version {from} to {to} failed: {failure}");
        }
        self.shared.stop_applying(&format!(
            "The migration from machine version {from} to {to} failed; see the server's log. Restart it with \
             corrected code, which resumes at that migration."
        ));
    }

    /// Waits until the state is in a snapshot, or has turned out not to fit into one. From then on, code with another
    /// initial state no longer changes what the log is applied to.
    async fn keep_initial_state(&mut self) {
        let state = match self.freeze() {
            Ok(state) => state,
            Err(failure) => return tracing::warn!("Cannot take a snapshot of the initial state: {failure}"),
        };
        let (written, done) = oneshot::channel();
        self.shared.code.request(Save { state, written });
        tokio::select! {
            biased;
            _ = done => {}
            () = self.shared.queue.closed() => {}
        }
    }
}
