//! How much a store's leader may still add to its log: as much as a quorum has space for.
//!
//! Sizes are positions in the stream of all that this node has proposed. A voter's space counts from what was committed
//! when it was asked, so batches in flight are paid for although no disk shows them yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_base::command::BatchBuilder;
use quorate_base::error::Failure;
use quorate_base::limits::{BATCH_BYTES_MAX, ENTRY_BYTES_MAX, QUEUE_WORK_BYTES_MAX};
use quorate_base::planted::{self, Defect};
use quorate_session::growth::adds_data;
use quorate_store::kv::op::Shortage;
use tokio::sync::Notify;

use super::capacity::Headroom;

/// What a command costs besides its body: its header in the log, and a record's in the store.
const COMMAND_BYTES: u64 = 32;
/// Enough for any one job.
const JOB_BYTES_MAX: u64 = (ENTRY_BYTES_MAX + BATCH_BYTES_MAX) as u64;
/// A tick stops enqueuing when its work is done, so it needs no limit beyond this.
const TICK_BYTES_MAX: u64 = QUEUE_WORK_BYTES_MAX as u64 + JOB_BYTES_MAX;

/// How far the leader may go.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// Commands that add data must end before this position.
    pub end: u64,
    /// Why.
    pub shortage: Shortage,
    /// The position at which to ask the voters again.
    pub recheck_at: u64,
}

impl Limit {
    /// No limit.
    pub const NONE: Limit = Limit { end: u64::MAX, shortage: Shortage::Disk, recheck_at: u64::MAX };

    /// The limit of a voter that had `room` at `position`.
    pub fn new(position: u64, room: Headroom) -> Limit {
        let end = position.saturating_add(room.bytes);
        let recheck_at = position.saturating_add(room.recheck_bytes);
        Limit { end, shortage: room.shortage, recheck_at }
    }
}

/// The budget of one group.
pub struct WriteBudget {
    /// Set by `space::headroom_check`.
    pub limit: Mutex<Limit>,
    proposed: AtomicU64,
    /// All that is no longer in flight.
    settled: AtomicU64,
    refusals: AtomicU64,
    /// Notified when the limit may be out of date.
    pub recheck: Notify,
}

impl Default for WriteBudget {
    fn default() -> WriteBudget {
        let (proposed, settled, refusals, recheck) = Default::default();
        WriteBudget { limit: Mutex::new(Limit::NONE), proposed, settled, refusals, recheck }
    }
}

/// A batch that is in flight until this is dropped.
pub struct Charge(Arc<WriteBudget>, u64);

impl Drop for Charge {
    fn drop(&mut self) {
        let Charge(budget, bytes) = self;
        budget.settled.fetch_add(*bytes, Ordering::Relaxed);
        if budget.proposed.load(Ordering::Relaxed) >= budget.limit.lock().recheck_at {
            budget.recheck.notify_one();
        }
    }
}

impl WriteBudget {
    /// The position from which a voter's space counts, if it is asked now.
    pub fn position(&self) -> u64 {
        self.settled.load(Ordering::Relaxed)
    }

    /// The number of commands that were refused.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    /// How much the schedules may add in the next tick; `None` for as much as is due. Only a new sample can tell
    /// whether the quota is reached, so a tick passes the position for that by no more than a batch could.
    pub fn headroom_for_tick(&self) -> Option<u64> {
        let limit = *self.limit.lock();
        let until = |position: u64| position.saturating_sub(self.proposed.load(Ordering::Relaxed));
        let room = until(limit.end).min(until(limit.recheck_at).max(JOB_BYTES_MAX));
        (room < TICK_BYTES_MAX && !planted::is(Defect::SchedulesIgnoreRoom)).then_some(room)
    }

    /// Charges what an applied tick has added, which its command does not show.
    pub fn charge_applied(self: &Arc<Self>, bytes: u64) {
        if bytes > 0 {
            self.proposed.fetch_add(bytes, Ordering::Relaxed);
            drop(Charge(self.clone(), bytes));
        }
    }

    /// Charges `batch`. From the first command that does not fit, it replaces those that add data by their refusal.
    /// Fails with `Corrupt` only if `batch` is malformed.
    pub fn charge(self: &Arc<Self>, mut batch: BatchBuilder) -> Result<(BatchBuilder, Charge), Failure> {
        let limit = *self.limit.lock();
        let left = limit.end.saturating_sub(self.proposed.load(Ordering::Relaxed));
        if cost(&batch) > left && !planted::is(Defect::FullDisksTakeWrites) {
            let commands = std::mem::take(&mut batch).finish(0, 0).decode()?.commands;
            let mut exhausted = false;
            for command in commands {
                exhausted |= cost(&batch) + COMMAND_BYTES + command.body.len() as u64 > left;
                if exhausted && adds_data(&command.body) {
                    batch.push(&command.id, command.low_water, &limit.shortage.encode());
                    self.refusals.fetch_add(1, Ordering::Relaxed);
                    self.recheck.notify_one();
                } else {
                    batch.push(&command.id, command.low_water, &command.body);
                }
            }
        }
        let bytes = cost(&batch);
        self.proposed.fetch_add(bytes, Ordering::Relaxed);
        Ok((batch, Charge(self.clone(), bytes)))
    }
}

fn cost(batch: &BatchBuilder) -> u64 {
    batch.body_bytes() as u64 + batch.len() as u64 * COMMAND_BYTES
}
