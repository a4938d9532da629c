//! A reducer whose code a test chooses at each start. A command adds 1; a migration multiplies by 10 for each step.

use std::io::{Read, Write};
use std::time::Duration;

use bytes::Bytes;
use quorate_engine::config::REDUCER;
use quorate_engine::machine::{Applied, Committed, Digested, Frozen, Note, Notes, StateMachine, Tried, VersionChange};
use quorate_engine::machine_version::CodeTraits;
use quorate_engine::node::{Machine, Node};
use quorate_engine::{Code, Failure, NodeConfig};

use crate::support::fleet::{Fleet, await_node, simulate};
use crate::support::inline::TIMEOUT;

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Migration {
    #[default]
    Works,
    Fails,
    /// As it may if the state changes after the dry run.
    FailsOnlyForReal,
    /// The code has no function for it.
    Absent,
}

#[derive(Clone, Copy, Default)]
pub struct Release {
    pub version: u32,
    pub initial: u64,
    pub migration: Migration,
    /// The index of a command at which it adds 1,000 too much.
    pub wrong_at: Option<u64>,
    /// How many attempts to load a snapshot fail.
    pub failing_loads: u32,
    /// How many attempts to take a snapshot fail.
    pub failing_snapshots: u32,
    /// Its initial state cannot be hashed.
    pub lacks_digest: bool,
}

pub fn version(version: u32) -> Release {
    Release { version, ..Release::default() }
}

struct Counter {
    code: Release,
    count: u64,
    effective: u32,
}

impl StateMachine for Counter {
    fn load_notes(&mut self) -> Result<Notes, Failure> {
        Ok(Notes::new())
    }

    fn apply(&mut self, commands: &[Committed], _: &[Note]) -> Result<Applied, Failure> {
        let step = |command: &Committed| {
            self.count += if self.code.wrong_at == Some(command.index) { 1_001 } else { 1 };
            Ok(Bytes::copy_from_slice(&self.count.to_le_bytes()))
        };
        Ok(Applied::Now(commands.iter().map(step).collect()))
    }

    fn change_version(&mut self, change: VersionChange) -> Result<(), Failure> {
        assert!(change.from == self.effective && change.to <= self.code.version, "{change:?}");
        if change.migrate && self.code.migration != Migration::Absent {
            if self.code.migration != Migration::Works {
                return Err(Failure::internal("the secret balance is negative"));
            }
            self.count *= 10_u64.pow(change.to - change.from);
        }
        self.effective = change.to;
        Ok(())
    }

    fn reset(&mut self) {
        self.count = self.code.initial;
    }

    fn try_migration(&mut self, _: VersionChange, done: Tried) {
        let fails = self.code.migration == Migration::Fails;
        done(if fails { Err(Failure::internal("the secret balance is negative")) } else { Ok(()) });
    }

    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure> {
        let fails = self.code.failing_snapshots > 0;
        self.code.failing_snapshots -= u32::from(fails);
        Ok(Box::new(Snapshot((!fails).then_some(self.count))))
    }

    fn digest(&mut self, done: Digested) {
        done(self.count, Duration::ZERO);
    }

    fn install(&mut self, _: u64, payload: &mut dyn Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure> {
        if self.code.failing_loads > 0 {
            self.code.failing_loads -= 1;
            return Err(Failure::new(Code::StateMachine, "no class for the secret balance"));
        }
        let mut count = [0; 8];
        payload.read_exact(&mut count).map_err(|error| Failure::io("Reading the count", &error))?;
        self.count = u64::from_le_bytes(count);
        Ok(())
    }

    fn checkpoint(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

/// The count, unless writing it is to fail.
struct Snapshot(Option<u64>);

impl Frozen for Snapshot {
    fn write_to(self: Box<Self>, out: &mut dyn Write) -> Result<(), Failure> {
        let count = self.0.ok_or_else(|| Failure::internal("The snapshot fails on purpose."))?;
        out.write_all(&count.to_le_bytes()).map_err(|error| Failure::io("Writing the count", &error))
    }
}

/// Runs `test` with the servers a, b and c, none of them started yet. They take no snapshots of their own accord.
pub fn run(test: impl AsyncFnOnce(&mut Fleet)) {
    simulate(async {
        let mut fleet = Fleet::new("abc", |config| {
            config.log_bytes = 1 << 20;
            config.machine_name = Some(REDUCER.into());
        });
        test(&mut fleet).await;
        for node in fleet.nodes.values() {
            node.close_inline().await;
        }
    });
}

impl Fleet {
    /// Starts each of `names` with `code`, and closes it first if it runs. Closing takes no snapshot.
    pub async fn deploy(&mut self, names: &str, code: Release) {
        for name in names.chars().map(String::from) {
            if self.nodes.contains_key(&name) {
                self.close(&name).await;
            }
            let initial_state = (!code.lacks_digest).then_some(code.initial);
            let machine_traits = CodeTraits { migrates: code.migration != Migration::Absent, initial_state };
            let config = NodeConfig { machine_version: code.version, machine_traits, ..self.config(&name) };
            let counter = Counter { code, count: code.initial, effective: 0 };
            self.start_machine(config, Machine::Own(Box::new(counter))).await;
        }
    }

    /// Adds 1 through the server `name`, and returns its count.
    pub async fn add(&self, name: &str) -> u64 {
        let outcome = self.try_add(name).await;
        let count = outcome.unwrap_or_else(|failure| panic!("{failure} {}", self.node(name).status()));
        u64::from_le_bytes(count[..].try_into().unwrap())
    }

    pub async fn try_add(&self, name: &str) -> Result<Bytes, Failure> {
        self.node(name).write(Bytes::new(), TIMEOUT).await
    }

    /// Waits until all running servers have the effective `version`.
    pub async fn await_version(&self, version: u32) {
        for node in self.nodes.values() {
            await_node(node, |node| effective(node) == version).await;
        }
    }

    /// Waits until the server `name` is out of service, and returns why.
    pub async fn await_out_of_service(&self, name: &str) -> String {
        await_node(self.node(name), |node| node.report().out_of_service.is_some()).await;
        self.node(name).report().out_of_service.unwrap()
    }
}

pub fn effective(node: &Node) -> u32 {
    node.report().machine_version.map_or(0, |version| version.effective)
}

/// The members that hold back the version according to `node`, as `name: reason`.
pub fn blockers(node: &Node) -> Vec<String> {
    let blockers = node.report().machine_version.into_iter().flat_map(|version| version.blockers);
    blockers.map(|blocker| format!("{}: {}", blocker.server, blocker.reason)).collect()
}
