//! Recovers partitions of the bank, and restores its backups.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_engine::partitions::RecoverFrom;
use quorate_engine::{Code, recovery};

use crate::driver::Run;
use crate::invariants::{Violation, ensure};
use crate::operator::Step;
use crate::operator::waiting::{TIMEOUT, send};
use crate::partitioned::settling::require;
use crate::plan::{Shape, Who};

/// The rounds of writes that the survivor of a partition misses.
const LOST_ROUNDS: usize = 4;

pub(super) struct Backup {
    file: PathBuf,
    /// Its start and end in the order of events.
    taken: Range<u64>,
    /// The phase of the split at its start.
    phase: &'static str,
}

pub(super) type Backups = Arc<Mutex<Vec<Backup>>>;

impl Run<'_> {
    /// Takes a backup in the background. It may fail while there are faults.
    pub(super) fn begin_backup(&mut self, phase: &'static str) {
        // Until a server knows of the first split, its snapshot is its backup.
        let knows = |host: &&crate::host::Host| {
            host.with(|life| life.node.split_status().is_some() || !life.node.partitions().is_empty()) == Some(true)
        };
        let hosts: Vec<_> = self.hosts.iter().filter(knows).collect();
        if let Some(via) = self.rng.pick(&hosts).map(|host| host.index) {
            self.begin_backup_on(via, phase);
        }
    }

    pub(super) fn begin_backup_on(&mut self, via: usize, phase: &'static str) {
        let file = self.operator.fresh_path("backup");
        let call = self.shared.lock().stamp();
        let host = &self.hosts[via];
        let answer = send(host, |node| node.backup(TIMEOUT));
        let shared = self.shared.clone();
        let backups = self.operator.elastic.backups.clone();
        let calm = self.plan.bank.is_some_and(|bank| bank.calm);
        host.spawn(async move {
            let Ok(outcome) = answer.await else { return };
            let world = &mut *shared.lock();
            world.note("operator", format_args!("ends backup {call}: {:?}", outcome.as_ref().err()));
            let holds = match outcome {
                Ok(answer) => fs::copy(&*String::from_utf8_lossy(&answer[size_of::<u64>()..]), &file)
                    .map(|_| backups.lock().push(Backup { file, taken: call..world.stamp(), phase }))
                    .map_err(|error| Violation::new("progress", format!("a backup cannot be read: {error}"))),
                Err(failure) => {
                    world.bank.count("backup failed");
                    ensure(!calm, "progress", || format!("a backup failed without a fault: {failure}"))
                }
            };
            world.judge.note(holds);
        });
    }

    /// The task of each running backup shares the list.
    pub(super) fn is_backing_up(&self) -> bool {
        Arc::strong_count(&self.operator.elastic.backups) > 1
    }

    /// Restores each backup on one server, which must complete or abandon the splits and transactions in it.
    pub(super) fn restore_backups(&mut self) -> Step {
        let backups = std::mem::take(&mut *self.operator.elastic.backups.lock());
        for Backup { file, taken, phase } in backups {
            self.applications.drain(..).for_each(|mut application| application.kill(&self.network, false));
            self.servers().into_iter().try_for_each(|host| self.destroy(host))?;
            self.agenda.present = [0].into();
            self.next_era(0, Default::default());
            self.hosts[0].offline(self.now, |dir| recovery::restore(&file, dir, None))?;
            self.release(0)?;
            self.on_any_teller(|teller| teller.audit(Some(taken.clone())))?;
            self.await_cleanup()?;
            self.on_any_teller(|teller| teller.audit(Some(taken.clone())))?;
            self.probe_everywhere()?;
            self.count_case(format!("restored a backup taken while {phase}"));
        }
        Ok(())
    }

    /// Stops all servers of a partition but one that lags, recovers what has lost its quorum, and lets them return.
    pub(super) fn lose_quorum(&mut self) -> Step {
        let partitions = self.until("progress", |run| {
            let all = run.partition_statuses();
            let moving = all.iter().any(|one| one.joining.len() + one.leaving.len() > 0);
            Ok(require(!moving, || format!("the partitions keep moving: {all:?}")).map(|()| all))
        })?;
        let Some(chosen) = self.rng.pick(&partitions) else { return Ok(()) };
        let mut lost = self.servers();
        lost.retain(|host| chosen.servers.contains(&self.hosts[*host].name));
        let Some(survivor) = lost.pop().filter(|_| 2 * lost.len() < self.servers().len()) else { return Ok(()) };
        if lost.len() > 1 {
            self.write_without(survivor, lost[0])?;
        }
        lost.iter().try_for_each(|host| self.stop(*host, true))?;
        self.mend()?;
        for partition in &partitions {
            let gone = lost.iter().filter(|host| partition.servers.contains(&self.hosts[**host].name)).count();
            if 2 * gone >= partition.servers.len() {
                self.recover_partition(partition.number)?;
            }
        }
        self.probe_everywhere()?;
        lost.iter().try_for_each(|host| self.release(*host))?;
        self.probe_everywhere()?;
        self.until("one_cluster", |run| {
            Ok(partitions.iter().try_for_each(|partition| {
                let mut groups: Vec<_> = run.replicas_of(partition.number).values().map(|seen| seen.cluster).collect();
                groups.dedup();
                require(groups.len() == 1, || format!("a replica from before the recovery runs: {partition:?}"))
            }))
        })
    }

    fn write_without(&mut self, survivor: usize, writer: usize) -> Step {
        self.part(Shape::Alone(Who::Exactly(survivor)), u32::MAX.into());
        for teller in self.tellers().iter().filter(|teller| teller.endpoint == writer).cycle().take(LOST_ROUNDS) {
            self.until("progress", |run| run.attempt(teller, teller.clone().probe()))?;
        }
        self.count_case("recovery that loses writes");
        Ok(())
    }

    fn recover_partition(&mut self, number: u16) -> Step {
        self.replicas.recover(number);
        // A recovery is refused while there is a leader. Any refusal after that is a defect.
        self.until("progress", |run| {
            Ok(require(run.leader_of(number).is_none(), || format!("p{number} keeps a leader without a quorum")))
        })?;
        self.until("progress", |run| {
            let via = run.any_server();
            let from = RecoverFrom::BestSurvivor;
            let answer = send(&run.hosts[via], |node| node.recover_partition(number, from, None, 4 * TIMEOUT));
            let outcome = run.answer(answer)?;
            run.say(format_args!("recovers p{number} through n{via}: {outcome:?}"));
            match outcome {
                Ok(_) => Ok(Ok(())),
                Err(failure) if failure.code == Code::Unavailable => Ok(Err(failure.message)),
                Err(failure) => Err(failure.into()),
            }
        })?;
        self.count_case("partition recovered");
        Ok(())
    }
}
