//! Backup, restore and recover, for plans with a reducer, or with the key-value store and without owners.
//!
//! A restore or a recovery may lose writes, so it begins an era with fresh checkers and keys. The revision tracker
//! checks what must hold across eras.

use std::fs;
use std::path::PathBuf;

use quorate_engine::offline::Offline;
use quorate_engine::session::Consistency;
use quorate_engine::{Failure, recovery, snapshot};

use super::Step;
use super::revision_tracker::Marks;
use super::waiting::{TIMEOUT, send};
use crate::driver::Run;
use crate::invariants::Judge;
use crate::plan::{Shape, Starts, Who};

/// How long a cluster runs on before it is lost, so that it has used revisions which the next one cannot know, in ms.
const DOOMED_MS: u64 = 1_000;

/// A backup, and what it must contain.
#[derive(Clone)]
pub(super) struct Backup {
    pub file: PathBuf,
    marks: Marks,
}

impl Run<'_> {
    /// As `quorate backup`, which may fail while there are faults.
    pub(super) fn back_up(&mut self) -> Step {
        self.mark_every_group()?;
        self.agenda.frozen = false;
        let (source, marks) = self.until("progress", |run| {
            let via = run.any_server();
            let marks = run.operator.revision_tracker.marks.clone();
            Ok(run.save(via)?.map(|source| (source, marks)).map_err(|failure| format!("no backup succeeds: {failure}")))
        })?;
        let file = self.operator.fresh_path("backup");
        fs::copy(source, &file)?;
        self.operator.backup = Some(Backup { file, marks });
        Ok(())
    }

    /// Has `via` write the cluster's state to a file.
    fn save(&mut self, via: usize) -> Step<Result<PathBuf, Failure>> {
        let saved = if self.plan.partitioning.is_some() {
            let answer = self.answer(send(&self.hosts[via], |node| node.backup(TIMEOUT)))?;
            answer.map(|answer| String::from_utf8_lossy(&answer[size_of::<u64>()..]).into_owned().into())
        } else {
            let barrier = send(&self.hosts[via], |node| node.barrier(Consistency::Linearizable, TIMEOUT));
            if let Err(failure) = self.answer(barrier)? {
                return Ok(Err(failure));
            }
            self.answer(send(&self.hosts[via], |node| node.snapshot(TIMEOUT)))?.and_then(|_| {
                let all = snapshot::all_heads(&self.hosts[via].data_dir().join("group-0/snapshots"))?;
                let newest = all.into_iter().max_by_key(|one| one.head.index);
                newest.map(|one| one.head.file.path.clone()).ok_or_else(|| Failure::internal("There is no snapshot."))
            })
        };
        Ok(if self.hosts[via].is_up() { saved } else { Err(Failure::closed()) })
    }

    /// See [`crate::plan::Procedure::Restore`]. False without a backup.
    pub(super) fn restore(&mut self, extra: usize, starts: Starts) -> Step<bool> {
        let Some(backup) = self.operator.backup.clone() else { return Ok(false) };
        self.mark_every_group()?;
        let first = self.any_server();
        let servers = self.servers();
        servers.iter().try_for_each(|host| self.destroy(*host))?;
        self.next_era(first, backup.marks);
        self.hosts[first].offline(self.now, |dir| recovery::restore(&backup.file, dir, None))?;
        if extra > 0 {
            let others: Vec<usize> = servers.iter().copied().filter(|host| *host != first).take(extra).collect();
            self.restore_separately(first, &others)?;
        }
        self.rebuild_cluster(starts)?;
        Ok(true)
    }

    /// See [`crate::plan::Procedure::Recover`]. The survivor misses the last writes, or has uncommitted ones.
    pub(super) fn recover_from(&mut self, survivor: usize, starts: Starts) -> Step {
        self.mark_every_group()?;
        let marks = self.operator.revision_tracker.marks.clone();
        let last = self.shared.lock().judge.same.last();
        self.until("progress", |run| {
            let has_all = run.hosts[survivor].with(|life| life.state.index()) >= Some(last);
            Ok(has_all.then_some(()).ok_or_else(|| format!("node {survivor} does not catch up")))
        })?;
        self.part(Shape::Alone(Who::Exactly(survivor)), DOOMED_MS);
        self.pass(DOOMED_MS)?;
        self.servers().into_iter().filter(|host| *host != survivor).try_for_each(|host| self.destroy(host))?;
        let kill = self.rng.chance(50);
        self.stop(survivor, kill)?;
        self.next_era(survivor, marks);
        self.hosts[survivor].offline(self.now, |dir| {
            let offline = Offline::open(dir)?;
            recovery::recover(dir, &offline, &offline.log()?, true, None)
        })?;
        self.rebuild_cluster(starts)
    }

    /// Runs the final checks of the lost cluster. The next one starts from `first` and must have `marks`.
    pub(super) fn next_era(&mut self, first: usize, marks: Marks) {
        self.say(format_args!("bootstraps a new cluster from n{first}"));
        self.collect_marks();
        self.operator.revision_tracker.marks = marks;
        self.users.next_era(&mut self.report);
        self.clients.next_era();
        self.replicas = Default::default();
        self.hosts[first].config.join_only = false;
        self.reconfigure();
        self.next_rollout_era(first);
        let mut world = self.shared.lock();
        let old = std::mem::replace(&mut world.judge, Judge::new(self.plan));
        world.judge.note(old.verdict().cloned().map_or_else(|| old.acknowledged.at_end(&[], &old.once), Err));
        world.revisions.reached(0, old.same.last());
        world.revisions.next_era();
        self.report.elections += old.leaders.count();
    }

    fn rebuild_cluster(&mut self, starts: Starts) -> Step {
        self.start_all(&self.servers(), starts)?;
        self.await_health()?;
        self.mark_every_group()?;
        self.audit_marks()
    }
}
