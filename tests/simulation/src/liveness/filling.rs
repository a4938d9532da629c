//! Runaway writers use up the cluster's space during a plan's faults. It must go on serving, and get out again.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use quorate_engine::NodeConfig;

use super::indirect::TICK_BYTES;
use super::probe::{Probe, Probes};
use super::quota::QuotaBounds;
use super::runaway::{self, Runaway};
use super::waits::{FLOOD_MS, Group, Id, Promise, Service, User};
use crate::driver::Run;
use crate::invariants::{Violation, ensure};
use crate::partitioned::settling::require;

const RESERVE_BYTES: u64 = 64 << 10;
/// The size of the other disks, in small ones.
const LARGE: u64 = 16;
/// Enough for the probes, which cannot enqueue any.
const JOBS: usize = 100;
/// What a record takes besides its value.
const RECORD_BYTES: usize = 64;
/// The time between two checks of a quota, in ms.
const QUOTA_CHECK_MS: u64 = 100;

/// What runs out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scarce {
    /// All disks are small.
    Disks,
    /// All but the disk of this host are small.
    OtherDisks(usize),
    /// Every server has a quota of a fifth of a small disk.
    Quota,
    /// The disk of this host is small.
    OneDisk(usize),
}

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filling {
    /// What runs out.
    pub scarce: Scarce,
    /// The size of a small disk.
    pub disk_bytes: u64,
    /// The size of the writers' values.
    pub value_bytes: usize,
    /// The writes that each writer has in flight.
    pub pipelined: usize,
    /// A host on which another program fills the disk after the writers have stopped.
    pub filled_late: Option<usize>,
}

impl Filling {
    /// The size of the disk of `host`.
    pub(crate) fn capacity(&self, host: usize) -> u64 {
        let is_small = match self.scarce {
            Scarce::Disks => true,
            Scarce::OtherDisks(large) => host != large,
            Scarce::Quota => false,
            Scarce::OneDisk(small) => host == small,
        };
        self.disk_bytes * if is_small { 1 } else { LARGE }
    }

    /// Whether a partition is split while there is no room. Full disks have none for the copy.
    pub(crate) fn splits(&self) -> bool {
        self.scarce == Scarce::Quota
    }

    pub(crate) fn configure(&self, config: &mut NodeConfig) {
        (config.disk_reserve_bytes, config.compaction_reserve) = (Some(RESERVE_BYTES), true);
        config.quota_bytes = (self.scarce == Scarce::Quota).then_some(self.disk_bytes / 5);
    }
}

fn flood(user: User) -> Id {
    Id { service: Service::Flood, user, group: Group::Root }
}

impl Run<'_> {
    /// See the module.
    pub(crate) fn fill_and_recover(&mut self, filling: Filling) -> io::Result<()> {
        let runaway = Runaway { filling, groups: self.store_groups(), outcomes: Arc::default() };
        let promise = self.promise_beside(filling);
        let probes = self.new_probes();
        let operator = flood(User::Member(promise.servers[0]));
        self.agenda.frozen = true;
        self.start_probe(&probes, operator, |probe| probe.enqueue_jobs(JOBS));
        self.finish_rounds(&probes, &promise)?;
        self.agenda.frozen = false;

        self.fill(&runaway, &probes, &promise)?;
        let promise = self.promise_beside(filling);
        if let Scarce::OneDisk(_) = filling.scarce {
            self.start_probes(&probes, &promise);
        } else {
            self.start_probes_without_room(&probes, &promise);
        }
        if filling.scarce == Scarce::Quota {
            let writes =
                self.writers(&promise.servers).len() * filling.pipelined * self.plan.partitions().count().max(1);
            let in_flight_bytes = (writes * (filling.value_bytes + RECORD_BYTES)) as u64 + TICK_BYTES;
            *probes.quota.lock() = Some(QuotaBounds::new(in_flight_bytes));
        }
        if let Some(host) = filling.filled_late {
            self.hosts[host].disk.set_capacity(0);
        }
        self.serve(&probes, &promise)?;
        probes.stop();
        self.report.probes.insert("refused write", runaway.outcomes.lock().refused.len() as u64);

        let promise = self.promise_beside(filling);
        let Some(operator) = promise.servers.first().map(|host| flood(User::Member(*host))) else { return Ok(()) };
        let probes = self.new_probes();
        let full = self.free_bytes();
        let deleted = runaway.bytes();
        self.shared.lock().note("all", format_args!("deleting {deleted} bytes; free: {full:?}"));
        self.start_probe(&probes, operator, |probe| runaway.clone().clean_up(probe));
        self.finish_rounds(&probes, &promise)?;
        for user in self.writers(&promise.servers) {
            for group in self.store_groups() {
                let id = Id { service: Service::Write, user, group };
                self.start_probe(&probes, id, |probe| probe.use_store(user, Vec::new()));
            }
        }
        self.finish_rounds(&probes, &promise)?;
        probes.stop();
        self.await_space(&full, deleted)
    }

    /// A server whose disk runs over is out of service, since its last resorts need a real disk. [`Run::check_disks`]
    /// allows that only for a minority.
    fn promise_beside(&self, filling: Filling) -> Promise {
        let serves = |host: &usize| filling.scarce != Scarce::OneDisk(*host) && !self.ran_over(*host);
        self.promise((0..self.hosts.len()).filter(serves).collect())
    }

    /// Writes during the faults, and then until every writer is refused or the one small disk has run over.
    fn fill(&mut self, runaway: &Runaway, probes: &Probes, promise: &Promise) -> io::Result<()> {
        let all: Vec<usize> = (0..self.hosts.len()).collect();
        let mut started = BTreeSet::new();
        let users = self.writers(&all);
        let mut step = |run: &mut Self| {
            for user in users.iter().copied() {
                let life = match user {
                    User::Member(host) => run.hosts[host].life.as_ref().map(|life| life.number),
                    User::Client(application) => run.applications[application].client().map(|_| 0),
                };
                if life.is_some() && started.insert((user, life)) {
                    run.spawn_probe(probes, flood(user), |probe| runaway.clone().write(probe));
                }
            }
            run.step_probes(probes, promise)
        };
        runaway.outcomes.lock().churning = true;
        while self.holds() && self.now < self.plan.duration_ms + self.agenda.delay {
            step(self)?;
        }
        self.heal_only(&all)?;
        runaway.outcomes.lock().churning = false;
        runaway.outcomes.lock().refusals.clear();
        let is_refused = |user: &User| runaway.outcomes.lock().refusals.contains_key(user);
        let is_full = |run: &Self| match runaway.filling.scarce {
            Scarce::OneDisk(_) => runaway.exceeds_disk(),
            _ => run.writers(&run.promise_beside(runaway.filling).servers).iter().all(is_refused),
        };
        let until = self.now + FLOOD_MS;
        while self.holds() && !is_full(self) {
            step(self)?;
            if self.now > until {
                let bytes = runaway.bytes();
                let refusals = runaway.outcomes.lock().refusals.clone();
                let what = format!("the writers have added {bytes} bytes, with these refusals: {refusals:?}");
                self.shared.lock().judge.note(Err(Violation::new("room", what)));
            }
        }
        Ok(())
    }

    /// Starts the probes for all that must work while writes are refused.
    fn start_probes_without_room(&self, probes: &Probes, promise: &Promise) {
        // After a violation, nothing is promised.
        if promise.servers.is_empty() {
            return;
        }
        let users = self.writers(&promise.servers);
        for user in users.iter().copied() {
            let id = |service, group| Id { service, user, group };
            for group in self.store_groups() {
                self.start_probe(probes, id(Service::Read, group), |probe| probe.use_store(user, Vec::new()));
                self.start_probe(probes, id(Service::Write, group), Probe::keep_deleting);
            }
            self.start_probe(probes, id(Service::Lock, Group::Root), |probe| probe.use_store(user, Vec::new()));
            self.start_probe(probes, id(Service::Job, Group::Root), Probe::keep_working);
        }
        let holder = users[self.plan.seed as usize % users.len()];
        self.start_probe(probes, Id { service: Service::Session, ..flood(holder) }, Probe::keep_lock);
        self.start_probe(probes, Id { service: Service::DeadLetter, ..flood(holder) }, Probe::keep_failing);
        let Some(life) = promise.servers.first().and_then(|host| self.hosts[*host].life.as_ref()) else { return };
        let splits = self.plan.filling().is_some_and(|filling| filling.splits());
        let last = self.plan.partitions().last().filter(|_| splits);
        let split_key = last.map(|number| runaway::key(Group::Partition(number), ""));
        let id = Id { service: Service::Operation, ..flood(User::Member(promise.servers[0])) };
        self.start_probe(probes, id, |probe| probe.operate(life.node.clone(), split_key));
    }

    pub(super) fn check_quota(&self, probes: &Probes) {
        if let Some(bounds) = probes.quota.lock().as_mut().filter(|_| self.now % QUOTA_CHECK_MS < self.plan.tick_ms) {
            let holds = bounds.judge(self.now, &Vec::from_iter(self.hosts.iter().map(|host| host.report())));
            self.shared.lock().judge.note(holds);
        }
    }

    fn free_bytes(&self) -> Vec<u64> {
        self.hosts.iter().map(|host| host.disk.free_bytes().ok().flatten().unwrap_or(0)).collect()
    }

    fn ran_over(&self, host: usize) -> bool {
        self.hosts[host].disk.harm().no_space > 0
    }

    /// Returns the hosts whose disks have run over, which must be a minority.
    pub(super) fn check_disks(&self) -> Vec<usize> {
        let over: Vec<usize> = (0..self.hosts.len()).filter(|host| self.ran_over(*host)).collect();
        let what = || format!("the disks of {over:?} have run out of space");
        self.shared.lock().judge.note(ensure(2 * over.len() < self.hosts.len(), "room", what));
        over
    }

    /// Waits until the disks that had `full` bytes free have got back half of what was `deleted`. Those that ran over
    /// are enlarged instead, because a server's last resorts need a real disk.
    fn await_space(&mut self, full: &[u64], deleted: u64) -> io::Result<()> {
        self.await_that(100, |run| {
            let free = run.free_bytes();
            let has_room = |host: usize| run.ran_over(host) || free[host] >= full[host] + deleted / 2;
            require((0..free.len()).all(has_room), || {
                format!("deleting {deleted} bytes left {free:?} of {full:?} free")
            })
        })?;
        self.check_disks();
        for host in 0..self.hosts.len() {
            if self.ran_over(host) {
                self.count("disk ran over");
                self.hosts[host].disk.set_capacity(u64::from(u32::MAX));
            }
        }
        Ok(())
    }
}
