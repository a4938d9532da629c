//! The queue for locked keys. Without it, overlapping intents could starve a wide transaction, a seal or an expiry.
//!
//! A prepare yields only to those ahead of it in this partition, so transactions that visit partitions in a common
//! order cannot deadlock. A jump of the wall clock only empties the queue.

use quorate_base::error::Failure;
use quorate_base::limits::LOCK_WAITERS_MAX;

use super::overlay::Overlay;
use crate::kv::op::Footprint;
use crate::kv::record::EXPIRY;
use crate::kv::record::coordination::{WAITERS, Waiter, Waiting, store};

/// A command may be overtaken for this long: reserved keys are idle until it is retried.
const OVERTAKING_MS: u64 = 100;
/// A waiter that does not retry for this long loses its place. Ticks come more often.
const ABANDONED_MS: u64 = 1_000;

impl Waiter {
    /// A retry has a new command id, so it is recognised by its keys.
    fn is(&self, who: Waiting, bounded: &Footprint) -> bool {
        self.who == who && (!self.is_command() || self.footprint == *bounded)
    }

    fn is_command(&self) -> bool {
        matches!(self.who, Waiting::Sender(_))
    }

    fn is_present(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.last_ms) <= ABANDONED_MS
    }

    fn has_priority(&self, now_ms: u64) -> bool {
        self.is_present(now_ms) && (!self.is_command() || self.last_ms.abs_diff(self.first_ms) >= OVERTAKING_MS)
    }
}

fn bounded(Footprint { all, written }: Footprint) -> Footprint {
    Footprint { all: all.bounded(), written: written.bounded() }
}

/// Whether a prepare must leave its keys to an earlier waiter.
pub fn must_yield(waiters: &[Waiter], who: Waiting, footprint: &Footprint, now_ms: u64) -> bool {
    let own = bounded(footprint.clone());
    let mut ahead = waiters.iter().take_while(|waiter| !waiter.is(who, &own));
    ahead.any(|waiter| waiter.has_priority(now_ms) && waiter.footprint.conflicts(footprint))
}

/// Takes a place in the queue if there is room, or keeps it.
pub fn join(overlay: &mut Overlay, who: Waiting, footprint: Footprint, now_ms: u64) -> Result<(), Failure> {
    let new = Waiter { who, footprint: bounded(footprint), first_ms: now_ms, last_ms: now_ms };
    let waiters = &mut overlay.coordination.waiters;
    waiters.retain(|waiter| waiter.is_present(now_ms) || waiter.is(who, &new.footprint));
    if let Some(waiter) = waiters.iter_mut().find(|waiter| waiter.is(who, &new.footprint)) {
        *waiter = Waiter { first_ms: waiter.first_ms, ..new };
    } else if has_room(waiters, &new) || !new.is_command() {
        waiters.push(new);
    }
    save(overlay)
}

/// One sender gets half of the places that others leave, and so do all readers together: a writer without a place could
/// wait forever behind overlapping shared locks.
fn has_room(waiters: &[Waiter], new: &Waiter) -> bool {
    let alike =
        |waiter: &&Waiter| waiter.who == new.who || (waiter.footprint.is_read_only() && new.footprint.is_read_only());
    waiters.len() + waiters.iter().filter(alike).count() < LOCK_WAITERS_MAX
}

/// Gives up the place, if there is one.
pub fn leave(overlay: &mut Overlay, who: Waiting, footprint: Footprint, now_ms: u64) -> Result<(), Failure> {
    let waiters = &mut overlay.coordination.waiters;
    let before = waiters.len();
    let own = bounded(footprint);
    waiters.retain(|waiter| waiter.is_present(now_ms) && !waiter.is(who, &own));
    if waiters.len() == before { Ok(()) } else { save(overlay) }
}

fn save(overlay: &mut Overlay) -> Result<(), Failure> {
    let waiters = &overlay.coordination.waiters;
    let stored = if waiters.is_empty() { None } else { Some(store(waiters)?) };
    overlay.set(EXPIRY, &[WAITERS], stored)
}
