//! Decides whether a transaction may run now, or must be retried because its keys have moved or are locked.

use quorate_base::error::{Code, Failure};
use quorate_base::limits::FENCES_MAX;
use quorate_base::machine::Committed;
use quorate_base::planted::{self, Defect};

use super::overlay::Overlay;
use super::split::child;
use super::step::Abort;
use super::{quotas, waiters};
use crate::kv::op::{Span, Txn};
use crate::kv::record::EXPIRY;
use crate::kv::record::coordination::{Fence, Waiting, fence_key};
use crate::kv::state::coordination::Unsettled;

/// What a command does with its transaction.
#[derive(Clone, Copy)]
pub enum Role {
    Apply,
    Prepare { owner: u64, decider: u16 },
    Decide { owner: u64 },
}

pub fn busy() -> Abort {
    Abort::Refused(Failure::new(Code::Busy, "A transaction across partitions has locked these keys; try again."))
}

/// Refuses with `Moved` or `Busy`, and then fences the sender; or with `Unavailable` during an import.
pub fn admit(overlay: &mut Overlay, command: &Committed, txn: &Txn, role: Role) -> Result<(), Abort> {
    // A sender knows a new partition only once its split is published.
    child::activate(overlay)?;
    let verdict = check(overlay, command, txn, role);
    if matches!(verdict, Err(Abort::Refused(_))) {
        extend_fence(overlay, command, txn)?;
    }
    verdict
}

fn check(overlay: &mut Overlay, command: &Committed, txn: &Txn, role: Role) -> Result<(), Abort> {
    let state = &*overlay.coordination;
    if !state.ownership.seals.is_empty() && !planted::is(Defect::SealedRangeWritten) {
        txn.keys().try_for_each(|(keys, _)| state.ownership.check_owned(keys, 0)).map_err(Abort::Refused)?;
    }
    let fenced = fence(overlay, command).is_some_and(|fence| txn.keys().any(|(keys, _)| fence.touches(keys)));
    if fenced || is_full(&state.unsettled, role) {
        return Err(busy());
    }
    if state.unsettled.intents.is_empty() && state.waiters.is_empty() {
        return Ok(());
    }
    let who = Waiting::Sender(command.id.node);
    let footprint = txn.footprint();
    let locked = state.unsettled.conflicts(&footprint) && !planted::is(Defect::IntentDoesNotLock);
    // The other roles hold no locks, so they cannot starve a waiter.
    let prepares = matches!(role, Role::Prepare { .. });
    if locked || (prepares && waiters::must_yield(&state.waiters, who, &footprint, command.time_ms)) {
        waiters::join(overlay, who, footprint, command.time_ms)?;
        return Err(busy());
    }
    Ok(waiters::leave(overlay, who, footprint, command.time_ms)?)
}

fn is_full(unsettled: &Unsettled, role: Role) -> bool {
    match role {
        Role::Apply => false,
        Role::Prepare { owner, decider } => !quotas::admits_intent(unsettled, owner, decider),
        Role::Decide { owner } => !quotas::admits_commit(unsettled, owner),
    }
}

fn fence<'a>(overlay: &'a Overlay, command: &Committed) -> Option<&'a Span> {
    let fence = overlay.coordination.fences.get(&command.id.node)?;
    (fence.incarnation == command.id.incarnation).then_some(&fence.span)
}

fn extend_fence(overlay: &mut Overlay, command: &Committed, txn: &Txn) -> Result<(), Failure> {
    let before = fence(overlay, command);
    // Moved keys are refused anyway. A fence widened over them would reorder the writes to keys that stay.
    let owned = txn.keys().flat_map(|(keys, _)| overlay.coordination.ownership.moved.remove_from(keys.range()));
    let ranges = before.into_iter().flat_map(Span::ranges).cloned().chain(owned);
    let span = ranges.collect::<Span>().bounded();
    if before == Some(&span) {
        return Ok(());
    }
    let fence = Fence { node: command.id.node, incarnation: command.id.incarnation, revision: command.index, span };
    overlay.save(&fence_key(fence.node), &fence)?;
    let fences = &mut overlay.coordination.fences;
    fences.insert(fence.node, fence);
    if fences.len() > FENCES_MAX
        && let Some(oldest) = fences.values().min_by_key(|fence| fence.revision).map(|fence| fence.node)
    {
        lift_fence(overlay, oldest)?;
    }
    Ok(())
}

/// See [`TwoPhase::Resume`](crate::kv::op::TwoPhase::Resume).
pub fn lift_fence(overlay: &mut Overlay, node: u64) -> Result<(), Failure> {
    match overlay.coordination.fences.remove(&node) {
        Some(_) => overlay.set(EXPIRY, &fence_key(node), None),
        None => Ok(()),
    }
}
