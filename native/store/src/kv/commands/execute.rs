//! Runs one command against the overlay.

use bytes::{Bytes, BytesMut};
use quorate_base::error::{Code, Failure};
use quorate_base::limits::ENTRY_BYTES_MAX;
use quorate_base::machine::{Committed, Keeper, Outcome};
use quorate_base::rope::{LARGE_BYTES, Rope};

use crate::kv::commands::admission::{self, Role};
use crate::kv::commands::legacy;
use crate::kv::commands::overlay::Overlay;
use crate::kv::commands::queues::{self, entries};
use crate::kv::commands::step::{Abort, Step};
use crate::kv::commands::{expiry, number, split, two_phase};
use crate::kv::op::{
    Condition, Entry, ExpiryOp, FailedGuard, Guard, Lifetime, LimitedTick, Shortage, SplitOp, TwoPhase, Txn,
    TxnOutcome, Write, Written,
};
use crate::kv::record::Record;
use crate::kv::record::SharedBytes;
use crate::kv::record::totals::{self, Total};

/// One buffer for the small outcomes of a call. Allocated one by one and freed together, they would be more than glibc caches for a
/// thread (seven of a size, `TCACHE_FILL_COUNT`), and it would cut them out of memory that is in no processor's cache.
pub struct Outcomes<'a> {
    small: BytesMut,
    /// Gets the others.
    keep: Keeper<'a>,
}

impl<'a> Outcomes<'a> {
    /// A little more than the outcome of a put has.
    const USUAL_BYTES: usize = 24;

    pub fn of(commands: usize, keep: Keeper<'a>) -> Outcomes<'a> {
        Outcomes { small: BytesMut::with_capacity(commands * Outcomes::USUAL_BYTES), keep }
    }

    /// The buffer never grows, so an outcome that is kept holds little memory besides its own.
    fn add(&mut self, command: &Committed, outcome: &TxnOutcome) -> Outcome {
        let (frame, values) = outcome.encode_sharing();
        if !values.is_empty() || frame.len() >= LARGE_BYTES {
            let had_no_effect = outcome.failed.is_some() && outcome.results.is_empty();
            return (self.keep)(command, Rope { frame: frame.into(), values, had_no_effect });
        }
        if frame.len() > self.small.capacity() {
            return Ok(frame.into());
        }
        self.small.extend_from_slice(&frame);
        Ok(self.small.split().freeze())
    }

    fn add_encoded(&mut self, command: &Committed, encoded: Bytes) -> Outcome {
        if encoded.len() < LARGE_BYTES { Ok(encoded) } else { (self.keep)(command, encoded.into()) }
    }
}

/// The outcome of `command`, which may be a refusal. `Err` means that the store failed.
pub fn execute(overlay: &mut Overlay, command: &Committed, outcomes: &mut Outcomes) -> Result<Outcome, Failure> {
    overlay.begin();
    if let Some(upkeep) = ExpiryOp::decode(&command.body) {
        let outcome = expiry::execute(overlay, &upkeep, command)?;
        if matches!(upkeep, ExpiryOp::Tick { .. }) {
            let headroom_bytes = LimitedTick::decode(&command.body).map_or(u64::MAX, |tick| tick.headroom_bytes);
            let fired = queues::on_tick(&mut Step::new(overlay, command, 0), headroom_bytes)?;
            expiry::plan_next_tick(overlay, command, fired.backlog)?;
            overlay.coordination.agenda.next.added_bytes = fired.added_bytes;
        }
        return Ok(Ok(outcome));
    }
    let result = match Txn::decode(command.body.clone()) {
        Ok(txn) => run(overlay, command, &txn).map(|outcome| outcomes.add(command, &outcome)),
        Err(malformed) => match (TwoPhase::decode(&command.body), SplitOp::decode(&command.body)) {
            (Some(step), _) => two_phase::execute(overlay, command, step),
            (_, Some(step)) => split::execute(overlay, command, step),
            (None, None) => Err(Abort::Refused(Shortage::decode(&command.body).map_or(malformed, Shortage::refusal))),
        }
        .map(|encoded| outcomes.add_encoded(command, encoded)),
    };
    match result {
        Ok(outcome) => Ok(outcome),
        Err(Abort::Refused(refusal)) => Ok(Err(refusal)),
        Err(Abort::Full(_)) => Ok(Err(overloaded())),
        Err(Abort::Failed(failure)) => Err(failure),
    }
}

fn run(overlay: &mut Overlay, command: &Committed, txn: &Txn) -> Result<TxnOutcome, Abort> {
    admission::admit(overlay, command, txn, Role::Apply)?;
    let failed = first_failed(overlay, command, &txn.guards)?;
    let writes = if failed.is_none() { &txn.writes } else { &txn.else_writes };
    let outcome = run_writes(overlay, command, writes, txn.guards.len())?.map_err(Abort::Refused)?;
    Ok(TxnOutcome { failed: outcome.failed.or(failed), ..outcome })
}

/// Applies all `writes` of a transaction with so many `guards`, or none. The inner error is a refusal, and a failed
/// guard in the outcome is a full queue or log.
pub fn run_writes(
    overlay: &mut Overlay,
    command: &Committed,
    writes: &[Write],
    guards: usize,
) -> Result<Result<TxnOutcome, Failure>, Failure> {
    overlay.begin();
    let mut results = Vec::with_capacity(writes.len());
    let mut step = Step::new(overlay, command, writes.len());
    for (position, write) in writes.iter().enumerate() {
        step.position = position;
        match perform(&mut step, write) {
            Ok(result) => results.push(result),
            Err(Abort::Failed(failure)) => return Err(failure),
            Err(Abort::Refused(refusal)) => {
                overlay.undo();
                return Ok(Err(refusal));
            }
            Err(Abort::Full(total)) => {
                overlay.undo();
                return Ok(full(guards + position, total, command.index));
            }
        }
    }
    Ok(Ok(TxnOutcome { revision: command.index, failed: None, results }))
}

/// Reports a full queue or log like a failed guard, so that the client learns which write did not fit.
fn full(index: usize, found: Option<Entry>, revision: u64) -> Result<TxnOutcome, Failure> {
    let index = u16::try_from(index).ok().filter(|index| *index < u16::MAX).ok_or_else(overloaded)?;
    Ok(TxnOutcome { revision, failed: Some(FailedGuard { index, found }), results: Vec::new() })
}

fn overloaded() -> Failure {
    Failure::new(Code::Overloaded, "A queue or log is full, so nothing was written. Try again later.")
}

fn perform(step: &mut Step, write: &Write) -> Result<Written, Abort> {
    let revision = step.command.index;
    Ok(match write {
        Write::Put { key, value } => Written::Existed(step.put(key, value)?),
        Write::PutFor { key, value, life } => Written::Existed(step.put_for(key, value, Some(*life))?),
        Write::PutKeeping { key, value, life } => Written::Existed(put(step, key, value, true, *life)?),
        Write::PutAside { key, value, ms, home } => legacy::put_aside(step, key, value, *ms, home)?,
        Write::Append(append) => entries::append(step, append)?,
        Write::Take { prefix, aside, max } => legacy::take(step, prefix, aside, *max)?,
        Write::Queue { name, op } => queues::queue(step, name, op)?,
        Write::Log { name, op } => queues::log(step, name, op)?,
        Write::Delete { key } => Written::Existed(step.delete(key)?),
        Write::Add { key, number } => add(step, key, *number, false, None)?,
        Write::AddFor { key, number, keep, life } => add(step, key, *number, *keep, *life)?,
        Write::DeleteRange { from, to, limit } => {
            let max = if *limit == 0 { step.budget.removals } else { step.budget.removals.min(*limit as usize) };
            let (count, more) = step.overlay.delete_range(from, to, max, revision)?;
            step.budget.removals -= count;
            Written::Removed { count: count as u32, more }
        }
        Write::Declare { prefix } => Written::Existed(step.overlay.declare(prefix, revision)?.map_err(Abort::Refused)?),
        Write::Undeclare { prefix } => Written::Existed(step.overlay.undeclare(prefix)?),
        Write::Get { key } => get(step, key)?,
    })
}

/// With `keep`, an existing key keeps its expiry and only a new one gets `life`. Returns whether the key existed.
fn put(step: &mut Step, key: &[u8], value: &[u8], keep: bool, life: Option<Lifetime>) -> Result<bool, Abort> {
    if keep && let Some(stored) = step.overlay.get(key)? {
        expiry::overwrite(step.overlay, key, &stored, value, step.command.index)?;
        return Ok(true);
    }
    step.put_for(key, value, life)
}

fn get(step: &mut Step, key: &[u8]) -> Result<Written, Abort> {
    let found = step.overlay.get(key)?;
    let bytes = found.as_ref().map_or(0, |stored| stored.len());
    if bytes > step.budget.found_bytes {
        let message =
            format!("The entries read by one transaction exceed {ENTRY_BYTES_MAX} bytes. Read them one by one.");
        return Err(Abort::Refused(Failure::new(Code::TooLarge, message)));
    }
    step.budget.found_bytes -= bytes;
    Ok(Written::Found(found.as_ref().map(entry).transpose()?))
}

fn add(step: &mut Step, key: &[u8], number: i64, keep: bool, life: Option<Lifetime>) -> Result<Written, Abort> {
    let refused = |why| Err(Abort::Refused(Failure::new(Code::NoNumber, format!("{why} Nothing was changed."))));
    let Some(former) = step.value(key)?.map_or(Some(0), |value| number::parse(&value, step.command.cluster_version))
    else {
        return refused("The key's value is not a 64-bit integer, so nothing can be added to it.");
    };
    let Some(sum) = former.checked_add(number) else {
        return refused("The sum would need more than 64 bits.");
    };
    put(step, key, &number::value(sum), keep, life)?;
    Ok(Written::Number(sum))
}

pub fn first_failed(
    overlay: &mut Overlay,
    command: &Committed,
    guards: &[Guard],
) -> Result<Option<FailedGuard>, Failure> {
    for (index, guard) in guards.iter().enumerate() {
        let total = matches!(guard.condition, Condition::Unchanged(_) | Condition::AtMost(..));
        let stored = if total { overlay.total(&guard.key)? } else { overlay.get(&guard.key)? };
        let record = stored.as_deref().map(Record::parse).transpose()?;
        if !holds(&guard.condition, record, command.cluster_version)? {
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

fn holds(condition: &Condition, record: Option<Record>, cluster_version: u16) -> Result<bool, Failure> {
    Ok(match condition {
        Condition::Exists => record.is_some(),
        Condition::Absent => record.is_none(),
        Condition::Value(value) => record
            .is_some_and(|record| record.value == value || number::are_alike(record.value, value, cluster_version)),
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
pub fn entry(stored: &SharedBytes) -> Result<Entry, Failure> {
    let Record { create, modified, value } = Record::parse(stored)?;
    let value = match value.len() {
        ..LARGE_BYTES => Bytes::copy_from_slice(value),
        _ => Bytes::from_owner(Record::shared_value(stored)?),
    };
    Ok(Entry { create, modified, value })
}
