//! After the faults, partitions must converge, be balanced and work on every node, without restarts.

use std::collections::BTreeSet;
use std::io;

use quorate_engine::partitions::PartitionStatus;

use super::operations::{self, Operation};
use super::users::start_of;
use crate::driver::Run;
use crate::invariants::Violation;
use crate::plan::Who;

/// The time limit of each step, in ms.
const BOUND_MS: u64 = 60_000;
/// The intervals between checks and between operator requests, in ms.
const POLL_INTERVAL_MS: u64 = 100;
const ORDER_MS: u64 = 1_000;

/// What is still missing, if anything is.
type Reached = Result<(), String>;

pub(crate) fn require(holds: bool, missing: impl FnOnce() -> String) -> Reached {
    if holds { Ok(()) } else { Err(missing()) }
}

/// The engine's shortest probation, in election timeouts. One may begin just as a lasting fault ends, and the partition
/// returns to its preferred leader only afterwards.
const PROBATION: u64 = 60;

impl Run<'_> {
    /// See the module.
    pub(crate) fn settle_partitions(&mut self) -> io::Result<()> {
        let (Some(_), Some(store)) = (self.plan.partitioning, self.plan.store) else { return Ok(()) };
        let probation_ms = if self.plan.liveness.is_some() { PROBATION * self.plan.election_ms } else { 0 };
        self.await_within(BOUND_MS + probation_ms, ORDER_MS, Run::rests)?;
        self.everywhere(Operation::PutEphemeral)?;
        // The liveness mode has already outlasted its sessions.
        let outlasted = self.now + if self.plan.liveness.is_some() { 0 } else { store.session_ms * 3 / 2 };
        self.everywhere(Operation::Add(0))?;
        self.everywhere(Operation::Get(quorate_engine::session::Consistency::Linearizable))?;
        self.everywhere(Operation::Audit)?;
        self.await_that(POLL_INTERVAL_MS, |run| require(run.now >= outlasted, String::new))?;
        self.everywhere(Operation::ScanEphemeral)?;
        self.await_that(ORDER_MS, |run| run.only_the_running_live())
    }

    pub(crate) fn await_that(&mut self, every_ms: u64, reached: impl FnMut(&mut Self) -> Reached) -> io::Result<()> {
        self.await_within(BOUND_MS, every_ms, reached)
    }

    fn await_within(
        &mut self,
        bound_ms: u64,
        every_ms: u64,
        mut reached: impl FnMut(&mut Self) -> Reached,
    ) -> io::Result<()> {
        let until = self.now + bound_ms;
        while self.holds()
            && let Err(missing) = reached(self)
        {
            if self.now > until {
                self.shared.lock().judge.note(Err(Violation::new("progress", format!("after the faults, {missing}"))));
            }
            let next = self.now + every_ms;
            while self.now < next {
                self.tick(false)?;
            }
        }
        Ok(())
    }

    /// Has `operation` succeed in every partition on every node, once all earlier calls there are answered.
    fn everywhere(&mut self, operation: Operation) -> io::Result<()> {
        let since = self.shared.lock().stamp();
        self.await_that(POLL_INTERVAL_MS, |run| {
            let mut reached = Ok(());
            for (partition, ledger) in &run.users.ledgers {
                let lacks = |on: &_| ledger.lock().succeeded.get(on).is_none_or(|id| *id < since);
                for on in run.hosts.iter().filter_map(start_of).filter(lacks) {
                    reached = Err(format!("{operation:?} does not succeed in partition {partition} on node {}", on.0));
                    if run.users.open(on, *partition) == 0 {
                        run.users.call(&run.hosts[on.0], *partition, operation);
                    }
                }
            }
            reached
        })
    }

    fn only_the_running_live(&self) -> Reached {
        self.users.ledgers.iter().try_for_each(|(partition, ledger)| {
            let running =
                self.hosts.iter().filter_map(start_of).map(|on| operations::alive(*partition, self.users.era, on));
            let running: BTreeSet<_> = running.collect();
            let ephemeral = ledger.lock().ephemeral.clone();
            require(ephemeral == running, || format!("the keys of sessions are {ephemeral:?}, not {running:?}"))
                .inspect_err(|_| {
                    self.users.call(&self.hosts[self.who(Who::Any(0))], *partition, Operation::ScanEphemeral)
                })
        })
    }

    /// Adds drained servers back and unpins partitions, once those operations have completed.
    fn rests(&mut self) -> Reached {
        let leader = self.agenda.leader().ok_or("the cluster has no leader")?;
        let seen = self.hosts[leader].with(|life| (life.node.report(), life.node.inspect(), life.node.partitions()));
        let (status, own, all) = seen.ok_or("the leader is down")?;
        all.iter().try_for_each(|partition| self.has_arrived(partition))?;
        require(status.placement.is_some_and(|placement| placement.draining.is_empty()), || {
            format!("a server still drains: {all:?}")
        })?;
        let votes =
            |host: &usize| own.members.iter().any(|(_, one, votes)| *votes && one.name == self.plan.name(*host));
        if let Some(host) = self.agenda.present.iter().copied().find(|host| !votes(host)) {
            if self.agenda.taken_out.contains(&host) {
                self.readmit(host);
            }
            return Err(format!("node {host} has no vote"));
        }
        let pinned = all.iter().filter(|one| one.pinned && self.move_to(leader, one.number, Vec::new())).count();
        require(pinned == 0, || "a partition stays pinned".into())?;
        all.iter().try_for_each(|partition| self.is_nowhere_else(partition))?;
        require(self.is_even(&all), || format!("the partitions are not spread evenly: {all:?}"))
    }

    fn has_arrived(&self, partition: &PartitionStatus) -> Reached {
        let PartitionStatus { servers, joining, leaving, problems, leader, .. } = partition;
        let still = joining.len() + leaving.len() + problems.len() == 0;
        require(still && leader.is_some() && leader.as_ref() == servers.first(), || format!("{partition:?} stays so"))?;
        let mut replicas = self.replicas_of(partition.number);
        replicas.retain(|host, _| servers.contains(&self.hosts[*host].name));
        let voters: BTreeSet<_> =
            replicas.iter().map(|(host, seen)| (seen.node, &self.hosts[*host].address, true)).collect();
        replicas.values().try_for_each(|seen| {
            let members: BTreeSet<_> =
                seen.members.iter().map(|(id, one, votes)| (*id, &one.address, *votes)).collect();
            require(members == voters, || format!("{partition:?} has the members {:?}", seen.members))
        })
    }

    fn is_nowhere_else(&self, partition: &PartitionStatus) -> Reached {
        let number = partition.number;
        let mut others = self.hosts.iter().filter(|host| !partition.servers.contains(&host.name));
        others.try_for_each(|host| {
            require(!super::directory(host.data_dir(), number).exists(), || {
                format!("{} keeps partition {number}", host.name)
            })
        })
    }

    fn is_even(&self, all: &[PartitionStatus]) -> bool {
        let replicas =
            self.plan.partitioning.map_or(0, |partitioning| partitioning.replicas).min(self.agenda.present.len());
        let even_in_first = |places: usize| {
            let has = |one: &PartitionStatus, host: usize| one.servers[..places].contains(&self.hosts[host].name);
            let loads = self.agenda.present.iter().map(|host| all.iter().filter(|one| has(one, *host)).count());
            loads.clone().max() <= loads.min().map(|least| least + 1)
        };
        all.iter().all(|one| one.servers.len() == replicas) && even_in_first(replicas) && even_in_first(1)
    }
}
