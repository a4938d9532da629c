//! The participant's and the decider's side of two-phase commit.
//!
//! An intent locks every key that its part can touch, so a branch that succeeds in the dry run succeeds later too. It
//! also reserves room for the prefixes that it declares, and outlives its session ([`Overlay::finishing`]).

use std::sync::Arc;

use bytes::Bytes;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{ABORT_RECORDS_MAX, ENTRY_BYTES_MAX, PARTITIONS_MAX, RECEIPTS_MAX};
use quorate_base::machine::Committed;
use quorate_base::planted::{self, Defect};

use super::admission::{self, Role};
use super::execute::{first_failed, run_writes};
use super::overlay::Overlay;
use super::step::{Abort, answer, invalid};
use crate::kv::op::{Decide, Decision, Keys, Prepare, QUEUES, TwoPhase, TxnId, TxnOutcome, Verdict, Vote, Write};
use crate::kv::record::coordination::{
    ABORT, ABORT_EPOCH, ABORTED_IDS, COMMIT, Commit, INTENT, KEPT_OUTCOME, RECEIPTS, Receipt, StoredIntent, store,
    txn_key,
};
use crate::kv::record::{EXPIRY, REVISION_MAX};
use crate::kv::state::coordination::Intent;

/// The encoded outcome of `step`.
pub fn execute(overlay: &mut Overlay, command: &Committed, step: TwoPhase) -> Result<Bytes, Abort> {
    match step {
        TwoPhase::Prepare(request) => answer(prepare(overlay, command, request)),
        TwoPhase::Decide(request) => answer(decide(overlay, command, request)),
        TwoPhase::Finish { id, verdict, keep } => answer(finish(overlay, command, id, verdict, keep)),
        TwoPhase::Resolve { id, epoch } => answer(resolve(overlay, command, id, epoch)),
        TwoPhase::Forget { ids } => answer(ids.into_iter().try_for_each(|id| forget(overlay, id))),
        TwoPhase::Resume => answer(admission::lift_fence(overlay, command.id.node)),
    }
}

fn prepare(overlay: &mut Overlay, command: &Committed, prepare: Prepare) -> Result<Vote, Abort> {
    let stored = StoredIntent { sender: command.id, prepare };
    let record = store(&stored)?;
    let intent = Intent::new(stored, record.len());
    let Prepare { id, decider, part, .. } = &intent.stored.prepare;
    if overlay.coordination.unsettled.intents.contains_key(id) {
        return Err(invalid("This transaction is already prepared. Give each attempt a new id."));
    }
    // Ticks change queues and logs without regard to locks.
    if intent.footprint.all.touches(Keys::Prefix(QUEUES)) {
        let message = "A transaction across partitions can only use queues and logs that are in the root group, so \
                       nothing was done: use one transaction for each partition.";
        return Err(Abort::Refused(Failure::new(Code::CrossPartition, message)));
    }
    admission::admit(overlay, command, part, Role::Prepare { owner: id.owner, decider: *decider })?;
    let vote = Vote {
        failed: first_failed(overlay, command, &part.guards)?,
        then: dry_run(overlay, command, &part.writes)?,
        otherwise: dry_run(overlay, command, &part.else_writes)?,
    };
    overlay.set(EXPIRY, &txn_key(INTENT, *id), Some(record))?;
    overlay.coordination.unsettled_mut(*id).intents.insert(*id, Arc::new(intent));
    Ok(vote)
}

/// The inner error is the refusal that `writes` would get.
fn dry_run(overlay: &mut Overlay, command: &Committed, writes: &[Write]) -> Result<Result<(), Failure>, Abort> {
    // Appended keys contain the revision, and must not become too long at a later one.
    let outcome = run_writes(overlay, &Committed { index: REVISION_MAX, ..command.clone() }, writes, 0)?;
    overlay.undo();
    Ok(outcome.map(drop))
}

fn decide(overlay: &mut Overlay, command: &Committed, decide: Decide) -> Result<Decision, Abort> {
    let Decide { id, participants, part, .. } = decide;
    if overlay.coordination.unsettled.commits.contains_key(&id) {
        return Err(invalid("This transaction is already decided. Give each attempt a new id."));
    }
    if participants.len() > PARTITIONS_MAX {
        return Err(invalid("This transaction names more partitions than a store can have."));
    }
    if is_aborted(overlay, id, decide.epoch)? && !planted::is(Defect::LateDecisionCommits) {
        return Ok(Decision::Stale { epoch: overlay.load(&[ABORT_EPOCH])? });
    }
    admission::admit(overlay, command, &part, Role::Decide { owner: id.owner })?;
    let failed = first_failed(overlay, command, &part.guards)?;
    let (verdict, allowed, writes) = match failed.is_none() && !decide.failed_elsewhere {
        true => (Verdict::Then, decide.allow_then, &part.writes),
        false => (Verdict::Else, decide.allow_else, &part.else_writes),
    };
    if !allowed {
        let outcome = TxnOutcome { revision: command.index, failed, results: Vec::new() };
        return Ok(Decision::Decided { verdict: Verdict::Abort, outcome });
    }
    let outcome = run_writes(overlay, command, writes, part.guards.len())?.map_err(Abort::Refused)?;
    if !outcome.succeeded() {
        return Ok(Decision::Decided { verdict: Verdict::Abort, outcome });
    }
    let commit = Commit { id, verdict, participants };
    overlay.save(&txn_key(COMMIT, id), &commit)?;
    overlay.coordination.unsettled_mut(id).commits.insert(id, commit);
    Ok(Decision::Decided { verdict, outcome: TxnOutcome { failed, ..outcome } })
}

fn finish(
    overlay: &mut Overlay,
    command: &Committed,
    id: TxnId,
    verdict: Verdict,
    keep: bool,
) -> Result<Option<TxnOutcome>, Abort> {
    let Some(intent) = overlay.coordination.unsettled_mut(id).intents.remove(&id) else {
        return Ok(overlay.load(&txn_key(KEPT_OUTCOME, id))?);
    };
    overlay.set(EXPIRY, &txn_key(INTENT, id), None)?;
    let StoredIntent { sender, prepare } = &intent.stored;
    let writes = match verdict {
        Verdict::Then => &prepare.part.writes[..],
        Verdict::Else => &prepare.part.else_writes[..],
        Verdict::Abort => &[],
    };
    overlay.finishing = true;
    let outcome = run_writes(overlay, &Committed { id: *sender, ..command.clone() }, writes, 0);
    overlay.finishing = false;
    let outcome = Some(outcome?.map_err(Abort::Refused)?);
    if keep {
        keep_outcome(overlay, id, &outcome)?;
    }
    Ok(outcome)
}

fn keep_outcome(overlay: &mut Overlay, id: TxnId, outcome: &Option<TxnOutcome>) -> Result<(), Failure> {
    let stored = store(outcome)?;
    if stored.len() > ENTRY_BYTES_MAX {
        return Ok(());
    }
    let mut receipts: Vec<Receipt> = overlay.load(&[RECEIPTS])?;
    receipts.push(Receipt { id, bytes: stored.len() });
    overlay.set(EXPIRY, &txn_key(KEPT_OUTCOME, id), Some(stored))?;
    while receipts.len() > RECEIPTS_MAX || receipts.iter().map(|kept| kept.bytes).sum::<usize>() > 2 * ENTRY_BYTES_MAX {
        overlay.set(EXPIRY, &txn_key(KEPT_OUTCOME, receipts.remove(0).id), None)?;
    }
    overlay.save(&[RECEIPTS], &receipts)
}

fn resolve(overlay: &mut Overlay, command: &Committed, id: TxnId, epoch: u64) -> Result<Verdict, Failure> {
    if let Some(commit) = overlay.coordination.unsettled.commits.get(&id) {
        let verdict = commit.verdict;
        debug_assert!(!matches!(overlay.load(&txn_key(ABORT, id)), Ok(true)), "an abort is final");
        return Ok(verdict);
    }
    if !is_aborted(overlay, id, epoch)? {
        tracing::debug!("Aborting the undecided transaction {id:?} at revision {}.", command.index);
        record_abort(overlay, command, id)?;
    }
    Ok(Verdict::Abort)
}

fn is_aborted(overlay: &mut Overlay, id: TxnId, epoch: u64) -> Result<bool, Failure> {
    // Revisions are never reused, even after a recovery, so any other epoch is over for good.
    Ok(epoch != overlay.load::<u64>(&[ABORT_EPOCH])? || overlay.load::<bool>(&txn_key(ABORT, id))?)
}

/// A new epoch aborts every undecided transaction, so it serves only to bound the records.
fn record_abort(overlay: &mut Overlay, command: &Committed, id: TxnId) -> Result<(), Failure> {
    let mut ids: Vec<TxnId> = overlay.load(&[ABORTED_IDS])?;
    if ids.len() < ABORT_RECORDS_MAX {
        ids.push(id);
        overlay.save(&txn_key(ABORT, id), &true)?;
    } else {
        ids.drain(..).try_for_each(|id| overlay.set(EXPIRY, &txn_key(ABORT, id), None))?;
        overlay.save(&[ABORT_EPOCH], &command.index)?;
    }
    overlay.save(&[ABORTED_IDS], &ids)
}

fn forget(overlay: &mut Overlay, id: TxnId) -> Result<(), Failure> {
    overlay.coordination.unsettled_mut(id).commits.remove(&id);
    overlay.set(EXPIRY, &txn_key(COMMIT, id), None)
}
