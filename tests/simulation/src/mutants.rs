//! Tests the simulation itself: plants known defects in the engine, and runs seeds until an invariant fails.

use std::time::Duration;

use crate::liveness::{Flood, LastingFault};
use crate::plan::{CONNECTED, ELASTIC, Focus, LIVENESS, OPERATED, PARTITIONED, Plan, QUEUED, SPACE, UPGRADED};
#[cfg(feature = "planted")]
use crate::runner;

/// A defect, with the focus of plans that should find it.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    /// Its number in `quorate_engine::planted`.
    pub number: u8,
    /// Its description.
    pub name: &'static str,
    /// The focus of the plans.
    pub focus: Focus,
}

/// All defects. Two in five ordinary seeds have a focus, too, so they would find the same defects.
pub const ALL: &[Mutant] = &[
    Mutant { number: 1, name: "write acknowledged before it is synced", focus: Focus::PowerCuts },
    Mutant { number: 2, name: "vote not durable", focus: Focus::Elections },
    Mutant { number: 3, name: "vote and append are reordered", focus: Focus::Elections },
    Mutant { number: 4, name: "purge position not durable", focus: Focus::Snapshots },
    Mutant { number: 5, name: "half-done truncation leaves a hole", focus: Focus::Deposed },
    Mutant { number: 6, name: "a retry takes effect twice", focus: Focus::Deposed },
    Mutant { number: 7, name: "deposed leader answers reads", focus: Focus::Deposed },
    Mutant { number: 8, name: "snapshot with old membership", focus: Focus::Members },
    Mutant { number: 9, name: "commit without quorum", focus: Focus::Deposed },
    Mutant { number: 10, name: "older snapshot over newer state", focus: Focus::Snapshots },
    Mutant { number: 11, name: "purge before the snapshot is durable", focus: Focus::PowerCuts },
    Mutant { number: 12, name: "a wiped node votes under its old id", focus: Focus::Wipes },
    Mutant { number: 13, name: "ENOSPC swallowed", focus: Focus::Disks },
    Mutant { number: 14, name: "failed sync is retried and believed", focus: Focus::Disks },
    Mutant { number: 15, name: "damage counts as a torn write", focus: Focus::Damage },
    Mutant { number: 16, name: "directory not synced after a rename", focus: Focus::PowerCuts },
    Mutant { number: 17, name: "lease read after a pause", focus: Focus::Deposed },
    Mutant { number: 18, name: "snapshot without sessions", focus: Focus::Snapshots },
    Mutant { number: 19, name: "applied out of order", focus: Focus::PowerCuts },
    Mutant { number: 20, name: "two completions for one id", focus: Focus::PowerCuts },
    Mutant { number: 22, name: "a lease forgets a suspension", focus: Focus::Leases },
    Mutant { number: 24, name: "the state of one node diverges", focus: Focus::Snapshots },
    Mutant { number: 25, name: "a tick of an old term counts", focus: Focus::Expiry },
    Mutant { number: 26, name: "TTLs restart after an election", focus: Focus::Expiry },
    Mutant { number: 27, name: "a lock is released without its revision", focus: Focus::Expiry },
    Mutant { number: 28, name: "progress between two changes of one transaction", focus: Focus::Expiry },
    Mutant { number: 29, name: "a job that was taken still waits", focus: Focus::Expiry },
    Mutant { number: 30, name: "a page leaves out its first entry", focus: Focus::Expiry },
    Mutant { number: 31, name: "the shared WAL is not replayed", focus: Focus::Partitions },
    Mutant { number: 32, name: "a checkpoint does not sync the log files", focus: Focus::Partitions },
    Mutant { number: 33, name: "a partition keeps no outcome for a repeated command", focus: Focus::Partitions },
    Mutant {
        number: 34,
        name: "a command that is sent to a partition again takes effect again",
        focus: Focus::Partitions,
    },
    Mutant { number: 35, name: "a leaving replica is deleted before the move has ended", focus: Focus::Partitions },
    Mutant { number: 36, name: "a partition's leader reads without a barrier", focus: Focus::Partitions },
    Mutant { number: 37, name: "a local read goes back behind what its node has shown", focus: Focus::Partitions },
    Mutant { number: 38, name: "a watch of a partition skips a revision", focus: Focus::Partitions },
    Mutant { number: 39, name: "a copy continues alone", focus: Focus::Operator },
    Mutant { number: 40, name: "a restore reuses revisions", focus: Focus::Operator },
    Mutant { number: 41, name: "a job is delivered after its last attempt", focus: Focus::Queues },
    Mutant { number: 42, name: "a dead letter is dropped", focus: Focus::Queues },
    Mutant { number: 43, name: "a queue exceeds its limit", focus: Focus::Queues },
    Mutant { number: 44, name: "a tick is enqueued twice", focus: Focus::Queues },
    Mutant { number: 45, name: "trimming ignores a slow reader", focus: Focus::Queues },
    Mutant { number: 46, name: "ticks do not trim logs", focus: Focus::Queues },
    Mutant { number: 47, name: "a client's retry takes effect twice", focus: Focus::Clients },
    Mutant { number: 48, name: "a command of an expired registration takes effect", focus: Focus::Clients },
    Mutant { number: 49, name: "a client resends commands under a new registration", focus: Focus::Clients },
    Mutant { number: 50, name: "a client's watch resumes one revision late", focus: Focus::Clients },
    Mutant { number: 51, name: "a gateway accepts a client before it has caught up", focus: Focus::Clients },
    Mutant { number: 52, name: "a write's response overtakes its watch events", focus: Focus::Clients },
    Mutant { number: 53, name: "a sealed range is written", focus: Focus::Splits },
    Mutant { number: 54, name: "a sealed range is read", focus: Focus::Splits },
    Mutant { number: 55, name: "scans include keys that have moved", focus: Focus::Splits },
    Mutant { number: 56, name: "a split misses changes to copied keys", focus: Focus::Splits },
    Mutant { number: 57, name: "moved keys lose their expiry", focus: Focus::Splits },
    Mutant { number: 58, name: "a new partition restarts the clock", focus: Focus::Splits },
    Mutant { number: 59, name: "watches see a purge as deletions", focus: Focus::Splits },
    Mutant { number: 60, name: "a seal ignores intents", focus: Focus::Splits },
    Mutant { number: 61, name: "an intent locks nothing", focus: Focus::Splits },
    Mutant { number: 62, name: "a late decision commits", focus: Focus::Splits },
    Mutant { number: 63, name: "a snapshot lacks the intents", focus: Focus::Splits },
    Mutant { number: 64, name: "a new partition restarts its revisions", focus: Focus::Splits },
    Mutant { number: 65, name: "a new partition lacks the last changes", focus: Focus::Splits },
    Mutant { number: 66, name: "a cancelled split keeps its copy", focus: Focus::Splits },
    Mutant { number: 67, name: "moved keys are never purged", focus: Focus::Splits },
    Mutant { number: 68, name: "a command overtakes a queued one", focus: Focus::Splits },
    Mutant { number: 69, name: "a moved session is not renewed", focus: Focus::Splits },
    Mutant { number: 70, name: "a participant's guard is ignored", focus: Focus::Splits },
    Mutant { number: 71, name: "a commit record is deleted early", focus: Focus::Splits },
    Mutant { number: 72, name: "abandoned intents are never resolved", focus: Focus::Splits },
    Mutant { number: 73, name: "a read does not wait for intents", focus: Focus::Splits },
    Mutant { number: 74, name: "a watch leaves the parent before the seal", focus: Focus::Splits },
    Mutant { number: 75, name: "a watch joins a new partition late", focus: Focus::Splits },
    Mutant { number: 76, name: "a lock's new holder reads stale partitions", focus: Focus::Splits },
    Mutant { number: 77, name: "a backup is not of one moment", focus: Focus::Splits },
    Mutant { number: 78, name: "a recovered partition reuses revisions", focus: Focus::Splits },
    Mutant { number: 79, name: "a replica from before a recovery stays in use", focus: Focus::Splits },
    Mutant { number: 80, name: "a command overtakes one still at the parent", focus: Focus::Splits },
    Mutant { number: 81, name: "an unknown decision counts as an abort", focus: Focus::Splits },
    Mutant { number: 82, name: "a split is cancelled after its seal", focus: Focus::Splits },
    Mutant { number: 83, name: "a split drops client registrations", focus: Focus::Splits },
    Mutant { number: 84, name: "a new partition answers before watches arrive", focus: Focus::Splits },
    Mutant { number: 85, name: "a watch reports a position past the seal", focus: Focus::Splits },
    Mutant { number: 86, name: "a backup confirms a stale view", focus: Focus::Splits },
    Mutant { number: 87, name: "a waiter overtakes the holder of a lock", focus: Focus::Expiry },
    Mutant { number: 88, name: "a leader without a quorum blocks elections", focus: Focus::Liveness },
    Mutant { number: 89, name: "a leader with a full or stalled disk keeps leading", focus: Focus::Liveness },
    Mutant { number: 93, name: "a client's keepalives wait behind its data", focus: Focus::Liveness },
    Mutant { number: 94, name: "a numbered keepalive overtakes writes", focus: Focus::Liveness },
    Mutant { number: 96, name: "a TTL counts from the last tick", focus: Focus::Expiry },
    Mutant { number: 97, name: "a tick counts a whole outage", focus: Focus::Expiry },
    Mutant { number: 98, name: "sessions get no grace period", focus: Focus::Expiry },
    Mutant { number: 100, name: "no server relays around a broken link", focus: Focus::Liveness },
    Mutant { number: 101, name: "a slow leader keeps leading", focus: Focus::Liveness },
    Mutant { number: 102, name: "a congested link to the leader is not reported", focus: Focus::Liveness },
    Mutant { number: 103, name: "full disks take writes", focus: Focus::Space },
    Mutant { number: 104, name: "one small disk stops all writes", focus: Focus::Space },
    Mutant { number: 105, name: "two jobs with one key are ready", focus: Focus::Queues },
    Mutant { number: 106, name: "a key stays blocked", focus: Focus::Queues },
    Mutant { number: 107, name: "a busy key stays in front", focus: Focus::Queues },
    Mutant { number: 108, name: "a successor is dropped", focus: Focus::Queues },
    Mutant { number: 109, name: "a paused queue delivers jobs", focus: Focus::Queues },
    Mutant { number: 110, name: "a concurrency limit ignores held jobs", focus: Focus::Queues },
    Mutant { number: 111, name: "consumers are not woken", focus: Focus::Queues },
    Mutant { number: 112, name: "postponing uses an attempt", focus: Focus::Queues },
    Mutant { number: 113, name: "a job is skipped forever", focus: Focus::Queues },
    Mutant { number: 114, name: "a backoff ignores its cap", focus: Focus::Queues },
    Mutant { number: 115, name: "the jobs of an exclusive schedule overlap", focus: Focus::Queues },
    Mutant { number: 116, name: "a pipelined batch applies without its predecessor", focus: Focus::Clients },
    Mutant { number: 117, name: "a pipelined batch evicts earlier results", focus: Focus::Clients },
    Mutant { number: 118, name: "a client does not start over after a gap", focus: Focus::Clients },
    Mutant { number: 119, name: "old code applies a newer machine version", focus: Focus::Upgrades },
    Mutant { number: 120, name: "digests survive a migration", focus: Focus::Upgrades },
    Mutant { number: 121, name: "a new cluster takes no snapshot of its initial state", focus: Focus::Upgrades },
    Mutant { number: 122, name: "submissions precede the first machine version", focus: Focus::Upgrades },
    Mutant { number: 123, name: "the version rises without a dry run", focus: Focus::Upgrades },
    Mutant { number: 124, name: "a newcomer replays the log from its own initial state", focus: Focus::Upgrades },
    Mutant { number: 125, name: "a gateway's replica answers a get without a barrier", focus: Focus::Partitions },
    Mutant { number: 126, name: "founders start from different initial states", focus: Focus::Upgrades },
    Mutant { number: 127, name: "code without a migration applies a raise that had one", focus: Focus::Upgrades },
    Mutant { number: 130, name: "schedules enqueue jobs without room", focus: Focus::Space },
    Mutant { number: 131, name: "a split's copy counts towards the quota", focus: Focus::Space },
    Mutant { number: 132, name: "a partition returns to a slow server", focus: Focus::Liveness },
    Mutant { number: 133, name: "a leader never ends a failed transfer", focus: Focus::Members },
];

/// How a defect was found.
#[derive(Clone, Debug)]
pub struct Caught {
    /// The seed.
    pub seed: u64,
    /// The number of seeds run until then.
    pub after: u64,
    /// The violation.
    pub violation: String,
}

/// The plan of `seed` for finding `mutant`. Every second one is ordinary; with a range of seeds for its focus, all are.
pub fn plan(mutant: &Mutant, seed: u64) -> Plan {
    if mutant.number == 133 {
        return Plan::removed_successor(seed);
    }
    if mutant.focus == Focus::Partitions {
        return Plan::new(PARTITIONED.start - 1 + seed);
    }
    if mutant.focus == Focus::Operator {
        return Plan::new(OPERATED.start - 1 + seed);
    }
    if mutant.focus == Focus::Queues {
        return Plan::new(QUEUED.start - 1 + seed);
    }
    if mutant.focus == Focus::Clients {
        return Plan::new(CONNECTED.start - 1 + seed);
    }
    if mutant.focus == Focus::Splits {
        return Plan::new(ELASTIC.start - 1 + seed);
    }
    if mutant.focus == Focus::Upgrades {
        return Plan::new(UPGRADED.start - 1 + seed);
    }
    if mutant.focus == Focus::Space {
        return Plan::new(SPACE.start - 1 + seed);
    }
    if mutant.focus == Focus::Liveness {
        let mut plans = LIVENESS.map(Plan::new).filter(|plan| can_show(mutant.number, plan));
        return plans.nth(seed.saturating_sub(1) as usize).unwrap_or_else(|| Plan::new(LIVENESS.start));
    }
    if seed.is_multiple_of(2) { Plan::new(seed) } else { Plan::focused(seed, mutant.focus) }
}

/// Whether the liveness `plan` has no ordinary faults, and what the defect `number` needs.
fn can_show(number: u8, plan: &Plan) -> bool {
    let Some(liveness) = plan.liveness.as_ref().filter(|_| plan.faults.is_empty()) else { return false };
    let on_leader = if liveness.hits_leader { &liveness.faults[..] } else { &[] };
    match number {
        88 => plan.founders > 3 && on_leader == [LastingFault::ReachesOne],
        89 => plan.store.is_some() && matches!(on_leader, [LastingFault::StalledDisk | LastingFault::FullDisk]),
        93 => matches!(liveness.flood, Some(Flood::Upload | Flood::Download)),
        94 => liveness.flood == Some(Flood::Upload),
        100 => matches!(on_leader, [LastingFault::Bridged | LastingFault::OneWay]),
        101 => on_leader == [LastingFault::SlowLinks],
        102 => on_leader.contains(&LastingFault::SlowLinks) && liveness.flood == Some(Flood::Backlog),
        132 => plan.partitioning.is_some() && liveness.faults.contains(&LastingFault::SlowDisk),
        _ => true,
    }
}

/// Runs at most `budget` seeds with `mutant` planted, for at most `limit`. Fails as the file system does, without the
/// feature, and when the seed that caught the defect also fails without it.
#[cfg(feature = "planted")]
pub fn hunt(mutant: &Mutant, budget: u64, threads: usize, limit: Duration) -> std::io::Result<Option<Caught>> {
    use std::sync::atomic::{AtomicU64, Ordering};

    use parking_lot::Mutex;

    quorate_engine::planted::plant(mutant.number);
    let (next, caught) = (AtomicU64::new(1), Mutex::new(None::<Caught>));
    let (base, begun) = (runner::base(), std::time::Instant::now());
    let work = |thread: usize| -> std::io::Result<()> {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed > budget || caught.lock().is_some() || begun.elapsed() > limit {
                return Ok(());
            }
            let report = runner::run_one(&plan(mutant, seed), &base, &format!("{thread}-mutant"))?;
            if let Some(violation) = report.violation {
                let mut caught = caught.lock();
                if caught.as_ref().is_none_or(|first| seed < first.seed) {
                    *caught = Some(Caught { seed, after: seed, violation: violation.to_string() });
                }
            }
        }
    };
    let outcomes: Vec<std::io::Result<()>> = std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = (0..threads.max(1)).map(|number| scope.spawn(move || work(number))).collect();
        let lost = |_| Err(std::io::Error::other("a thread panicked"));
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(lost)).collect()
    });
    quorate_engine::planted::plant(0);
    let caught = caught.into_inner();
    if let Some(Caught { seed, .. }) = caught
        && mutant.number != 0
        && let Some(violation) = runner::run_one(&plan(mutant, seed), &base, "control")?.violation
    {
        let number = mutant.number;
        return Err(std::io::Error::other(format!(
            "Seed {seed} of defect {number} also fails without it: {violation}"
        )));
    }
    if base.exists() {
        std::fs::remove_dir_all(&base)?;
    }
    outcomes.into_iter().collect::<std::io::Result<Vec<()>>>()?;
    Ok(caught)
}

/// Without the feature no defects can be planted.
#[cfg(not(feature = "planted"))]
pub fn hunt(_: &Mutant, _: u64, _: usize, _: Duration) -> std::io::Result<Option<Caught>> {
    Err(std::io::Error::other(
        "This build has no planted defects. Use `make mutants`, or build with `--features planted`.",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_is_there_once() {
        assert!(ALL.is_sorted_by(|one, next| one.number < next.number));
        assert_eq!(plan(&ALL[0], 2), Plan::new(2));
        assert_ne!(plan(&ALL[0], 3), Plan::new(3));
    }
}
