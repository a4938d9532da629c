//! Stamps the batches of a store's leader with its monotonic time, and adds a tick when one is due.
//!
//! Ticks come twice a second while the store has deadlines, when the earliest one is due, and without a pause under a
//! backlog. They bypass the submission window and are never resent, since the next one covers the same time. Only one
//! is on its way, so the clock stops soon when nothing commits or applies, and sessions cannot be renewed either.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_base::command::{BatchBuilder, CommandId};
use quorate_base::error::Failure;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::watch;
use quorate_session::partitions::map::CONTROL_NODE;
use quorate_store::kv::op::{ExpiryOp, LimitedTick};
use quorate_store::kv::{Expiries, NextTick};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::node::core::Core;

/// The pause between two regular ticks.
const TICK: Duration = Duration::from_millis(500);
/// The pause shrinks so that stamps are no further apart than this. The clock would lose what exceeds a second.
const GAP_MAX: Duration = Duration::from_millis(900);
/// Deadlines that are closer together share a tick.
const GAP_MIN: Duration = Duration::from_millis(20);
/// How long to wait for a committed tick to be applied. A snapshot may have replaced it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The last tick that was proposed.
struct Last {
    term: u64,
    stamp_ms: u64,
    progress: Progress,
}

enum Progress {
    Proposed(oneshot::Receiver<Result<(), Failure>>),
    Committed(Instant),
    /// Applied, or given up, at this time.
    Done(Instant),
}

/// The ticks of one proposer.
pub struct Ticker {
    /// Stamps count from here, so they never include time from before this proposer.
    origin: Instant,
    /// `None` without a store.
    store: Option<(watch::Receiver<Expiries>, watch::Receiver<NextTick>)>,
    last: Option<Last>,
    /// The next batch gets a tick.
    wanted: bool,
}

impl Ticker {
    pub fn new(core: &Core) -> Ticker {
        let store = core.reader.as_ref().map(|reader| (reader.expiries(), reader.next_tick()));
        Ticker { origin: Instant::now(), store, last: None, wanted: false }
    }

    /// The stamp for a batch that is made now, if this is a store.
    pub fn stamp(&self) -> Option<u64> {
        self.store.is_some().then(|| self.origin.elapsed().as_millis() as u64)
    }

    /// Adds a tick to `batch` if one is due, and returns where to report whether the batch was committed. Ticks have
    /// the term as their incarnation, and a `random` sequence number.
    pub fn add_to(
        &mut self,
        core: &Core,
        batch: &mut BatchBuilder,
        term: u64,
        stamp_ms: u64,
        random: u64,
    ) -> Option<oneshot::Sender<Result<(), Failure>>> {
        if !std::mem::take(&mut self.wanted) {
            return None;
        }
        let last = self.last.as_ref().filter(|last| last.term == term);
        let elapsed_ms = last.map_or(0, |last| stamp_ms - last.stamp_ms);
        let id = CommandId { node: CONTROL_NODE, incarnation: term, sequence: random >> 1 };
        let tick = match core.write_budget.headroom_for_tick() {
            Some(headroom_bytes) => LimitedTick { term, elapsed_ms, headroom_bytes }.encode(),
            None => ExpiryOp::Tick { term, elapsed_ms }.encode(),
        };
        batch.push(&id, 0, &tick);
        let (report, committed) = oneshot::channel();
        self.last = Some(Last { term, stamp_ms, progress: Progress::Proposed(committed) });
        Some(report)
    }

    /// Resolves when the leader of `term` should tick, and then not again before [`Ticker::add_to`]. Cancel-safe.
    pub async fn due(&mut self, core: &Core, term: u64) {
        let Some((expiries, next_tick)) = self.store.as_mut().filter(|_| !self.wanted) else { return pending().await };
        loop {
            // The tick that ended the last deadline must still be accounted for.
            if self.last.as_ref().is_none_or(|last| last.term != term || matches!(last.progress, Progress::Done(_))) {
                drop(expiries.wait_for(Expiries::need_time).await);
            }
            let Some(last) = self.last.as_mut().filter(|last| last.term == term) else { break };
            let next = *next_tick.borrow_and_update();
            let now = Instant::now();
            let applied = next.term == term && next.stamp_ms >= last.stamp_ms;
            let stamped = self.origin + Duration::from_millis(next.stamp_ms);
            let wake = match &mut last.progress {
                Progress::Proposed(committed) => {
                    let committed = matches!(committed.await, Ok(Ok(())));
                    last.progress = (if committed { Progress::Committed } else { Progress::Done })(Instant::now());
                    continue;
                }
                Progress::Committed(at) if !applied && now < *at + APPLY_TIMEOUT => *at + APPLY_TIMEOUT,
                Progress::Committed(_) => {
                    if applied {
                        account_for(core, &next);
                    }
                    last.progress = Progress::Done(now);
                    continue;
                }
                Progress::Done(at) if applied => wake_time(&next, stamped, *at, now),
                // A new leader refuses proposals until a quorum has confirmed it.
                Progress::Done(at) => *at + GAP_MIN,
            };
            if wake <= now {
                break;
            }
            tokio::select! { biased; _ = next_tick.changed() => {}, () = sleep_until(wake) => {} }
        }
        self.wanted = true;
    }
}

/// Takes note of what this leader's last tick has done, once.
fn account_for(core: &Core, tick: &NextTick) {
    core.write_budget.charge_applied(tick.added_bytes);
    if tick.expired_sessions > 0 {
        let node = core.parent.upgrade().filter(|_| core.config.is_partition());
        let diagnostics = node.as_ref().map_or(&core.diagnostics, |node| &node.diagnostics);
        diagnostics.expired_sessions.fetch_add(tick.expired_sessions, Ordering::Relaxed);
        tracing::warn!(
            "{}Sessions expired: {}. Their processes have died, paused or lost their connection, so their locks and \
             ephemeral keys are removed, and their jobs go to other workers.",
            core.config.of_group(),
            tick.expired_sessions
        );
    }
}

/// When to follow a tick that was `stamped` and `applied` at these times.
fn wake_time(next: &NextTick, stamped: Instant, applied: Instant, now: Instant) -> Instant {
    if next.backlog {
        return now;
    }
    let until = |deadline: u64, from: u64| Duration::from_millis(deadline.saturating_sub(from)).min(GAP_MAX);
    let deadline = (stamped + until(next.deadline_ms, next.clock_ms)).min(now + until(next.epoch_ms, wall_ms()));
    deadline.min(applied + TICK).max(stamped + GAP_MIN)
}
