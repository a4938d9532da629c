//! Keeps the history for `history_retention_ms`, as far as disk and memory allow.
//!
//! The history begins with the newest snapshot that is at least that old. Under pressure it loses one snapshot at a
//! time, which leaves room for an export. When the disk runs short all of it goes, before any write is refused.

use std::future::pending;
use std::time::Duration;

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_base::runtime::chance::wall_ms;
use quorate_base::runtime::durable::blocking;
use quorate_raft::raft_types::LogId;
use tokio::time::Instant;

use crate::node::apply::history::Source;
use crate::node::core::Core;
use crate::node::history::log::{Base, RetainedLog};
use crate::node::monitoring::state::problems::Problem;

const LOOK: Duration = Duration::from_millis(250);
/// How long it takes until deleted files show in the free space.
const SETTLE: Duration = Duration::from_secs(7);
/// The same while the space is short, and sampled more often.
const EXPORT_ENDED: Duration = Duration::from_millis(1500);
/// What an export and the other writers may add between two samples of the free space.
const MARGIN_BYTES_MAX: u64 = 64 << 20;
/// raft-engine indexes every retained entry in memory, at about 50 bytes each.
const ENTRIES_MAX: u64 = 4_000_000;

/// How much an export may write. It stops early enough not to cost the history that it reads.
pub fn spare_bytes(core: &Core) -> u64 {
    // Without a reserve, the server is never short.
    let spare = core.space.spare_bytes().min(core.space.free_bytes().unwrap_or(u64::MAX));
    spare.saturating_sub((core.space.reserve_bytes() / 4).min(MARGIN_BYTES_MAX))
}

/// The size of an export's temporary copy of so many `bytes` of data.
fn copy_bytes(bytes: u64) -> u64 {
    bytes + bytes / 4
}

/// Why a node keeps no history.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    Partitions,
    Disk,
}

#[derive(Default)]
struct Retention {
    obstacle: Option<Obstacle>,
    /// The log's first entry and the newest snapshot, as of `bases`.
    seen: Option<(u64, Option<LogId>)>,
    bases: Vec<Base>,
    /// The [`Base::next`] from which the directory retains.
    from: u64,
    /// When the free space was last about to grow by itself.
    unsettled: Option<Instant>,
    /// When an export last had files.
    exported: Option<Instant>,
}

/// Runs until dropped.
pub async fn run(core: &Core) {
    // Only a store refuses writes for lack of space, so only its `keep_history` yields to them.
    let yields = core.config.keep_history > 0 && core.is_store() && !core.config.pins_history();
    if core.config.history_retention_ms == 0 && !yields {
        return pending().await;
    }
    let mut retention = Retention::default();
    loop {
        aligned::tick(LOOK).await;
        if let Err(failure) = retention.look(core).await {
            // The log is closed, or the disk fails; both are reported elsewhere.
            tracing::debug!("The history was not checked: {failure}");
        }
    }
}

impl Retention {
    async fn look(&mut self, core: &Core) -> Result<(), Failure> {
        let timed = core.config.history_retention_ms > 0;
        let partitioned = timed && (core.is_partitioned() || core.config.partitions.is_some());
        if core.snapshots.directory().has_scratch() {
            self.exported = Some(Instant::now());
        }
        // An export gives up its files first, which may be enough.
        let short = core.space.is_short() && self.exported.is_none_or(|at| at.elapsed() >= EXPORT_ENDED);
        let obstacle = short.then_some(Obstacle::Disk).or(partitioned.then_some(Obstacle::Partitions));
        if obstacle != self.obstacle {
            self.yield_to(core, obstacle, timed && !partitioned).await?;
        }
        if !timed || partitioned {
            *core.diagnostics.history.lock() = None;
            core.problems.clear(Problem::Export);
            return Ok(());
        }
        self.survey(core).await?;
        if obstacle.is_none() {
            self.advance(core).await?;
        }
        self.check_export(core);
        Ok(())
    }

    /// Reports, before anyone needs it, that an export of the latest state would not fit.
    fn check_export(&self, core: &Core) {
        // Temporary files say nothing about the space that an export would find.
        let Some(latest) = core.space.assessment().filter(|latest| !latest.sample.compacting) else { return };
        let own_bytes = core.applier.progress.borrow().data_bytes.unwrap_or(latest.sample.data_bytes);
        let copy = copy_bytes(own_bytes.max(self.bases.last().map_or(0, |base| base.bytes)));
        if spare_bytes(core) > copy || !core.is_store() {
            return core.problems.clear(Problem::Export);
        }
        let message = format!(
            "This server could not undo a wrong delete: an export of its history needs about {} MiB of disk space \
             beyond the reserve. Enlarge the volume, or delete data.",
            copy.div_ceil(1 << 20).max(1)
        );
        core.problems.update(Problem::Export, Failure::new(Code::NoSpace, message));
    }

    /// Drops the history for `obstacle`, or without one starts to keep it again.
    async fn yield_to(&mut self, core: &Core, obstacle: Option<Obstacle>, timed: bool) -> Result<(), Failure> {
        let commands = if obstacle == Some(Obstacle::Disk) { 0 } else { core.config.keep_history };
        let directory = core.snapshots.directory();
        let from = (timed && obstacle.is_none()).then_some(0);
        blocking(move || {
            directory.keeping(commands).retain(from);
            Ok(())
        })
        .await?;
        *self = Retention { obstacle, ..Retention::default() };
        let group = core.config.of_group();
        match obstacle {
            Some(Obstacle::Partitions) => tracing::info!("{group}A partitioned store retains no history."),
            Some(Obstacle::Disk) => {
                core.snapshots.reclaim_log(core.applier.progress.borrow().snapshot_log_id, true);
                let line = "Dropped the history early, because the disk is short of space. None is retained until \
                            there is room again.";
                if let Some(line) = core.problems.said.line("history", line.into()) {
                    tracing::warn!("{group}{line}");
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Updates `bases` and the status.
    async fn survey(&mut self, core: &Core) -> Result<(), Failure> {
        let log = RetainedLog::of(core)?;
        let seen = Some((log.begins(), core.applier.progress.borrow().snapshot_log_id));
        if seen != self.seen {
            let (bases, oldest) = blocking(move || {
                let bases: Vec<Base> = log.bases()?.into_iter().map(|(base, _)| base).collect();
                log.state_of(&bases[0]).map(|oldest| (bases, oldest))
            })
            .await?;
            (self.seen, self.bases) = (seen, bases);
            *core.diagnostics.history.lock() = Some(oldest);
        }
        Ok(())
    }

    /// Lets go of what has expired, or else of one more base under pressure.
    async fn advance(&mut self, core: &Core) -> Result<(), Failure> {
        // Temporary files must not displace the history, least of all those of an export that reads it.
        let compacting = core.space.assessment().is_some_and(|latest| latest.sample.compacting);
        if compacting || core.snapshots.directory().has_scratch() {
            self.unsettled = Some(Instant::now());
        }
        let horizon = wall_ms().saturating_sub(core.config.history_retention_ms);
        let expired = self.bases.iter().rposition(|base| base.written_ms <= horizon).unwrap_or(0);
        let retained = self.bases.iter().position(|base| base.next >= self.from).unwrap_or(0);
        let kept = &self.bases[expired.max(retained)..];
        let pressure = self.pressure(core, kept);
        let Some(&base) = kept.get(usize::from(pressure.is_some())).filter(|base| base.next != self.from) else {
            return Ok(());
        };
        let directory = core.snapshots.directory();
        blocking(move || {
            directory.retain(Some(base.next));
            Ok(())
        })
        .await?;
        (self.from, self.seen) = (base.next, None);
        if let Some(reason) = pressure {
            self.unsettled = Some(Instant::now());
            core.snapshots.reclaim_log(core.applier.progress.borrow().snapshot_log_id, true);
            let group = core.config.of_group();
            let revision = base.revision;
            tracing::warn!("{group}Dropped the history before revision {revision} early, because {reason}.");
        }
        Ok(())
    }

    /// Why the first of the bases `kept` must go early, if it must and can.
    fn pressure(&self, core: &Core, kept: &[Base]) -> Option<&'static str> {
        let [first, _, ..] = kept else { return None };
        if core.applier.progress.borrow().next_log_index.saturating_sub(first.next) > ENTRIES_MAX {
            return Some("its log has too many entries to index in memory");
        }
        let copy = kept.iter().map(|base| copy_bytes(base.bytes)).max().unwrap_or(0);
        let tight = spare_bytes(core) <= copy && self.unsettled.is_none_or(|at| at.elapsed() >= SETTLE);
        tight.then_some("the disk is filling up. Enlarge the volume, or retain less")
    }
}
