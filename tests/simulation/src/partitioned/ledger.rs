//! The client history of one partition.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_engine::kv::op::{GetAnswer, ScanAnswer, TxnOutcome, Written};
use quorate_engine::machine::Outcome;
use quorate_engine::session::Consistency;
use quorate_engine::{Code, Failure};
use quorate_linear::linear::{self, Act};

use super::operations::{Call, Operation, Start, number};
use crate::clients::Counts;
use crate::invariants::counted::Counted;
use crate::invariants::gapless_watch::GaplessWatch;
use crate::invariants::linearizable::Histories;
use crate::invariants::{Holds, Violation};

/// The calls, their results, and the checkers for them.
#[derive(Default)]
pub struct Ledger {
    /// Calls without an answer, by id, each with the count that it must not go back behind.
    pub open: BTreeMap<u64, (Call, u64)>,
    /// The id of the newest call that succeeded on each node.
    pub succeeded: BTreeMap<Start, u64>,
    pub watches: BTreeMap<Start, GaplessWatch>,
    /// The value of the register that was seen last.
    pub register: u32,
    /// The keys of sessions that were seen last.
    pub ephemeral: BTreeSet<Bytes>,
    /// A replica may have got commands without their outcomes: from a snapshot, or from its state on disk.
    pub may_forget: bool,
    pub counts: Counts,
    /// The highest count that each node has shown.
    shown: BTreeMap<Start, u64>,
    counted: Counted,
    histories: Histories,
}

impl Ledger {
    pub fn begun(&mut self, call: Call) {
        let least = match call.operation {
            Operation::Count(Consistency::Local) => self.shown.get(&call.on).copied().unwrap_or(0),
            _ => self.counted.highest,
        };
        self.open.insert(call.id, (call, least));
    }

    /// The call `id` was answered, at `stamp` in the order of events.
    pub fn ended(&mut self, id: u64, outcome: Outcome, stamp: u64) -> Holds {
        let Some((call, least)) = self.open.remove(&id) else { return Ok(()) };
        let answer = match outcome {
            Ok(answer) => answer,
            Err(failure) => return self.failed(call, &failure),
        };
        self.succeeded.insert(call.on, id);
        let judged = match call.operation {
            Operation::Get(_) | Operation::Count(_) => {
                GetAnswer::decode(answer).map(|got| self.read(call, got, least, stamp))
            }
            Operation::ScanEphemeral | Operation::Audit => {
                ScanAnswer::decode(answer).map(|page| self.scanned(call, page))
            }
            _ => TxnOutcome::decode(answer).map(|outcome| self.written(call, &outcome, least, stamp)),
        };
        judged.unwrap_or_else(|failure| misanswered(call, &failure.message))
    }

    fn read(&mut self, call: Call, got: GetAnswer, least: u64, stamp: u64) -> Holds {
        self.counts.reads += 1;
        let value = got.found.map_or(0, |entry| number(&entry.value));
        if let Operation::Count(_) = call.operation {
            return self.saw(call, value, least);
        }
        self.register = value as u32;
        self.record(call, Some(stamp), Act::Read(self.register));
        Ok(())
    }

    fn scanned(&mut self, call: Call, page: ScanAnswer) -> Holds {
        if call.operation == Operation::ScanEphemeral {
            self.ephemeral = page.entries.into_iter().map(|found| found.key).collect();
            return Ok(());
        }
        self.counted.audit(&page.entries.iter().map(|found| (number(&found.key), number(&found.entry.value))).collect())
    }

    fn written(&mut self, call: Call, outcome: &TxnOutcome, least: u64, stamp: u64) -> Holds {
        self.counts.acknowledged += 1;
        self.record_write(call, Some((stamp, outcome.failed.is_none())));
        match (call.operation, outcome.results.first()) {
            (Operation::Add(_), Some(Written::Number(count))) => {
                self.counted.acknowledged(call.id, *count as u64)?;
                self.saw(call, *count as u64, least + 1)
            }
            (Operation::Add(_), _) => misanswered(call, "the answer of another command"),
            _ => Ok(()),
        }
    }

    fn saw(&mut self, call: Call, count: u64, least: u64) -> Holds {
        let shown = self.shown.entry(call.on).or_default();
        *shown = count.max(*shown);
        self.counted.saw(call.id, count, least)?;
        let watch = self.watches.get(&call.on).filter(|_| call.operation != Operation::Count(Consistency::Local));
        watch.map_or(Ok(()), |watch| watch.shown(count))
    }

    fn failed(&mut self, call: Call, failure: &Failure) -> Holds {
        match failure.code {
            _ if failure.message.contains("does not know the result") && !self.may_forget => {
                return misanswered(call, &failure.message);
            }
            Code::Unavailable | Code::Membership | Code::NoSpace => self.counted.refused(call.id),
            Code::Timeout | Code::Closed => self.record_write(call, None),
            _ => return misanswered(call, &failure.message),
        }
        Ok(())
    }

    /// `end`: when it was acknowledged, and whether its guard held.
    fn record_write(&mut self, call: Call, end: Option<(u64, bool)>) {
        let (done, won) = end.unzip();
        match call.operation {
            Operation::Put => self.record(call, done, Act::Write(call.id as u32)),
            Operation::Cas(old) => self.record(call, done, Act::Cas(old, call.id as u32, won)),
            Operation::Add(_) | Operation::PutEphemeral => {}
            _ => return,
        }
        self.counts.unknown += u64::from(end.is_none());
    }

    fn record(&mut self, call: Call, done: Option<u64>, act: Act) {
        self.histories.add(call.partition.into(), linear::Operation { call: call.id, done, act });
    }

    /// As [`Histories::judge`]; calls without an answer count as unknown.
    pub fn judge(&mut self) -> (Holds, u64) {
        std::mem::take(&mut self.open).into_values().for_each(|(call, _)| self.record_write(call, None));
        self.histories.judge()
    }
}

fn misanswered(call: Call, answer: &str) -> Holds {
    Err(Violation::new("answered_once", format!("{call:?} got: {answer}")))
}
