//! Runs one command against the overlay.

use bytes::{Bytes, BytesMut};
use sled::IVec;

use super::expiry;
use super::number;
use super::op::{Condition, Entry, FailedGuard, Guard, Txn, TxnOutcome, Upkeep, Write, Written};
use super::overlay::Overlay;
use super::queues;
use super::record::Record;
use super::totals::{self, Total};
use crate::base::error::{Code, Failure};
use crate::base::limits::{DELETE_RANGE_MAX, ENTRY_BYTES_MAX};
use crate::base::machine::{Committed, Outcome};

/// The outer error means that the store failed, the inner one that the whole command is refused.
pub(super) type Refusable<T> = Result<Result<T, Failure>, Failure>;

/// What a command may still do: a small one can cause much work.
pub(super) struct Budget {
    /// Keys that delete ranges may remove, and takes move.
    pub removals: usize,
    /// Bytes of entries that gets and takes may find.
    pub found_bytes: usize,
}

/// One buffer for the small outcomes of a call. Allocated one by one and freed together, they would be more than glibc caches for a
/// thread (seven of a size, `TCACHE_FILL_COUNT`), and it would cut them out of memory that is in no processor's cache.
pub(super) struct Outcomes(BytesMut);

impl Outcomes {
    /// A little more than the outcome of a put has.
    const USUAL_BYTES: usize = 24;

    pub fn of(commands: usize) -> Outcomes {
        Outcomes(BytesMut::with_capacity(commands * Outcomes::USUAL_BYTES))
    }

    /// The buffer never grows, so an outcome that is kept holds little memory besides its own.
    fn add(&mut self, encoded: Vec<u8>) -> Bytes {
        if self.0.capacity() < encoded.len() {
            return Bytes::from(encoded);
        }
        self.0.extend_from_slice(&encoded);
        self.0.split().freeze()
    }
}

/// The outcome of `command`, which may be a refusal. `Err` means that the store failed.
pub(super) fn execute(overlay: &mut Overlay, command: &Committed, outcomes: &mut Outcomes) -> Result<Outcome, Failure> {
    if let Some(upkeep) = Upkeep::decode(&command.body) {
        return expiry::execute(overlay, &upkeep, command).map(Ok);
    }
    let txn = match Txn::decode(command.body.clone()) {
        Ok(txn) => txn,
        Err(refusal) => return Ok(Err(refusal)),
    };
    overlay.begin();
    let failed = first_failed(overlay, &txn.guards)?;
    let writes = if failed.is_none() { &txn.writes } else { &txn.else_writes };
    let mut results = Vec::with_capacity(writes.len());
    let mut budget = Budget { removals: DELETE_RANGE_MAX, found_bytes: ENTRY_BYTES_MAX };
    for (position, write) in writes.iter().enumerate() {
        match perform(overlay, write, position, command, &mut budget)? {
            Ok(result) => results.push(result),
            Err(refusal) => {
                overlay.undo();
                return Ok(Err(refusal));
            }
        }
    }
    Ok(Ok(outcomes.add(TxnOutcome { revision: command.index, failed, results }.encode())))
}

fn perform(
    overlay: &mut Overlay,
    write: &Write,
    position: usize,
    command: &Committed,
    budget: &mut Budget,
) -> Refusable<Written> {
    let revision = command.index;
    match write {
        Write::Put { key, value } => Ok(Ok(Written::Existed(overlay.put(key, value, revision)?))),
        Write::PutFor { key, value, life } => {
            let mark = match expiry::begin(overlay, *life, command)? {
                Ok(mark) => mark,
                Err(refusal) => return Ok(Err(refusal)),
            };
            Ok(Ok(Written::Existed(overlay.put_until(key, value, Some(mark), revision)?)))
        }
        Write::PutAside { key, value, ms, home } => {
            let existed = queues::put_aside(overlay, key, value, (*ms, home), command)?;
            Ok(existed.map(Written::Existed))
        }
        Write::Append(append) => queues::append(overlay, append, position, command),
        Write::Take { prefix, aside, max } => queues::take(overlay, prefix, aside, *max, command, budget),
        Write::Delete { key } => Ok(Ok(Written::Existed(overlay.delete(key, revision)?))),
        Write::Add { key, number } => add(overlay, key, *number, revision),
        Write::DeleteRange { from, to, limit } => {
            let max = if *limit == 0 { budget.removals } else { budget.removals.min(*limit as usize) };
            let (count, more) = overlay.delete_range(from, to, max, revision)?;
            budget.removals -= count;
            Ok(Ok(Written::Removed { count: count as u32, more }))
        }
        Write::Declare { prefix } => Ok(overlay.declare(prefix, revision)?.map(Written::Existed)),
        Write::Get { key } => {
            let found = overlay.get(key)?;
            let bytes = found.as_ref().map_or(0, |stored| stored.len());
            if bytes > budget.found_bytes {
                let message = format!(
                    "The entries read by one transaction exceed {ENTRY_BYTES_MAX} bytes. Read them one by one."
                );
                return Ok(Err(Failure::new(Code::TooLarge, message)));
            }
            budget.found_bytes -= bytes;
            Ok(Ok(Written::Found(found.as_ref().map(entry).transpose()?)))
        }
    }
}

fn add(overlay: &mut Overlay, key: &[u8], number: i64, revision: u64) -> Refusable<Written> {
    let refused = |why| Ok(Err(Failure::new(Code::NoNumber, format!("{why} Nothing was changed."))));
    let stored = overlay.get(key)?;
    let record = stored.as_deref().map(Record::parse).transpose()?;
    let Some(former) = record.map_or(Some(0), |record| number::parse(record.value)) else {
        return refused("The key's value is not a 64-bit integer, so nothing can be added to it.");
    };
    let Some(sum) = former.checked_add(number) else {
        return refused("The sum would need more than 64 bits.");
    };
    overlay.put(key, &number::value(sum), revision)?;
    Ok(Ok(Written::Number(sum)))
}

fn first_failed(overlay: &mut Overlay, guards: &[Guard]) -> Result<Option<FailedGuard>, Failure> {
    for (index, guard) in guards.iter().enumerate() {
        let total = matches!(guard.condition, Condition::Unchanged(_) | Condition::AtMost(..));
        let stored = if total { overlay.total(&guard.key)? } else { overlay.get(&guard.key)? };
        let record = stored.as_deref().map(Record::parse).transpose()?;
        if !holds(&guard.condition, record)? {
            let found = stored.as_ref().map(|stored| match guard.condition {
                Condition::AtMost(..) => totals::entry(stored),
                Condition::Unchanged(_) => entry(stored).map(|found| Entry { value: Bytes::new(), ..found }),
                _ => entry(stored),
            });
            return Ok(Some(FailedGuard { index: index as u16, found: found.transpose()? }));
        }
    }
    Ok(None)
}

fn holds(condition: &Condition, record: Option<Record>) -> Result<bool, Failure> {
    Ok(match condition {
        Condition::Exists => record.is_some(),
        Condition::Absent => record.is_none(),
        Condition::Value(value) => record.is_some_and(|record| record.value == value),
        Condition::ModRevision(revision) => record.is_some_and(|record| record.modified == *revision),
        Condition::CreateRevision(revision) => record.is_some_and(|record| record.create == *revision),
        Condition::Unchanged(revision) => record.is_some_and(|record| record.modified <= *revision),
        Condition::AtMost(measure, most) => match record {
            Some(record) => Total::of(&record)?.of_measure(*measure) <= *most,
            None => false,
        },
    })
}

/// A stored entry in the form that clients see. Fails with `Corrupt` when it is damaged.
pub(super) fn entry(stored: &IVec) -> Result<Entry, Failure> {
    let Record { create, modified, value } = Record::parse(stored)?;
    Ok(Entry { create, modified, value: Bytes::copy_from_slice(value) })
}
