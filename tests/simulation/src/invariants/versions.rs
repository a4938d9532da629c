//! The rules of machine versions: code gets nothing newer than itself, all replicas change their version at the same
//! place, and the version rises only once every member is ready.

use std::collections::{BTreeMap, BTreeSet};

use quorate_engine::machine::VersionChange;

use super::{Holds, ensure};
use crate::upgrades::Schema;

const NAME: &str = "versions";

/// A state machine at the moment of a check.
#[derive(Clone, Copy, Debug)]
pub struct Replica {
    /// Its host.
    pub node: usize,
    /// The version of its code.
    pub code: u32,
    /// The effective version that the engine last gave it.
    pub effective: u32,
    /// The index of its state.
    pub index: u64,
    /// The schema of its state.
    pub schema: Schema,
}

/// What the state machines of a run were given. It outlasts a restore or a recovery.
#[derive(Debug, Default)]
pub struct Versions {
    /// The hosts that are certainly members, so that a raise must wait for them.
    pub members: BTreeSet<usize>,
    /// The hosts that have refused a snapshot that they were to load.
    pub failed_loads: BTreeSet<usize>,
    /// How often each case occurred.
    pub cases: BTreeMap<&'static str, u64>,
    /// Each host with each version of code that it has run.
    codes: BTreeSet<(usize, u32)>,
    /// The dry runs that succeeded: host, from, to.
    ready: BTreeSet<(usize, u32, u32)>,
    /// The changes in the log: index, from, to.
    raises: BTreeSet<(u64, u32, u32)>,
    /// The schema at each command of the current cluster.
    schemas: BTreeMap<u64, Schema>,
    effective: u32,
    /// The event at which a life of a host was seen to have stopped applying.
    stopped: BTreeMap<(usize, u64), u64>,
}

impl Versions {
    /// Counts a case.
    pub fn count(&mut self, case: &'static str) {
        *self.cases.entry(case).or_default() += 1;
    }

    /// The highest version that any replica of the current cluster has reached.
    pub fn effective(&self) -> u32 {
        self.effective
    }

    /// Begins a restored or recovered cluster on the host `first`, whose log may still have a raise.
    pub fn next_era(&mut self, first: usize) {
        self.ready.retain(|(node, ..)| *node == first);
        self.members.clear();
        self.schemas.clear();
        self.effective = 0;
    }

    /// Records that `node` runs code of `version`.
    pub fn started(&mut self, node: usize, version: u32) {
        self.codes.insert((node, version));
    }

    /// Checks a replica that has applied a command.
    pub fn applied(&mut self, replica: Replica) -> Holds {
        let Replica { index, schema, effective, .. } = replica;
        ensure(effective <= replica.code, NAME, || format!("old code applied a command: {replica:?}"))?;
        ensure(effective == schema.version, NAME, || format!("a state is not in the effective version: {replica:?}"))?;
        let is_versioned = self.codes.iter().all(|(_, version)| *version > 0);
        ensure(effective > 0 || !is_versioned, NAME, || format!("a command preceded the first version: {replica:?}"))?;
        let first = *self.schemas.entry(index).or_insert(schema);
        ensure(first == schema, NAME, || format!("{replica:?} differs from another replica's {first:?}"))?;
        let before = self.schemas.range(..index).next_back().map_or(0, |(_, schema)| schema.version);
        ensure(before <= effective, NAME, || format!("the version fell from {before}: {replica:?}"))
    }

    /// Checks a replica that has installed a snapshot, and has not been told its version yet.
    pub fn installed(&mut self, replica: Replica) -> Holds {
        let version = replica.schema.version;
        self.effective = self.effective.max(version);
        if version > replica.effective {
            self.count("version taken from a snapshot");
        }
        ensure(version <= replica.code, NAME, || format!("old code got a snapshot: {replica:?}"))?;
        ensure(version >= replica.effective, NAME, || format!("a snapshot lowered the version: {replica:?}"))
    }

    /// Checks and records a dry run that succeeded.
    pub fn tried(&mut self, replica: Replica, change: VersionChange) -> Holds {
        self.ready.insert((replica.node, change.from, change.to));
        fits(replica, change)?;
        ensure(replica.schema.version == change.from, NAME, || format!("{replica:?} was asked to try {change:?}"))
    }

    /// Checks a replica that is about to make `change`.
    pub fn changes(&mut self, replica: Replica, change: VersionChange) -> Holds {
        fits(replica, change)?;
        let has_snapshot_of_it = !change.migrate && replica.schema.version == change.to;
        if has_snapshot_of_it {
            return Ok(());
        }
        let is_due = if change.migrate { replica.schema.version == change.from } else { replica.index == 0 };
        ensure(is_due, NAME, || format!("{change:?} repeats or skips a migration of {replica:?}"))?;
        self.effective = self.effective.max(change.to);
        if !self.raises.insert((replica.index, change.from, change.to)) {
            return Ok(());
        }
        self.count(match change {
            VersionChange { from: 1.., migrate: false, .. } => "empty cluster started again",
            VersionChange { migrate: false, .. } => "empty cluster got its version",
            VersionChange { from, to, .. } if to > from + 1 => "raised by several steps",
            VersionChange { from: 0, .. } => "raised from no version",
            _ => "raised by one step",
        });
        let unready = self.members.iter().find(|node| !self.was_ready(**node, change));
        ensure(unready.is_none(), NAME, || format!("{change:?} was logged before node {unready:?} was ready"))
    }

    fn was_ready(&self, node: usize, change: VersionChange) -> bool {
        match change.migrate {
            true => self.ready.contains(&(node, change.from, change.to)),
            false => self.codes.range((node, change.to)..(node + 1, 0)).next().is_some(),
        }
    }

    /// Records that this `life` of `node` had stopped applying by the event `stamp`. Returns whether that is news.
    pub fn stopped(&mut self, node: usize, life: u64, stamp: u64) -> bool {
        *self.stopped.entry((node, life)).or_insert(stamp) == stamp
    }

    /// Checks that this `life` of `node` may serve a barrier or a submission that it got at the event `call`.
    pub fn served(&self, node: usize, life: u64, call: u64) -> Holds {
        let was_in_service = self.stopped.get(&(node, life)).is_none_or(|since| call < *since);
        ensure(was_in_service, "out_of_service", || format!("node {node} served a request after it had stopped"))
    }
}

fn fits(replica: Replica, change: VersionChange) -> Holds {
    ensure(change.to <= replica.code, NAME, || format!("old code got {change:?}: {replica:?}"))?;
    let follows = change.from == replica.effective && change.to > change.from;
    ensure(follows, NAME, || format!("{change:?} does not raise the version of {replica:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAISE: VersionChange = VersionChange { from: 1, to: 2, migrate: true };

    fn replica(node: usize, index: u64, version: u32) -> Replica {
        Replica { node, code: 2, effective: version, index, schema: Schema { version, ..Schema::default() } }
    }

    #[test]
    fn a_raise_needs_new_code_a_dry_run_on_every_member_and_an_unmigrated_state() {
        let mut versions = Versions { members: [0, 1].into(), ..Versions::default() };
        assert_eq!(versions.tried(replica(0, 3, 1), RAISE), Ok(()));
        assert!(versions.changes(replica(0, 4, 1), RAISE).is_err(), "one member has not tried");
        assert_eq!(versions.tried(replica(1, 4, 1), RAISE), Ok(()));
        assert_eq!(versions.changes(replica(0, 5, 1), RAISE), Ok(()));
        assert!(versions.changes(Replica { code: 1, ..replica(1, 5, 1) }, RAISE).is_err(), "old code");
        assert!(versions.changes(Replica { effective: 1, ..replica(1, 5, 2) }, RAISE).is_err(), "migrated twice");
        assert!(versions.changes(replica(1, 5, 1), VersionChange { migrate: false, ..RAISE }).is_err(), "not at all");
    }

    #[test]
    fn another_version_at_an_index_and_one_that_falls_are_found() {
        let mut versions = Versions::default();
        assert_eq!(versions.applied(replica(0, 5, 2)), Ok(()));
        assert!(versions.applied(replica(1, 5, 1)).is_err());
        assert!(versions.applied(replica(0, 6, 1)).is_err());
        assert!(versions.installed(Replica { effective: 2, ..replica(0, 7, 1) }).is_err());
    }

    #[test]
    fn a_stopped_server_may_only_finish_earlier_requests() {
        let mut versions = Versions::default();
        assert!(versions.stopped(0, 1, 10) && !versions.stopped(0, 1, 20));
        assert!(versions.served(0, 1, 9).is_ok() && versions.served(0, 2, 11).is_ok());
        assert!(versions.served(0, 1, 11).is_err());
    }
}
