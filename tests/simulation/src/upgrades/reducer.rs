//! The versioned part of a state machine: its initial state and its migrations. The machine inside the engine and the
//! one in a host process share it.

use quorate_engine::machine::VersionChange;
use quorate_engine::{Code, Failure};

use super::{Build, Flaw};
use crate::invariants::Holds;
use crate::invariants::versions::{Replica, Versions};
use crate::machine::Registers;
use crate::world::Shared;

/// The part of a state that comes from code rather than from commands. Snapshots and digests include it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Schema {
    /// The version of the code that supplied the initial state.
    pub initial: u32,
    /// The machine version that the state is in.
    pub version: u32,
    /// The number of migration steps that it has gone through.
    pub migrations: u32,
}

impl Schema {
    /// Encodes it.
    pub fn encode(self) -> Vec<u8> {
        [self.initial, self.version, self.migrations].map(u32::to_le_bytes).concat()
    }

    /// Reads the output of [`Schema::encode`]; `None` for anything else.
    pub fn decode(bytes: &[u8]) -> Option<Schema> {
        let ([initial, version, migrations], []) = bytes.as_chunks() else { return None };
        let [initial, version, migrations] = [*initial, *version, *migrations].map(u32::from_le_bytes);
        Some(Schema { initial, version, migrations })
    }
}

/// A build running on a node, from one start to the next.
pub struct Reducer {
    node: usize,
    build: Build,
    initial: u32,
    /// The effective version, which changes only when the engine says so.
    effective: u32,
    shared: Shared,
}

impl Reducer {
    /// `build` on `node`, with the initial state of the version `initial`.
    pub fn new(node: usize, build: Build, initial: u32, shared: Shared) -> Reducer {
        shared.lock().versions.started(node, build.version);
        Reducer { node, build, initial, effective: 0, shared }
    }

    /// The state before the first command.
    pub fn initial_state(&self) -> Registers {
        Registers::with_schema(Schema { initial: self.initial, ..Schema::default() })
    }

    /// Whether it cannot read the next command.
    pub fn lacks_class(&self) -> bool {
        self.build.flaw == Some(Flaw::MissingClass) && self.effective == self.build.version
    }

    /// Checks `state` after a command.
    pub fn applied(&self, state: &Registers) {
        self.check(state, Versions::applied);
    }

    /// Checks the `state` in the snapshot of `index`.
    pub fn installed(&self, index: u64, state: &mut Registers) {
        // A restore or a recovery moves a snapshot's index ahead, but cannot rewrite an application's payload.
        if (1..index).contains(&self.shared.lock().revisions.floor(0)) {
            state.index = state.index.max(index);
        }
        self.check(state, Versions::installed);
    }

    /// Makes `change` to `state`. Fails if the migration has a bug.
    pub fn change_version(&mut self, change: VersionChange, state: &mut Registers) -> Result<(), Failure> {
        self.note(format_args!("gets {change:?} at {}", state.index));
        self.check(state, |versions, replica| versions.changes(replica, change));
        if change.migrate && self.has_flaw(change, &[Flaw::Migration, Flaw::MigrationAtEntry]) {
            return Err(self.fail("migration failed at its entry"));
        }
        let schema = state.schema.get_or_insert_default();
        if change.migrate {
            schema.migrations += if self.build.traits().migrates { change.to.saturating_sub(change.from) } else { 0 };
        } else if self.initial == 0 && schema.version != change.to {
            // The code keeps the initial state of version 0 only for a log that has commands of that version.
            schema.initial = self.build.version;
        }
        schema.version = change.to;
        self.effective = change.to;
        Ok(())
    }

    /// A dry run of `change` on `state`. Fails if the migration has a bug that shows there.
    pub fn try_migration(&self, change: VersionChange, state: &Registers) -> Result<(), Failure> {
        self.note(format_args!("tries {change:?} at {}", state.index));
        if self.has_flaw(change, &[Flaw::Migration]) {
            return Err(self.fail("dry run failed"));
        }
        self.check(state, |versions, replica| versions.tried(replica, change));
        Ok(())
    }

    fn has_flaw(&self, change: VersionChange, flaws: &[Flaw]) -> bool {
        change.to == self.build.version && self.build.flaw.is_some_and(|flaw| flaws.contains(&flaw))
    }

    fn fail(&self, case: &'static str) -> Failure {
        self.shared.lock().versions.count(case);
        Failure::new(Code::StateMachine, "The migration fails on purpose.")
    }

    fn note(&self, what: std::fmt::Arguments) {
        self.shared.lock().note(format_args!("n{}", self.node), what);
    }

    fn check(&self, state: &Registers, rule: impl FnOnce(&mut Versions, Replica) -> Holds) {
        let replica = Replica {
            node: self.node,
            code: self.build.version,
            effective: self.effective,
            index: state.index,
            schema: state.schema.unwrap_or_default(),
        };
        let mut world = self.shared.lock();
        let holds = rule(&mut world.versions, replica);
        world.judge.note(holds);
    }
}
