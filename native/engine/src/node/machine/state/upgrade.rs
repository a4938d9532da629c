//! What a node knows about the state machines of the members: who holds back a new version, whether its own migration
//! would succeed, and which tags the voters can read.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::machine::VersionChange;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The shortest time between two dry runs of a migration.
const DRY_RUN_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// That time in multiples of the last run's duration, so that a pending upgrade takes little of a processor.
const DRY_RUN_INTERVAL_COSTS: u32 = 10;

/// A member that keeps the effective machine version from rising.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Blocker {
    /// Its name.
    pub server: String,
    /// Why, and what to do about it.
    pub reason: String,
}

/// Whether a member is ready for a change of version. Sent to other servers, so the order is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Readiness {
    /// The change may be logged.
    Ready,
    /// Its dry run has not finished.
    Checking,
    /// It has not applied the version that the change starts from.
    Behind,
    /// Its dry run failed.
    MigrationFailed,
    /// It has no snapshot, and cannot take one.
    SnapshotFailed,
    /// It is out of service.
    OutOfService,
}

struct Verdict {
    change: VersionChange,
    readiness: Readiness,
    reached: Instant,
    /// How long after that to run again, since the state keeps changing.
    interval: Duration,
}

/// This server's dry runs of a migration, one at a time.
#[derive(Default)]
pub struct DryRuns {
    running_since: Option<Instant>,
    last: Option<Verdict>,
}

impl DryRuns {
    /// Whether to start a run for `change` now. If so, [`DryRuns::finish`] must follow.
    pub fn begin(&mut self, change: VersionChange, now: Instant) -> bool {
        if self.running_since.is_some() {
            return false;
        }
        // A verdict stands while it is being renewed, unless nobody has asked for it in a while. Otherwise members with
        // slow migrations might never be ready at the same moment.
        self.last.take_if(|last| last.change != change || now >= last.reached + last.interval * 2);
        let is_due = self.last.as_ref().is_none_or(|last| now >= last.reached + last.interval);
        self.running_since = is_due.then_some(now);
        is_due
    }

    /// Ends the run with its verdict; `None` if it was interrupted.
    pub fn finish(&mut self, change: VersionChange, readiness: Option<Readiness>, now: Instant) {
        let took = self.running_since.take().map_or(Duration::ZERO, |since| now - since);
        let interval = DRY_RUN_INTERVAL_MIN.max(took * DRY_RUN_INTERVAL_COSTS);
        self.last = readiness.map(|readiness| Verdict { change, readiness, reached: now, interval });
    }

    /// The current verdict on `change`.
    pub fn readiness(&self, change: VersionChange) -> Readiness {
        self.last.as_ref().filter(|last| last.change == change).map_or(Readiness::Checking, |last| last.readiness)
    }
}

/// The tags that a voter can read.
pub struct Readers {
    /// As it last reported them.
    pub tags: Vec<String>,
    /// When to ask it again.
    pub expires: Instant,
}

/// See the module.
#[derive(Default)]
pub struct Upgrade {
    /// Ordered by name; empty unless this server's code has a higher version than the effective one.
    pub blockers: Mutex<Vec<Blocker>>,
    /// Set once a majority of the voters is known to have the initial state.
    pub majority_has_started: AtomicBool,
    /// Those of this server.
    pub dry_runs: Mutex<DryRuns>,
    /// By Raft id.
    pub readers: Mutex<BTreeMap<u64, Readers>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGE: VersionChange = VersionChange { from: 1, to: 2, migrate: true };

    #[test]
    fn a_verdict_is_renewed_while_somebody_asks_and_expires_otherwise() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut runs = DryRuns::default();
        assert!(runs.begin(CHANGE, at(0)));
        assert!(!runs.begin(CHANGE, at(1)), "one at a time");
        assert_eq!(runs.readiness(CHANGE), Readiness::Checking);
        runs.finish(CHANGE, Some(Readiness::Ready), at(3));
        assert_eq!(runs.readiness(VersionChange { to: 3, ..CHANGE }), Readiness::Checking);
        assert!(!runs.begin(CHANGE, at(32)), "ten times its duration has not passed");
        assert!(runs.begin(CHANGE, at(33)));
        assert_eq!(runs.readiness(CHANGE), Readiness::Ready);
        runs.finish(CHANGE, Some(Readiness::Ready), at(33));
        assert!(runs.begin(CHANGE, at(53)));
        assert_eq!(runs.readiness(CHANGE), Readiness::Checking, "the state may have changed since");
    }
}
