//! Rolling upgrades of a reducer. Each host runs a [`Build`] of the application, which the plan replaces server by
//! server. [`crate::invariants::versions`] has the rules.

mod reducer;
mod rollout;

use quorate_engine::machine_version::CodeTraits;

pub use reducer::{Reducer, Schema};
pub(crate) use rollout::Rollout;

/// The initial state of a build with [`Flaw::OtherInitialState`], which no version has.
const OTHER_INITIAL_STATE: u32 = 1_000;

/// The upgrades of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upgrades {
    /// The machine version that each host starts with; 0 for none.
    pub first: Vec<u32>,
    /// The version that all servers get once the faults have ended.
    pub newest: u32,
    /// How long a server runs unusable code before the operator replaces it, in ms.
    pub notice_ms: u64,
}

/// The application's code on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Build {
    /// Its machine version; 0 for none.
    pub version: u32,
    /// Its bug, if it has one.
    pub flaw: Option<Flaw>,
}

impl Build {
    /// Code of `version` without a bug.
    pub fn sound(version: u32) -> Build {
        Build { version, flaw: None }
    }

    /// What the engine is told about it.
    pub fn traits(self) -> CodeTraits {
        let initial = if self.flaw == Some(Flaw::OtherInitialState) { OTHER_INITIAL_STATE } else { self.version };
        CodeTraits { migrates: self.flaw != Some(Flaw::NoMigration), initial_state: Some(initial.into()) }
    }
}

/// A bug of a [`Build`]. The first three affect only its newest version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The migration always fails.
    Migration,
    /// The migration passes its dry run, and then fails at the entry.
    MigrationAtEntry,
    /// A host process lacks a class that the commands need, and stops applying.
    MissingClass,
    /// The function that migrates was deleted.
    NoMigration,
    /// The initial state was changed, but not the version.
    OtherInitialState,
}
