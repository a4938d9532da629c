//! One budget for the native memory of the process.
//!
//! Every cache has a fixed ceiling in [`super::limits`]. A budget can only lower it: each kind of cache gets a fraction
//! of what fixed tables leave as a pool, which all stores, groups and partitions share. The rest is left to requests in
//! flight. The budget refuses no request, and has no influence on the effect of a command.
//!
//! A budget that nobody asked for must not cost a program what the manual promises it: how far back a watch can start,
//! how much may change during a scan, and how much it may leave unread. So with a [limit](set_limit), these borrow what
//! the process leaves of it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize};

use super::error::Failure;
use super::limits::{ENTRY_BYTES_MAX, RESULT_BYTES_MAX};

/// The smallest budget that is accepted.
pub const BUDGET_BYTES_MIN: u64 = 96 << 20;
/// What the libraries allocate once in each process. Most of it is sled's unused histograms.
const FIXED_BYTES: usize = 24 << 20;

/// The pool of the storage engines' caches.
pub const ENGINES: usize = 0;
/// The pool of watch histories.
pub const HISTORY: usize = 1;
/// The pool of log entries that wait to be applied. The logs' caches, which mostly hold the same entries, get as much.
pub const ENTRIES: usize = 2;
/// The pool of changes that are not in the storage yet.
pub const UNWRITTEN: usize = 3;
/// The pool of previous values for snapshots and cursors.
pub const UNDO: usize = 4;

static POOLS: [Pool; 5] = [Pool::one_in(2), Pool::one_in(8), Pool::one_in(16), Pool::one_in(16), Pool::one_in(8)];
/// 0 for none.
static BUDGET: AtomicUsize = AtomicUsize::new(0);
static ALLOCATED: AtomicIsize = AtomicIsize::new(0);
/// 0 for none.
static LIMIT: AtomicUsize = AtomicUsize::new(0);
/// Whether the budget was derived from that limit.
static DERIVED: AtomicBool = AtomicBool::new(false);
/// The bytes in use at which the process would come near that limit.
static CEILING: AtomicUsize = AtomicUsize::new(0);
static LEFT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// What is kept free below the limit: several copies of the largest value, and the pages of the program's files.
const HEADROOM_BYTES: usize = 96 << 20;
/// A process that comes this close to its limit is killed sooner or later: the kernel's own memory counts too.
const DANGER_BYTES: usize = 24 << 20;
/// The most that a consumer leaves unread. Far below the limits at which the queues refuse requests.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// Half of it holds the largest result of a command.
const RESULT_BYTES_MIN: usize = 6 * ENTRY_BYTES_MAX;

/// No storage engine gets less.
const ENGINE_BYTES_MIN: usize = 1 << 20;

/// Sets the budget of this process. Storage engines that are open keep their caches until they are compacted. Fails
/// with `Invalid`.
pub fn set_budget(bytes: u64) -> Result<(), Failure> {
    if bytes < BUDGET_BYTES_MIN {
        let message = format!(":native-memory-bytes is {bytes}; it must be at least {BUDGET_BYTES_MIN}.");
        return Err(Failure::invalid(message));
    }
    BUDGET.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    Ok(())
}

/// Says that the budget was derived from a limit of `bytes` for the whole process. See [`record_resident`].
pub fn set_limit(bytes: u64) {
    respect_limit(bytes);
    DERIVED.store(true, Relaxed);
}

/// [`set_limit`] for a budget that was chosen: compactions and splits stay below the limit, but nothing borrows.
pub fn respect_limit(bytes: u64) {
    LIMIT.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    DERIVED.store(false, Relaxed);
}

/// Lets the program report the `bytes` that count towards its limit, several times a second.
pub fn record_resident(bytes: usize) {
    if let limit @ 1.. = LIMIT.load(Relaxed) {
        let ceiling = allocated().saturating_add(limit).saturating_sub(bytes + HEADROOM_BYTES);
        CEILING.store(if DERIVED.load(Relaxed) { ceiling } else { 0 }, Relaxed);
        LEFT.store(limit.saturating_sub(bytes + DANGER_BYTES), Relaxed);
    }
}

/// By how much the process can grow without being killed; unbounded without a limit.
pub fn left_of_limit() -> usize {
    LEFT.load(Relaxed)
}

/// Whether the budget is derived from a limit, and `bytes` more would not come near that.
pub fn can_borrow(bytes: usize) -> bool {
    allocated().saturating_add(bytes) < CEILING.load(Relaxed)
}

/// What the pools hold beyond their sizes, thanks to room below the limit.
pub fn borrowed() -> usize {
    let beyond = |pool: &Pool| pool.size().map_or(0, |size| pool.held.load(Relaxed).saturating_sub(size));
    if DERIVED.load(Relaxed) { beyond(&POOLS[HISTORY]) + beyond(&POOLS[UNDO]) } else { 0 }
}

/// The budget, if there is one.
pub fn budget() -> Option<usize> {
    Some(BUDGET.load(Relaxed)).filter(|bytes| *bytes > 0)
}

/// Lets the program's allocator report that `bytes` were allocated, or freed if negative.
#[inline]
pub fn record(bytes: isize) {
    ALLOCATED.fetch_add(bytes, Relaxed);
}

/// The bytes in use, as reported to [`record`].
pub fn allocated() -> usize {
    ALLOCATED.load(Relaxed).max(0).unsigned_abs()
}

/// The part of the budget that can be used for data.
pub fn usable() -> Option<usize> {
    budget().map(|budget| budget - FIXED_BYTES)
}

/// Whether half of that is in use, so that saving memory is worth some time.
pub fn is_tight() -> bool {
    usable().is_some_and(|usable| allocated() > FIXED_BYTES + usable / 2 + borrowed())
}

/// Whether more than the budget is in use.
pub fn is_exceeded() -> bool {
    budget().is_some_and(|budget| allocated() > budget)
}

/// What is left of the budget.
pub fn unused() -> usize {
    budget().map_or(usize::MAX, |budget| (budget + borrowed()).saturating_sub(allocated()))
}

/// The part of the budget for large responses that one consumer has yet to take.
pub fn for_responses() -> usize {
    usable().map_or(usize::MAX, |usable| RESPONSE_BYTES_MAX.min(usable / 16))
}

/// [`RESULT_BYTES_MAX`] under the budget.
pub fn for_results() -> usize {
    usable().map_or(RESULT_BYTES_MAX, |usable| (usable / 4).clamp(RESULT_BYTES_MIN, RESULT_BYTES_MAX))
}

/// Whether a buffer that has grown to `bytes` should be freed instead of reused: every group has several.
pub fn is_too_large_to_keep(bytes: usize) -> bool {
    budget().is_some_and(|budget| bytes > budget / 1_024)
}

/// An equal share of `pool` for each [`Reservation`].
pub fn fair_share(pool: usize) -> usize {
    POOLS[pool].size().map_or(usize::MAX, |size| size / POOLS[pool].claims.load(Relaxed).max(1))
}

struct Pool {
    divisor: usize,
    held: AtomicUsize,
    claims: AtomicUsize,
}

impl Pool {
    const fn one_in(divisor: usize) -> Pool {
        Pool { divisor, held: AtomicUsize::new(0), claims: AtomicUsize::new(0) }
    }

    fn size(&self) -> Option<usize> {
        usable().map(|usable| usable / self.divisor)
    }
}

/// What one cache holds of a pool.
#[derive(Debug)]
pub struct Reservation<const POOL: usize> {
    bytes: usize,
}

impl<const POOL: usize> Reservation<POOL> {
    /// Records the present size of the cache.
    pub fn hold(&mut self, bytes: usize) {
        if bytes != self.bytes {
            POOLS[POOL].held.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    /// The size that was recorded last.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// How large the cache may be now: its fair share, or what the others leave if that is more.
    pub fn allowance(&self) -> usize {
        self.left_by_others().max(fair_share(POOL))
    }

    /// Its [allowance](Reservation::allowance), or more while the process has room below its limit.
    pub fn allowance_with_borrowing(&self) -> usize {
        match CEILING.load(Relaxed) {
            0 => self.allowance(),
            ceiling => self.allowance().max(ceiling.saturating_add(self.bytes).saturating_sub(allocated())),
        }
    }

    fn left_by_others(&self) -> usize {
        let others = POOLS[POOL].held.load(Relaxed).saturating_sub(self.bytes);
        POOLS[POOL].size().map_or(usize::MAX, |size| size.saturating_sub(others))
    }
}

impl Reservation<ENGINES> {
    /// Up to `wanted` bytes for one of so many `shares` of a store. An open engine cannot shrink, so it leaves at least
    /// half of what is free to those that come later, such as its own copy during a compaction.
    pub fn for_engine(wanted: u64, shares: u64) -> Self {
        let mut claim = Self::default();
        let offered = (claim.left_by_others() / 2 / shares as usize).max(ENGINE_BYTES_MIN);
        claim.hold(offered.min(wanted as usize));
        claim
    }
}

impl<const POOL: usize> Default for Reservation<POOL> {
    fn default() -> Self {
        POOLS[POOL].claims.fetch_add(1, Relaxed);
        Reservation { bytes: 0 }
    }
}

impl<const POOL: usize> Drop for Reservation<POOL> {
    fn drop(&mut self) {
        self.hold(0);
        POOLS[POOL].claims.fetch_sub(1, Relaxed);
    }
}
