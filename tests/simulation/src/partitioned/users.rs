//! The users of the partitions: on every node, whether or not it has a replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_engine::kv::WatchSink;
use quorate_engine::kv::op::Event;
use quorate_engine::session::Consistency::{Lease, Linearizable, Local};
use quorate_linear::rng::Rng;

use super::ledger::Ledger;
use super::operations::{self, Call, Operation, Start};
use crate::command::hash;
use crate::driver::Report;
use crate::host::Host;
use crate::invariants::Violation;
use crate::plan::Plan;
use crate::world::Shared;

/// Calls that a node has open in one partition.
const OPEN_MAX: usize = 3;

/// The partition clients; idle in an unpartitioned run.
pub struct Users<'a> {
    plan: &'a Plan,
    shared: Shared,
    rng: Rng,
    /// The starts of nodes that have had users.
    met: BTreeSet<Start>,
    pub(super) era: usize,
    pub(super) ledgers: BTreeMap<u16, Arc<Mutex<Ledger>>>,
}

impl<'a> Users<'a> {
    /// The users of `plan`.
    pub fn new(plan: &'a Plan, shared: Shared) -> Users<'a> {
        let ledgers = plan.partitions().map(|number| (number, Arc::default())).collect();
        Users { plan, shared, rng: Rng::new(plan.seed).split(16), met: BTreeSet::new(), era: 0, ledgers }
    }

    /// May begin an operation on `host`, in a step of `ms` that ends at `now`.
    pub fn act(&mut self, now: u64, ms: u64, host: &Host) {
        let (Some(partitioning), Some(on)) = (self.plan.partitioning, start_of(host)) else { return };
        if host.suspended_until > now || self.rng.below(partitioning.think_ms) >= ms {
            return;
        }
        if self.met.insert(on) {
            self.watch(host, on);
        }
        let partition = 1 + self.rng.below(partitioning.partitions.into()) as u16;
        let operation = match self.rng.below(20) {
            0..2 => Operation::Put,
            2..4 => Operation::Cas(self.ledgers[&partition].lock().register),
            4..7 => Operation::Get(Linearizable),
            7..9 => Operation::Count(Linearizable),
            9 => Operation::Count(Lease),
            10..12 => Operation::Count(Local),
            12 => Operation::PutEphemeral,
            _ => Operation::Add(self.rng.below(self.plan.padding + 1)),
        };
        if self.open(on, partition) < OPEN_MAX {
            self.call(host, partition, operation);
        }
    }

    /// Watches the count in some of the partitions only, since a watch delays answers.
    fn watch(&mut self, host: &Host, on: Start) {
        for (partition, ledger) in self.ledgers.iter().filter(|_| self.rng.chance(50)) {
            ledger.lock().watches.entry(on).or_default();
            let sink = Arc::new(Sink { on, ledger: ledger.clone(), shared: self.shared.clone() });
            if let Some(Err(failure)) =
                host.with(|life| life.node.watch(1, true, &operations::key(*partition, self.era, "count"), sink))
            {
                self.shared.lock().judge.note(Err(Violation::new("gapless_watch", failure.message)));
            }
        }
    }

    pub(super) fn open(&self, on: Start, partition: u16) -> usize {
        self.ledgers[&partition].lock().open.values().filter(|(call, _)| call.on == on).count()
    }

    pub(super) fn call(&self, host: &Host, partition: u16, operation: Operation) {
        let Some(on) = start_of(host) else { return };
        let call = Call { id: self.shared.lock().stamp(), on, partition, era: self.era, operation };
        let time_limit = Duration::from_millis(self.plan.patience_ms);
        let Some(answer) = host.with(|life| call.begin(&life.node, time_limit)) else { return };
        let ledger = self.ledgers[&partition].clone();
        let shared = self.shared.clone();
        let power = host.power.clone();
        ledger.lock().begun(call);
        host.spawn(async move {
            let outcome = async { answer?.await }.await;
            if power.is_on() {
                let mut world = shared.lock();
                let said = outcome.as_ref().map(|answer| hash(answer)).map_err(|failure| failure.code);
                world
                    .note(format_args!("n{}", on.0), format_args!("p{partition} {operation:?} {}: {said:x?}", call.id));
                let holds = ledger.lock().ended(call.id, outcome, world.stamp());
                world.judge.note(holds);
            }
        });
    }

    /// Checks what they have seen and moves on to unused keys, after a restore or a recovery.
    pub fn next_era(&mut self, report: &mut Report) {
        self.finish(report);
        self.ledgers.values_mut().for_each(|ledger| *ledger = Arc::default());
        self.era += 1;
    }

    /// Checks their histories, and adds their numbers to `report`.
    pub fn finish(&self, report: &mut Report) {
        for mut ledger in self.ledgers.values().map(|ledger| ledger.lock()) {
            let (holds, too_hard) = ledger.judge();
            self.shared.lock().judge.note(holds);
            report.too_hard += too_hard;
            report.counts.acknowledged += ledger.counts.acknowledged;
            report.counts.unknown += ledger.counts.unknown;
            report.counts.reads += ledger.counts.reads;
        }
    }
}

pub(super) fn start_of(host: &Host) -> Option<Start> {
    Some((host.index, host.life.as_ref()?.number))
}

struct Sink {
    on: Start,
    ledger: Arc<Mutex<Ledger>>,
    shared: Shared,
}

impl WatchSink for Sink {
    fn event(&self, event: Vec<u8>) -> bool {
        let mut world = self.shared.lock();
        let mut ledger = self.ledger.lock();
        let watch = ledger.watches.entry(self.on).or_default();
        match Event::decode(event.into()) {
            Ok(Event::Put { value, .. }) => world.judge.note(watch.got(operations::number(&value))),
            Ok(Event::Compacted { .. }) => watch.compacted = true,
            Ok(Event::Progress { .. }) => {}
            other => world.judge.note(Err(Violation::new("gapless_watch", format!("a watch got {other:?}")))),
        }
        true
    }

    fn wants_progress(&self) -> bool {
        true
    }
}
