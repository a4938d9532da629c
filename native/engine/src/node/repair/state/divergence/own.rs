//! The digests of this node's own state, and when to take one: rarely enough that it costs less than a hundredth of one
//! processor.
//!
//! Under load, a node takes a digest when the leader's time, which every batch carries, passes a multiple of its
//! period. A period is ten seconds times a power of two, so nodes with different periods still share some indexes. When
//! writing stops, every node takes one more.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::cluster_version::BASELINE;
use quorate_base::machine::Digested;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{DIGESTS_KEPT, Digest, Report};

const PERIOD_MS: u64 = 10_000;
const PERIOD_DOUBLINGS_MAX: u32 = 16;
/// The shortest period, in multiples of the time that the last digest took.
const PERIOD_COSTS: u32 = 200;
/// The shortest time between two digests at the end of a period, in the same unit: replaying a log passes periods
/// quickly.
const REST_COSTS: u32 = 100;
/// After this long without writes, a digest is taken.
const QUIET: Duration = Duration::from_secs(1);
/// The same, in multiples of the time that the last digest took: in short pauses, nodes would take expensive digests of
/// states that no other node shares.
const QUIET_COSTS: u32 = 20;

/// The time of the last batch, as its leader stamped it.
#[derive(Debug, Default)]
pub struct BatchClock(Option<u64>);

impl BatchClock {
    /// Whether a multiple of `period_ms` lies between the batch before and the one of `time_ms`. All nodes that have
    /// seen both agree, even if the time goes back between two leaders.
    pub fn passes(&mut self, time_ms: u64, period_ms: u64) -> bool {
        let before = self.0.replace(time_ms);
        before.is_some_and(|before| time_ms / period_ms > before / period_ms)
    }
}

struct State {
    /// By index, ascending.
    taken: Vec<Digest>,
    /// By log index, ascending.
    positions: Vec<Digest>,
    /// The indexes of those in `taken` that depend on the application's code, ascending.
    code_dependent: Vec<u64>,
    /// See [`Report::cluster_version`].
    cluster_version: u16,
    /// The effective machine version of them all.
    machine_version: u32,
    /// See [`Report::copied_at`].
    copied_at: u64,
    /// Counts the changes of `taken` and `positions`.
    version: u64,
    /// Counts how often the state was replaced, so that late digests of a former state are ignored.
    generation: u64,
    /// The last index that a digest was asked for.
    asked: Option<u64>,
    /// When the last digest was started, and the last one at the end of a period: a digest in between must not make
    /// this node skip an index that the others share.
    begun: Option<Instant>,
    met: Option<Instant>,
    cost: Duration,
    /// The time that all digests took.
    spent: Duration,
}

/// This node's recent digests and their schedule.
pub struct Own {
    state: Mutex<State>,
    period_ms: AtomicU64,
    /// Notified when there is a new digest.
    pub news: Notify,
}

impl Default for Own {
    fn default() -> Own {
        let cost = Duration::ZERO;
        let spent = Duration::ZERO;
        let state = State {
            taken: Vec::new(),
            positions: Vec::new(),
            code_dependent: Vec::new(),
            cluster_version: 0,
            machine_version: 0,
            copied_at: 0,
            version: 0,
            generation: 0,
            asked: None,
            begun: None,
            met: None,
            cost,
            spent,
        };
        Own { state: Mutex::new(state), period_ms: AtomicU64::new(PERIOD_MS), news: Notify::new() }
    }
}

impl State {
    fn forget(&mut self) {
        self.code_dependent.clear();
        self.taken.clear();
        self.positions.clear();
        self.version += 1;
        self.generation += 1;
    }

    fn is_due(&self, index: u64, ends_period: bool) -> bool {
        let (last, costs) = if ends_period { (self.met, REST_COSTS) } else { (self.begun, PERIOD_COSTS) };
        index > 0 && self.asked != Some(index) && last.is_none_or(|last| last.elapsed() >= self.cost * costs)
    }
}

impl Own {
    /// The period, in milliseconds of the leader's time.
    pub fn period_ms(&self) -> u64 {
        self.period_ms.load(Ordering::Relaxed)
    }

    /// How long all digests took so far.
    pub fn spent(&self) -> Duration {
        self.state.lock().spent
    }

    /// Whether to take a digest at `index`, where the state has been for the time `quiet`.
    pub fn is_due_in_quiet(&self, index: u64, quiet: Duration) -> bool {
        let state = self.state.lock();
        quiet >= QUIET.max(state.cost * QUIET_COSTS) && state.is_due(index, false)
    }

    /// Starts a digest at `index`, and returns the callback for its result; `None` if none is due.
    pub fn begin(self: &Arc<Own>, index: u64, ends_period: bool) -> Option<Digested> {
        let mut state = self.state.lock();
        if !state.is_due(index, ends_period) {
            return None;
        }
        let now = Some(Instant::now());
        (state.asked, state.begun) = (Some(index), now);
        if ends_period {
            state.met = now;
        }
        let own = self.clone();
        let generation = state.generation;
        Some(Box::new(move |hash, took| own.enter(generation, Digest { index, hash }, took)))
    }

    fn enter(&self, generation: u64, digest: Digest, took: Duration) {
        let mut state = self.state.lock();
        state.spent += took;
        if generation != state.generation {
            return;
        }
        state.cost = took;
        self.period_ms.store(period_ms(took), Ordering::Relaxed);
        push(&mut state.taken, digest);
        state.version += 1;
        drop(state);
        self.news.notify_one();
    }

    /// Records that the log entries before `next_log_index` led to `index`.
    pub fn reached(&self, next_log_index: u64, index: u64) {
        let mut state = self.state.lock();
        let position = Digest { index: next_log_index, hash: index };
        if state.positions.last() != Some(&position) {
            push(&mut state.positions, position);
            state.version += 1;
        }
    }

    /// Notes that the digest of `index`, which is about to arrive, depends on the application's code.
    pub fn mark_code_dependent(&self, index: u64) {
        let mut state = self.state.lock();
        let oldest = state.taken.first().map_or(index, |digest| digest.index);
        state.code_dependent.retain(|marked| (oldest..index).contains(marked));
        state.code_dependent.push(index);
    }

    /// Notes that the state is about to be replaced by another member's as of `index`.
    pub fn note_copy(&self, index: u64) {
        self.state.lock().copied_at = index;
        self.news.notify_one();
    }

    /// See [`Report::copied_at`].
    pub fn copied_at(&self) -> u64 {
        self.state.lock().copied_at
    }

    /// Drops all digests, since the state was replaced or migrated. It has `machine_version` now.
    pub fn forget_for(&self, machine_version: u32) {
        let mut state = self.state.lock();
        state.machine_version = machine_version;
        state.forget();
        state.asked = None;
    }

    /// Drops all digests if `cluster_version` has new rules for them. The last index is not asked for again: the host
    /// may still be hashing it by the old rules, and its answer would not say so.
    pub fn follow_cluster_version(&self, cluster_version: u16) {
        let mut state = self.state.lock();
        if cluster_version > BASELINE.max(state.cluster_version) {
            state.cluster_version = cluster_version;
            state.forget();
        }
    }

    /// The newest digests and positions, and a number that changes whenever they do.
    pub fn report(&self) -> (Report, u64) {
        let state = self.state.lock();
        let report = Report {
            digests: state.taken.clone(),
            positions: state.positions.clone(),
            machine_version: state.machine_version,
            code_dependent: state.code_dependent.clone(),
            copied_at: state.copied_at,
            cluster_version: state.cluster_version,
            code_version: 0,
        };
        (report, state.version)
    }
}

fn push(newest: &mut Vec<Digest>, digest: Digest) {
    // A reopened machine may be behind for a while.
    newest.retain(|older| older.index < digest.index);
    newest.drain(..(newest.len() + 1).saturating_sub(DIGESTS_KEPT));
    newest.push(digest);
}

/// The period for digests that take `cost`.
fn period_ms(cost: Duration) -> u64 {
    let least = (cost * PERIOD_COSTS).as_millis();
    let fits = |doublings: &u32| u128::from(PERIOD_MS << doublings) >= least;
    PERIOD_MS << (0..PERIOD_DOUBLINGS_MAX).find(fits).unwrap_or(PERIOD_DOUBLINGS_MAX)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_period_passes_only_where_the_shorter_does_and_time_that_goes_back_passes_nothing() {
        let times = [9_999, 10_000, 10_001, 35_000, 12_000, 19_999, 20_000, 80_500];
        let passed = |period| {
            let mut clock = BatchClock::default();
            times.map(|time| clock.passes(time, period))
        };
        assert_eq!(passed(10_000), [false, true, false, true, false, false, true, true]);
        assert_eq!(passed(20_000), [false, false, false, true, false, false, true, true]);
        let mut late = BatchClock::default();
        assert!(!late.passes(80_500, 10_000), "the batch before the first one is not known");
    }

    #[test]
    fn a_digest_that_takes_long_is_taken_seldom() {
        let periods = [0, 50, 51, 100, 60_000].map(|ms| period_ms(Duration::from_millis(ms)));
        assert_eq!(periods, [10_000, 10_000, 20_000, 20_000, 20_480_000]);
        let own = Arc::new(Own::default());
        let hour = Duration::from_secs(3600);
        own.begin(7, false).unwrap()(1, hour);
        assert!(own.begin(8, false).is_none() && !own.is_due_in_quiet(8, hour));
        own.begin(9, true).unwrap()(1, hour);
        assert!(own.begin(10, true).is_none());
        assert_eq!(own.report().0.digests, [7, 9].map(|index| Digest { index, hash: 1 }));
        assert_eq!(own.spent(), 2 * hour);
    }

    #[test]
    fn the_newest_are_kept_and_none_of_a_state_that_was_replaced() {
        let own = Arc::new(Own::default());
        assert!(own.begin(0, true).is_none());
        (1..=20).for_each(|index| own.begin(index, true).unwrap()(index, Duration::ZERO));
        assert!(own.begin(20, true).is_none(), "again of the same index");
        assert!(own.report().0.digests.iter().map(|digest| digest.index).eq(5..=20));
        own.begin(9, true).unwrap()(0, Duration::ZERO);
        assert!(own.report().0.digests.iter().map(|digest| digest.index).eq(5..=9));
        let late = own.begin(10, true).unwrap();
        own.forget_for(0);
        late(0, Duration::ZERO);
        assert!(own.report().0.digests.is_empty());
        assert!(own.is_due_in_quiet(10, QUIET));
    }
}
