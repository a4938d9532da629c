//! Deploys builds, watches the servers' statuses, and replaces code that a server cannot work with.
//!
//! Servers are known by [`crate::agenda::Agenda::identity`] here, so one that has lost its disk counts as a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use quorate_engine::node::{Diverged, Status};

use super::{Build, Flaw, OTHER_INITIAL_STATE};
use crate::agenda::Act;
use crate::driver::Run;
use crate::invariants::{Holds, Violation, ensure, voters};

/// How long a server is down when the operator corrects its code, in ms.
const RESTART_MS: u64 = 100;
/// The limit for a raise, in ms. A slow dry run that fails is repeated only after ten times its duration.
const BOUND_MS: u64 = 120_000;

/// The state of a run's upgrades.
#[derive(Default)]
pub(crate) struct Rollout {
    /// The host that the operator has put out of service on purpose, and so does not repair.
    pub staged: Option<usize>,
    /// The host whose state was corrupted on purpose, until nobody reports that any more.
    pub corrupted: Option<usize>,
    started: BTreeSet<u64>,
    /// The servers whose state must no longer depend on the initial state in their code.
    protected: BTreeSet<u64>,
    /// The empty servers whose code is too old to join, each with the version that it needs.
    barred: BTreeMap<u64, u32>,
    /// Since when each host has needed other code, in ms.
    unusable_since: BTreeMap<usize, u64>,
}

impl Run<'_> {
    /// Restarts `host` with `build`. A host that is down gets it for its next start.
    pub(crate) fn deploy(&mut self, host: usize, build: Build, kill: bool, down_ms: u64) -> io::Result<()> {
        self.shared.lock().note(format_args!("n{host}"), format_args!("is given {build:?}"));
        if kill {
            self.crash(host, false, down_ms)?;
        } else if self.hosts[host].is_up() {
            self.close(host);
            self.agenda.later(self.now + down_ms, Act::Start(host));
        }
        let former = self.hosts[host].build.replace(build);
        self.rollout.unusable_since.remove(&host);
        let versions = &mut self.shared.lock().versions;
        if former.is_some_and(|former| former.version > build.version) {
            let is_late = build.version < versions.effective();
            versions.count(if is_late { "rolled back after the raise" } else { "rolled back before the raise" });
        }
        Ok(())
    }

    /// Chooses the initial state for the next start of `host`. It is that of its own version wherever the manual allows
    /// a change, and else the one that the cluster began with.
    pub(crate) fn prepare_build(&mut self, host: usize) {
        let Some(upgrades) = &self.plan.upgrades else { return };
        let Some(build) = self.hosts[host].build else { return };
        let server = self.agenda.identity(host);
        let mut world = self.shared.lock();
        if self.rollout.started.insert(server) {
            self.rollout.barred.insert(server, world.versions.effective());
            let is_newcomer = host >= self.plan.founders || self.agenda.wipes.contains_key(&host);
            let has_snapshot = |other: usize| self.rollout.protected.contains(&self.agenda.identity(other));
            let mut others = self.agenda.present.iter().copied().chain(0..self.plan.founders);
            if is_newcomer && others.all(|other| other == host || has_snapshot(other)) {
                self.rollout.protected.insert(server);
                world.versions.count("newcomer to a cluster with snapshots");
            }
        }
        if self.rollout.barred.get(&server).is_some_and(|needed| build.version < *needed) {
            world.versions.count("newcomer with old code");
        } else {
            self.rollout.barred.remove(&server);
        }
        let is_protected = !upgrades.first.contains(&0) || self.rollout.protected.contains(&server);
        self.hosts[host].initial = match build.flaw {
            Some(Flaw::OtherInitialState) => OTHER_INITIAL_STATE,
            _ if is_protected => build.version,
            _ => 0,
        };
    }

    /// Begins a restored or recovered cluster on `first`. Its new servers start from a snapshot, unless the survivor
    /// has none: a recovery continues without one if the state machine keeps failing to write it.
    pub(crate) fn next_rollout_era(&mut self, first: usize) {
        self.shared.lock().versions.next_era(first);
        let source = self.agenda.identity(first);
        if self.rollout.started.contains(&source) && !self.rollout.protected.contains(&source) {
            return;
        }
        let servers = self.agenda.present.iter().map(|host| self.agenda.identity(*host));
        self.rollout.protected.extend(servers.filter(|server| !self.rollout.started.contains(server)));
    }

    /// Whether a report of `diverged` is justified. Without a majority, it may name the healthy side too.
    pub(crate) fn is_true_alarm(&self, diverged: &Diverged) -> bool {
        self.rollout.corrupted.is_some_and(|host| !diverged.certain || diverged.server == self.hosts[host].name)
    }

    /// Checks the status of every running server, and corrects its code once the operator has noticed the need.
    pub(crate) fn watch_rollout(&mut self) -> io::Result<()> {
        let Some(upgrades) = &self.plan.upgrades else { return Ok(()) };
        for host in 0..self.hosts.len() {
            let Some(build) = self.hosts[host].build.filter(|_| self.hosts[host].is_up()) else { continue };
            let status = self.hosts[host].report();
            self.note_snapshot(host, &status);
            let holds = self.check_membership(host).and_then(|()| self.check_service(host, build, &status));
            self.shared.lock().judge.note(holds);
            let Some(remedy) = self.remedy(host, build, &status).filter(|_| self.rollout.staged != Some(host)) else {
                self.rollout.unusable_since.remove(&host);
                continue;
            };
            if self.now >= *self.rollout.unusable_since.entry(host).or_insert(self.now) + upgrades.notice_ms {
                self.deploy(host, remedy, false, RESTART_MS)?;
            }
        }
        Ok(())
    }

    /// A versioned reducer that has applied a command has a snapshot, unless it reports that it could not write one.
    fn note_snapshot(&mut self, host: usize, status: &Status) {
        let has_applied = self.hosts[host].with(|life| life.state.index() > 0) == Some(true);
        if status.snapshot_term.is_some() || (effective(status) > 0 && has_applied && status.problem.is_none()) {
            self.rollout.protected.insert(self.agenda.identity(host));
        }
    }

    fn check_membership(&self, host: usize) -> Holds {
        let Some(seen) = self.hosts[host].with(|life| life.node.inspect()) else { return Ok(()) };
        let is_listed = seen.members.iter().any(|(id, ..)| *id == seen.node);
        let members = &mut self.shared.lock().versions.members;
        if is_listed && voters::applied(&seen).is_some() && !self.agenda.taken_out.contains(&host) {
            members.insert(host);
        }
        let needed = self.rollout.barred.get(&self.agenda.identity(host)).filter(|_| is_listed);
        ensure(needed.is_none(), "versions", || format!("node {host} joined with code older than {needed:?}"))
    }

    /// Checks that a server is out of service only for a cause that it really has.
    fn check_service(&self, host: usize, build: Build, status: &Status) -> Holds {
        let Some(cause) = &status.out_of_service else { return Ok(()) };
        let Some(life) = &self.hosts[host].life else { return Ok(()) };
        let mut world = self.shared.lock();
        if cause.contains("differs") && self.rollout.corrupted == Some(host) && world.versions.effective() > 0 {
            return Ok(());
        }
        if world.versions.failed_loads.contains(&host) && cause.contains("fails while installing a snapshot") {
            world.versions.count("failed to load a snapshot");
            return Ok(());
        }
        let snapshots_fail = self.plan.hosting.is_some_and(|hosting| hosting.refused + hosting.forgotten > 0);
        let case = match build.flaw {
            _ if needed_version(cause) > Some(build.version) && cause.contains("entry") => "stopped before an entry",
            _ if needed_version(cause) > Some(build.version) => "stopped before a snapshot",
            Some(Flaw::Migration | Flaw::MigrationAtEntry) if cause.contains("migration") => "stopped at a migration",
            Some(Flaw::NoMigration) if cause.contains("no :migrate") => "stopped without a migration",
            Some(Flaw::MissingClass) if cause.contains("class") => "stopped by its host",
            _ if snapshots_fail && former_version(cause).is_some() => "upgraded while every snapshot had failed",
            _ => return Err(Violation::new("out_of_service", format!("node {host} with {build:?} says: {cause}"))),
        };
        let stamp = world.stamp();
        if world.versions.stopped(host, life.number, stamp) {
            world.note(format_args!("n{host}"), cause);
            world.versions.count(case);
        }
        Ok(())
    }

    /// The code that `host` needs in place of `build`, if it has stopped, cannot join, or fails its dry run.
    fn remedy(&self, host: usize, build: Build, status: &Status) -> Option<Build> {
        if let Some(former) = status.out_of_service.as_deref().and_then(former_version) {
            return Some(Build::sound(former));
        }
        let named = status.out_of_service.as_deref().and_then(needed_version);
        let blockers = || status.machine_version.iter().flat_map(|version| &version.blockers);
        let founders = blockers().filter_map(|one| founders_version(&one.reason)).max();
        let needed = named.max(founders).unwrap_or(0).max(self.shared.lock().versions.effective());
        let fails = blockers().any(|one| one.server == self.hosts[host].name && one.reason.contains("migration fails"));
        let differs = blockers().any(|one| one.reason.contains("this server's"));
        let shows_flaw = build.flaw.is_some() && (fails || differs || status.out_of_service.is_some());
        (needed > build.version || shows_flaw).then(|| Build::sound(needed.max(build.version)))
    }

    /// Gives every host the newest code.
    pub(crate) fn deploy_newest(&mut self) -> io::Result<()> {
        let Some(newest) = self.plan.upgrades.as_ref().map(|upgrades| Build::sound(upgrades.newest)) else {
            return Ok(());
        };
        for host in 0..self.hosts.len() {
            if self.hosts[host].build != Some(newest) {
                self.deploy(host, newest, false, 0)?;
            }
        }
        Ok(())
    }

    /// The lowest version of the servers' code, if they are all in service at that version.
    pub(crate) fn settled_version(&self) -> Result<u32, String> {
        let hosts = || self.agenda.present.iter().map(|host| &self.hosts[*host]);
        let lowest = hosts().filter_map(|host| host.build).map(|build| build.version).min().unwrap_or(0);
        for host in hosts() {
            let status = host.report();
            if !host.is_up() || effective(&status) != lowest || status.out_of_service.is_some() {
                let Status { machine_version, problem, .. } = status;
                return Err(format!(
                    "node {} does not serve at {lowest}: {machine_version:?}, {problem:?}",
                    host.index
                ));
            }
        }
        Ok(lowest)
    }

    /// Waits until every server is in service at the highest version that all their code has.
    pub(crate) fn await_rollout(&mut self) -> io::Result<()> {
        let until = self.now + BOUND_MS;
        while self.plan.upgrades.is_some()
            && self.holds()
            && let Err(missing) = self.settled_version()
        {
            self.tick(false)?;
            if self.now > until {
                self.shared.lock().judge.note(Err(Violation::new("progress", missing)));
            }
        }
        Ok(())
    }
}

fn effective(status: &Status) -> u32 {
    status.machine_version.as_ref().map_or(0, |version| version.effective)
}

/// The machine version whose initial state a stopped server lacks.
fn former_version(cause: &str) -> Option<u32> {
    cause.split_once("Start it once with the code of version ")?.1.split_once(',')?.0.parse().ok()
}

/// The machine version that a stopped server asks for.
fn needed_version(cause: &str) -> Option<u32> {
    cause.split_once("needs machine version ")?.1.split_once(',')?.0.parse().ok()
}

/// The machine version of another founder, which this one must get too.
fn founders_version(reason: &str) -> Option<u32> {
    reason.strip_prefix("Its code has machine version ")?.split_once(", but a new cluster")?.0.parse().ok()
}
