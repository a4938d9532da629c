//! The shared state of a run: the invariants, new events for the driver, the event log, and the order of events.

use std::fmt::Display;
use std::fmt::Write;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_engine::Failure;
use quorate_engine::kv::op::ScanAnswer;
use quorate_engine::machine::Outcome;
use quorate_engine::node::{LeaderEvent, Observer};

use crate::bank::Ledger;
use crate::disk::Power;
use crate::invariants::revisions::Revisions;
use crate::invariants::same_everywhere::{SameEverywhere, Step};
use crate::invariants::versions::Versions;
use crate::invariants::{Holds, Judge, Violation};
use crate::network::Network;
use crate::process::{self, SharedWaiters};
use crate::remote::Records;

/// The value that a client read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// A register.
    Value(u32),
    /// A list.
    List(Vec<u32>),
}

/// An event for the driver: on `node`, in its start number `life`, with its place `stamp` in the order of events.
#[allow(missing_docs)] // documented above
#[derive(Debug)]
pub enum Happening {
    /// A command was answered.
    Answered { node: usize, life: u64, sequence: u64, outcome: Outcome, stamp: u64 },
    /// A read succeeded or failed.
    Read { number: u64, outcome: Result<Seen, Failure>, stamp: u64 },
    /// A node's role or leader changed.
    Leader { node: usize, event: LeaderEvent },
    /// A reader of the log got its next page.
    Page { owner: usize, process: u64, outcome: Result<ScanAnswer, Failure> },
    /// A request of the driver has ended.
    Ended { what: String, node: usize, outcome: Outcome },
}

/// See the module.
#[derive(Default)]
pub struct World {
    /// Simulated time in ms.
    pub now: u64,
    /// The invariants.
    pub judge: Judge,
    /// The revisions that were used, also before a restore or a recovery.
    pub revisions: Revisions,
    /// The machine versions, likewise.
    pub versions: Versions,
    /// What remote clients were told.
    pub remote: Records,
    /// What the bank was told.
    pub bank: Ledger,
    /// New events for the driver.
    pub happened: Vec<Happening>,
    /// Snapshots that were installed.
    pub installed: u64,
    /// Commands that were applied, on all nodes.
    pub applied: u64,
    log: String,
    stamps: u64,
}

impl World {
    /// The next place in the order of events.
    pub fn stamp(&mut self) -> u64 {
        self.stamps += 1;
        self.stamps
    }

    /// Writes a line of the event log.
    pub fn note(&mut self, who: impl Display, what: impl Display) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.log, "{:>7} {who} {what}", self.now);
    }

    /// Takes the event log.
    pub fn take_log(&mut self) -> String {
        std::mem::take(&mut self.log)
    }
}

/// The world, shared by everything in a run.
#[derive(Clone, Default)]
pub struct Shared(Arc<Mutex<World>>);

impl Shared {
    /// Locks the world.
    pub fn lock(&self) -> MutexGuard<'_, World> {
        self.0.lock()
    }

    /// Records a command that `node` applied.
    pub fn applied(&self, node: usize, index: u64, step: Step) {
        let mut world = self.lock();
        world.applied += 1;
        world.judge.applied(node, index, step);
    }

    /// Checks that `node`, which has applied `before`, gets the next index.
    pub fn order(&self, node: usize, before: u64, index: u64) {
        if index != before + 1 && !self.lock().revisions.is_jump(before, index) {
            let what = format!("node {node} got index {index} after {before}");
            self.lock().judge.note(Err(Violation::new("same_everywhere", what)));
        }
    }

    /// Records that `node`, which had applied everything up to `before`, installed the snapshot of `index`. Its state is that of the
    /// first number of `state`, with the second as its digest, which `check` compares.
    pub fn installed(
        &self,
        node: usize,
        before: u64,
        index: u64,
        state: (u64, u64),
        check: fn(&mut SameEverywhere, usize, u64, u64) -> Holds,
    ) {
        let mut world = self.lock();
        world.installed += 1;
        world.note(format_args!("n{node}"), format_args!("installed {index} over {before}"));
        let holds = check(&mut world.judge.same, node, index, state.1);
        world.judge.note(holds);
        if state.0 != index || index < before {
            let what = format!("node {node} at {before} installed a snapshot of {index} with state of {}", state.0);
            world.judge.note(Err(Violation::new("same_everywhere", what)));
        }
    }
}

/// Reports the events of a node, from one start to the next.
pub struct SimObserver {
    /// The node.
    pub node: usize,
    /// The number of its start.
    pub life: u64,
    /// The power of its machine. Without it the node reports nothing.
    pub power: Arc<Power>,
    /// The shared state of the run.
    pub shared: Shared,
    /// The waiting callers in the host process, if there is one.
    pub waiters: Option<SharedWaiters>,
    /// The network for its datagrams.
    pub network: Network,
}

impl Observer for SimObserver {
    fn completed(&self, outcomes: Vec<(u64, Outcome)>) {
        if !self.power.is_on() {
            return;
        }
        let mut world = self.shared.lock();
        let outcomes = match &self.waiters {
            Some(waiters) => process::awaited(waiters, outcomes, &mut world),
            None => outcomes,
        };
        for (sequence, outcome) in outcomes {
            let stamp = world.stamp();
            world.happened.push(Happening::Answered { node: self.node, life: self.life, sequence, outcome, stamp });
        }
    }

    fn leader(&self, event: &LeaderEvent) {
        let event = event.clone();
        self.shared.lock().happened.push(Happening::Leader { node: self.node, event });
    }

    fn datagram(&self, to: &str, datagram: &[u8]) -> bool {
        !self.power.is_on() || self.network.send_datagram(self.node, to, datagram)
    }
}
