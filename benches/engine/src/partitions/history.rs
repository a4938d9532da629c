//! The history of client operations. Each process appends to its own file, which survives a SIGKILL.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_engine::Failure;
use quorate_linear::linear::{self, Act, Operation, Value, Verdict};
use serde::{Deserialize, Serialize};

/// A key that clients compete for: its partition and its number.
pub type Register = (u16, u64);

/// The serialized form of [`Act`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "Act")]
enum Stored {
    Read(Value),
    Write(Value),
    Cas(Value, Value, Option<bool>),
}

/// A line of a file.
#[derive(Serialize, Deserialize)]
pub enum Line {
    /// The put of a unique key was acknowledged: partition, number.
    Acknowledged(u16, u64),
    /// An operation with its invocation and completion times. A write is also recorded before it is sent.
    Did(Register, u64, Option<u64>, #[serde(with = "Stored")] Act),
    /// A request failed with this code.
    Failed(String),
}

/// The history file of `run`.
pub fn file(dir: &Path, run: u32) -> PathBuf {
    dir.join(format!("history-{run}.jsonl"))
}

/// The merged history of all runs.
#[derive(Default)]
pub struct History {
    /// The acknowledged unique keys, by partition.
    pub ledger: BTreeMap<u16, Vec<u64>>,
    /// The number of failed requests, by code.
    pub failures: BTreeMap<String, u64>,
    /// Operations by the time of their call and their run.
    registers: BTreeMap<Register, BTreeMap<(u64, u32), Operation>>,
}

impl History {
    /// Reads the files of the runs from 1 to `runs`. Fails with `Io`, `Invalid`.
    pub fn read(dir: &Path, runs: u32) -> Result<History, Failure> {
        let mut history = History::default();
        for run in 1..=runs {
            let text = std::fs::read_to_string(file(dir, run));
            history.add(run, &text.map_err(|error| Failure::io("Reading a history", &error))?)?;
        }
        Ok(history)
    }

    fn add(&mut self, run: u32, text: &str) -> Result<(), Failure> {
        // A kill can tear the last line.
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            match crate::ask::from_json(line)? {
                Line::Acknowledged(partition, number) => self.ledger.entry(partition).or_default().push(number),
                Line::Failed(code) => *self.failures.entry(code).or_default() += 1,
                Line::Did(register, call, done, act) => {
                    self.registers.entry(register).or_default().insert((call, run), Operation { call, done, act });
                }
            }
        }
        Ok(())
    }

    /// The operations on all registers.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.registers.values().flat_map(BTreeMap::values)
    }

    /// A message for each register whose history could not be shown to be linearizable.
    pub fn violations(&self) -> Vec<String> {
        let judged = self.registers.iter().filter_map(|(register, operations)| {
            let operations = linear::relevant(&operations.values().copied().collect::<Vec<_>>());
            match linear::check(&operations) {
                Verdict::Linearizable => None,
                Verdict::Violation(at) => {
                    Some(format!("Register {register:?}: cannot linearize {:?}.", operations[at]))
                }
                Verdict::TooHard => Some(format!("Register {register:?}: the search gave up.")),
            }
        });
        judged.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_read_is_a_violation_unless_the_writer_was_killed_before_its_answer() {
        let line = |call, done, act| crate::ask::json(&Line::Did((1, 0), call, done, act)) + "\n";
        let written = line(1, None, Act::Write(7)) + &line(1, Some(2), Act::Write(7));
        let read = line(3, Some(4), Act::Read(linear::ABSENT)) + &line(5, Some(6), Act::Read(7));
        for (torn, violations) in [(0, 1), (5, 0)] {
            let mut history = History::default();
            history.add(1, &written[..written.len() - torn]).unwrap();
            history.add(2, &read).unwrap();
            assert_eq!(history.violations().len(), violations);
        }
    }
}
