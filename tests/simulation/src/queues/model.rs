//! Applies every command to reference models of the queues and logs, and compares results and state with the engine's.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_engine::cluster_version::SAFE_STORE_DEFAULTS;
use quorate_engine::kv::op::{Event, Txn, TxnOutcome, Write};
use quorate_engine::machine::{Committed, Outcome};

use super::log_model::LogModel;
use super::observation::{Observation, Rejection, ensure};
use super::queue_model::QueueModel;
use super::{LOGS, QUEUES, owns};
use crate::invariants::clock::Clock;
use crate::invariants::{Holds, Stored, Violation, What};

const NAME: &str = "queues";
/// Schedules follow a clock that goes back by more than this.
const CORRECTION_MS: u64 = 3 * 3_600_000;

/// The expected state of all queues and logs.
#[derive(Debug, Default)]
pub struct Model {
    expected: Expected,
    keys: BTreeMap<Vec<u8>, Bytes>,
    clock: Clock,
    /// How often each case occurred.
    pub cases: BTreeMap<&'static str, u64>,
}

#[derive(Clone, Debug)]
struct Expected {
    queues: [QueueModel; 2],
    logs: [LogModel; 2],
    /// The latest wall-clock time that any schedule has seen.
    latest_ms: u64,
}

impl Default for Expected {
    fn default() -> Expected {
        Expected { queues: QUEUES.map(QueueModel::new), logs: LOGS.map(LogModel::new), latest_ms: 0 }
    }
}

impl Model {
    /// Checks the next command.
    pub fn check(&mut self, stored: &Stored, command: &Committed, outcome: &Outcome) -> Holds {
        for change in stored.changes {
            match change {
                Event::Put { key, value, .. } if owns(key) => drop(self.keys.insert(key.to_vec(), value.clone())),
                Event::Delete { key, .. } => drop(self.keys.remove(&key[..])),
                _ => {}
            }
        }
        let tick = self.clock.tick(stored);
        let start_ms = self.clock.start(stored);
        let keys = &self.keys;
        let wall_ms = command.time_ms;
        let clock_ms = self.clock.ms;
        let has_safe_defaults = command.cluster_version >= SAFE_STORE_DEFAULTS;
        let mut seen =
            Observation { stored, keys, has_safe_defaults, wall_ms, clock_ms, start_ms, tick, cases: Vec::new() };
        let checked = self.expected.advance(&mut seen, command, outcome);
        seen.cases.into_iter().for_each(|case| *self.cases.entry(case).or_default() += 1);
        checked.map_err(|rejection| {
            let what = match rejection {
                Rejection::Full => "a full queue or log accepted a write".into(),
                Rejection::Broken(what) => what,
            };
            Violation::new(NAME, format!("{what}, at {}: {:?}", stored.index, stored.what))
        })
    }

    /// Whether no delay or trimming is outstanding.
    pub fn is_settled(&self) -> bool {
        let Expected { queues, logs, .. } = &self.expected;
        !queues.iter().any(QueueModel::has_delays) && !logs.iter().any(LogModel::has_expendable_entries)
    }

    /// Checks that the engine has finished that work without any client.
    pub fn at_end(&self) -> Holds {
        if !self.is_settled() {
            return Err(Violation::new(NAME, format!("a delay or trimming never ends: {:?}", self.expected)));
        }
        Ok(())
    }
}

impl Expected {
    fn advance(&mut self, seen: &mut Observation, command: &Committed, outcome: &Outcome) -> Result<(), Rejection> {
        self.latest_ms = self.queues.iter().map(QueueModel::schedule_updated).fold(self.latest_ms, u64::max);
        if seen.tick.is_some() && self.latest_ms > seen.wall_ms + CORRECTION_MS {
            self.queues.iter_mut().for_each(|queue| queue.correct_clock(seen));
            self.latest_ms = seen.wall_ms;
        }
        if matches!(seen.stored.what, What::ExpiryOp { .. }) {
            self.queues.iter_mut().try_for_each(|queue| queue.pass_time(seen))?;
        } else if let Ok(outcome) = outcome {
            let decoded =
                Txn::decode(command.body.clone()).and_then(|txn| Ok((txn, TxnOutcome::decode(outcome.clone())?)));
            let (txn, outcome) = decoded.map_err(|failure| Rejection::Broken(failure.message))?;
            self.execute(seen, &txn, &outcome)?;
        }
        self.queues.iter_mut().try_for_each(|queue| queue.compare(seen))?;
        self.logs.iter_mut().try_for_each(|log| log.compare(seen))
    }

    fn execute(&mut self, seen: &mut Observation, txn: &Txn, outcome: &TxnOutcome) -> Result<(), Rejection> {
        let Some(failed) = &outcome.failed else {
            return txn.writes.iter().enumerate().try_for_each(|(at, write)| self.write(seen, at, write, outcome));
        };
        let Some(full) = usize::from(failed.index).checked_sub(txn.guards.len()) else { return Ok(()) };
        // Nothing may change, so the writes are tried on a copy.
        let mut copy = self.clone();
        let mut writes = txn.writes.iter().enumerate();
        let expected =
            writes.position(|(at, write)| matches!(copy.write(seen, at, write, outcome), Err(Rejection::Full)));
        seen.cases =
            vec![if matches!(txn.writes.get(full), Some(Write::Log { .. })) { "log full" } else { "queue full" }];
        ensure(expected == Some(full), || format!("write {full} of {txn:?} did not fit, instead of {expected:?}"))
    }

    fn write(
        &mut self,
        seen: &mut Observation,
        at: usize,
        write: &Write,
        outcome: &TxnOutcome,
    ) -> Result<(), Rejection> {
        self.queues.iter_mut().try_for_each(|queue| queue.write(seen, at as u64, write, outcome.results.get(at)))?;
        self.logs.iter_mut().try_for_each(|log| log.write(seen, at as u64, write))
    }
}
