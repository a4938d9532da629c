//! Judges this replica's fitness by its pending log sync, its pending apply, and their failures.
//!
//! It asks nothing of openraft's core, which blocks on a stalled disk. A state machine in the JVM is not judged here,
//! or garbage collections would cause elections. Nor is free space, because the disks of a cluster fill together.

use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use tokio::time::Instant;

use crate::node::core::Core;
use crate::node::leadership::state::health::Fitness;
use crate::node::monitoring::state::problems::Problem;

/// An operation that takes this many election timeouts is stalled.
const STALL_TIMEOUTS: u32 = 3;
/// However short the election timeout is, a busy disk may take a second.
const STALL_MIN: Duration = Duration::from_secs(2);
/// Ordinary hiccups do not get shorter with the election timeout.
const PERIOD_MIN: Duration = Duration::from_millis(500);
/// A delay counts against a replica for this many periods.
const DELAY_PERIODS: u32 = 4;

/// The unit in which disks and links are judged: the election timeout, but at least 500 ms.
pub fn period(core: &Core) -> Duration {
    Duration::from_millis(core.config.election_timeout_ms).max(PERIOD_MIN)
}

/// The age of the log sync in progress.
pub fn pending_sync(core: &Core) -> Duration {
    core.applier.log.lock().as_ref().map_or(Duration::ZERO, |log| log.pending_sync())
}

/// The age of the native state machine's operation in progress.
pub fn pending_apply(core: &Core) -> Duration {
    if core.host.is_some() { Duration::ZERO } else { core.applier.queue.busy.elapsed() }
}

/// Changes whenever the state machine or its store gets something done.
fn apply_progress(core: &Core) -> u64 {
    let stored = core.reader.as_ref().map_or(0, |store| store.parts_written());
    core.applier.progress.borrow().next_log_index + stored
}

fn is_failing(core: &Core) -> bool {
    core.problems.has(Problem::Consensus) || core.host.is_none() && core.problems.has(Problem::Machine)
}

/// Runs until dropped.
pub async fn run(core: &Core) {
    let timeout = Duration::from_millis(core.config.election_timeout_ms);
    let mut judge = Judge::new((timeout * STALL_TIMEOUTS).max(STALL_MIN));
    let mut paused = false;
    let mut applying = Applying { progress: apply_progress(core), moved_after: Instant::now() };
    loop {
        let slept = Instant::now();
        let due = aligned::next(timeout / 2);
        tokio::time::sleep_until(due).await;
        let pending = pending_sync(core).max(pending_apply(core));
        core.health.note_delay(pending.max(due.elapsed()), period(core) * DELAY_PERIODS);
        // After a pause of the whole process, the workers get a moment to finish what they had begun.
        paused = !paused && slept.elapsed() > timeout;
        if paused {
            continue;
        }
        let stalled_apply = applying.stalled_for(pending_apply(core), apply_progress(core), slept, Instant::now());
        let pending = pending_sync(core).max(stalled_apply);
        core.health.set(judge.fitness(pending, is_failing(core), Instant::now()));
        // A failure has its own, more precise report.
        report(core, pending >= judge.limit && !is_failing(core));
    }
}

/// The problem has no duration in it, so that it is recorded once.
fn report(core: &Core, stalled: bool) {
    let group = core.config.of_group();
    let name = &core.config.name;
    if stalled {
        let full = pending_apply(core) > pending_sync(core)
            && core.reader.as_ref().is_some_and(|store| store.lack_of_room().is_some());
        let message = match full {
            true => format!("The disk of {name} is full, so its store takes no more writes. Free space on it."),
            false => format!("The disk of {name} is stalled or overloaded. Check it, or replace the server."),
        };
        // A disk that was full takes a moment to write what has waited.
        if core.problems.of(Problem::Stall).is_some_and(|known| !full || known.message == message) {
            return;
        }
        if let Some(line) = core.problems.said.line_about("stall", &message, format!("{message} {}", age(core))) {
            tracing::warn!("{group}{line}");
        }
        core.problems.set(Problem::Stall, Failure::new(Code::Unavailable, message));
    } else if core.problems.has(Problem::Stall) {
        core.problems.clear(Problem::Stall);
        if let Some(line) = core.problems.said.line("stall", format!("The disk of {name} is no longer stalled.")) {
            tracing::info!("{group}{line}");
        }
    }
}

fn age(core: &Core) -> String {
    let sync = pending_sync(core);
    let apply = pending_apply(core);
    let what = if sync >= apply { "A log sync" } else { "Applying committed writes" };
    format!("{what} has been pending for {} s.", sync.max(apply).as_secs())
}

/// What the status adds to the problems of `core`: the age of its stall, or else a stall in one of its node's groups.
pub fn describe(core: &Core) -> Option<String> {
    if core.problems.has(Problem::Stall) {
        return Some(age(core));
    }
    let groups = if core.config.group.is_none() { core.groups.all() } else { Vec::new() };
    groups.iter().find_map(|group| {
        let stall = group.problems.of(Problem::Stall)?;
        Some(format!("{}{} {}", group.config.of_group(), stall.message, age(group)))
    })
}

/// Tells a stalled state machine from one that works through a backlog, or waits for a store that is still writing.
struct Applying {
    progress: u64,
    /// The last progress was made after this.
    moved_after: Instant,
}

impl Applying {
    /// The part of a `pending` operation without progress. `progress` was last looked at no earlier than `looked`.
    fn stalled_for(&mut self, pending: Duration, progress: u64, looked: Instant, now: Instant) -> Duration {
        if std::mem::replace(&mut self.progress, progress) != progress {
            self.moved_after = looked;
        }
        pending.min(now - self.moved_after)
    }
}

struct Judge {
    /// How long a stall or a series of failures must last.
    limit: Duration,
    /// The cool-down after slow operations. When all disks are slow, it keeps a replica from looking fit between two.
    doubtful_until: Option<Instant>,
    /// The first and the last of a series of failures. A full disk seems to recover with each retry.
    failures: Option<(Instant, Instant)>,
}

impl Judge {
    fn new(limit: Duration) -> Judge {
        Judge { limit, doubtful_until: None, failures: None }
    }

    fn fitness(&mut self, pending: Duration, failing: bool, now: Instant) -> Fitness {
        if pending >= self.limit / 2 {
            self.doubtful_until = self.doubtful_until.max(Some(now + pending.min(self.limit) * 2));
        }
        self.failures = self.failures.filter(|(_, last)| now < *last + self.limit);
        if failing {
            self.failures = Some((self.failures.map_or(now, |(first, _)| first), now));
        }
        if pending >= self.limit || self.failures.is_some_and(|(first, last)| last >= first + self.limit) {
            Fitness::Unfit
        } else if self.failures.is_some() || self.doubtful_until > Some(now) {
            Fitness::Doubtful
        } else {
            Fitness::Fit
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_pressure_is_no_stall_for_as_long_as_there_is_progress() {
        let begun = Instant::now();
        let second = Duration::from_secs(1);
        let mut applying = Applying { progress: 0, moved_after: begun };
        let mut judge = Judge::new(second * 4);
        let mut fitness = Vec::new();
        for elapsed in 1..=24 {
            let now = begun + second * elapsed;
            let stalled = applying.stalled_for(second * elapsed, elapsed.min(20).into(), now - second, now);
            fitness.push(judge.fitness(stalled, false, now));
        }
        assert_eq!(fitness[..20], [Fitness::Fit; 20]);
        assert_eq!(fitness[20..], [Fitness::Doubtful, Fitness::Doubtful, Fitness::Unfit, Fitness::Unfit]);
    }
}
