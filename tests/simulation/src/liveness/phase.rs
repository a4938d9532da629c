//! The phase between a plan's ordinary faults and its recovery.

use std::collections::BTreeMap;
use std::io;

use super::Liveness;
use super::faults::FOREVER_MS;
use super::probe::Probes;
use super::waits::{BOUND, Group, Id, Promise, Service, User};
use crate::driver::Run;
use crate::host::Host;
use crate::invariants::{Violation, ensure};
use crate::partitioned::settling::require;

/// The length of the phase in election timeouts: enough for a session to expire, and for elections to repeat.
const LENGTH: u64 = 30;
/// Elections after the bound. A slow disk may reach the engine's limit at any time, so there may be one.
const LATE_ELECTIONS: u64 = 1;
/// The longest time for which transactions run before a partition fails, in ms.
const ENTANGLE_MS: u64 = 500;
/// How long a leader must have been in office before its timers are punctual, in ms.
const STEADY_MS: u64 = 2_500;
/// Every partition must have had a command by this time, in ms.
const FIRST_COMMANDS_MS: u64 = 60_000;

impl Run<'_> {
    /// Postpones the plan until the cluster has formed. Only when all founders have answered does it get its version.
    pub(crate) fn await_formation(&mut self) -> io::Result<()> {
        while self.holds() && self.now < self.plan.formed_ms() {
            self.tick(true)?;
        }
        self.agenda.frozen = true;
        // A partition's voters are known only after its first command, so the users have to keep writing.
        let have_voters = |run: &Self| run.plan.partitions().all(|partition| !run.voters_of(partition).is_empty());
        while self.holds() && self.now < FIRST_COMMANDS_MS && !have_voters(self) {
            self.tick(true)?;
        }
        self.await_that(100, |run| {
            let is_current = |host: &Host| {
                let groups = (0..run.plan.groups).map(Some).chain([None]);
                let lowest = host.with(|life| groups.map(|group| life.member(group).0.report().cluster_version).min());
                lowest.flatten() == Some(host.config.cluster_version)
            };
            require(have_voters(run) && run.hosts.iter().all(is_current), || "the cluster does not form".into())
        })?;
        self.agenda.frozen = false;
        Ok(())
    }

    /// Requires a healthy majority to serve while the faults of all other servers last.
    pub(crate) fn check_liveness(&mut self, liveness: &Liveness) -> io::Result<()> {
        let probes = self.new_probes();
        let everything = self.promise((0..self.hosts.len()).collect());
        // Ordinary faults may end any session, so only without them must a session from before survive.
        let calm = self.plan.faults.is_empty();
        if calm {
            self.start_sessions(&probes, &everything.servers);
            self.finish_rounds(&probes, &everything)?;
        }
        if let Some(partition) = liveness.partition {
            self.start_entangling(&probes, &everything.servers, partition);
            let until = self.now + self.rng.below(ENTANGLE_MS);
            while self.holds() && self.now < until {
                self.step_probes(&probes, &everything)?;
            }
        }
        let mut faulty = self.order_hosts(liveness);
        let promise = self.promise(faulty.split_off(liveness.faults.len()));
        self.count_cases(&promise, &faulty);
        self.heal_only(&promise.servers)?;
        let mut able = promise.servers.clone();
        for (host, fault) in faulty.into_iter().zip(&liveness.faults) {
            self.afflict(host, *fault, promise.servers[0])?;
            able.extend(fault.is_bypassed().then_some(host));
        }
        if !calm {
            self.start_sessions(&probes, &promise.servers);
        }
        self.start_probes(&probes, &promise);
        if let Some(flood) = liveness.flood {
            self.start_flood(&probes, flood, promise.servers[0]);
        }
        self.serve(&probes, &promise)?;
        if liveness.stability && self.holds() {
            self.check_stability(&probes, &promise, &able)?;
        }
        probes.stop();
        self.restore_bandwidth();
        Ok(())
    }

    pub(super) fn new_probes(&self) -> Probes {
        let probes = Probes::new(self.shared.clone(), self.plan.election_ms);
        probes.waits.lock().now = self.now;
        probes
    }

    /// What must work if these `servers` are healthy.
    pub(super) fn promise(&self, servers: Vec<usize>) -> Promise {
        let has_majority = |partition: &u16| {
            let voters = self.voters_of(*partition);
            2 * voters.iter().filter(|host| servers.contains(host)).count() > voters.len()
        };
        let partitions = self.plan.partitions().filter(has_majority).map(Group::Partition);
        let groups = [Group::Root].into_iter().chain(partitions).chain((0..self.plan.groups).map(Group::Named));
        let groups = groups.collect();
        let has_clients = self.plan.fleet.is_some();
        Promise { election_ms: self.plan.election_ms, servers, groups, has_clients }
    }

    /// All hosts, in the order in which they get faults. Gateways come early, so that clients have to leave them.
    fn order_hosts(&mut self, liveness: &Liveness) -> Vec<usize> {
        let leader = self.agenda.leader();
        let gateways = self.gateways();
        let voters = liveness.partition.map(|partition| self.voters_of(partition)).unwrap_or_default();
        let mut hosts: Vec<usize> = (0..self.hosts.len()).collect();
        hosts.sort_by_cached_key(|host| {
            let is_spared = (Some(*host) == leader) != liveness.hits_leader;
            (!voters.contains(host), is_spared, !gateways.contains(host), self.rng.next_u64())
        });
        hosts
    }

    fn gateways(&self) -> Vec<usize> {
        (0..self.applications.len()).filter_map(|application| self.gateway_of(application)).collect()
    }

    pub(super) fn gateway_of(&self, application: usize) -> Option<usize> {
        let name = self.applications[application].client()?.gateway()?;
        self.hosts.iter().position(|host| host.name == name)
    }

    fn count_cases(&mut self, promise: &Promise, faulty: &[usize]) {
        if self.gateways().iter().any(|gateway| faulty.contains(gateway)) {
            self.count("lasting: at a client's gateway");
        }
        if self.plan.partitions().any(|partition| !promise.groups.contains(&Group::Partition(partition))) {
            self.count("lasting: in a partition's majority");
        }
    }

    /// Counts a fault for the summary.
    pub(super) fn count(&mut self, name: &'static str) {
        *self.report.faults.entry(name).or_default() += 1;
    }

    /// Ends the faults of the `healthy` servers and of the links between them, and makes all others permanent.
    pub(super) fn heal_only(&mut self, healthy: &[usize]) -> io::Result<()> {
        self.shared.lock().note("all", format_args!("{healthy:?} are healthy from now on"));
        let is_outside = |(from, to): &(usize, usize)| !healthy.contains(from) || !healthy.contains(to);
        let blocked = self.agenda.parts.values().flatten().copied().filter(is_outside).collect();
        self.agenda.stop();
        self.block_for(blocked, FOREVER_MS);
        self.network.set_weather(self.plan.weather);
        let now = self.now;
        self.hosts.iter_mut().filter(|host| host.paused_until > now).for_each(|host| host.pause(now, FOREVER_MS));
        for host in healthy {
            self.mend_host(*host);
            self.start(*host)?;
        }
        Ok(())
    }

    pub(super) fn serve(&mut self, probes: &Probes, promise: &Promise) -> io::Result<()> {
        let begun = self.now;
        let election_ms = self.plan.election_ms;
        while self.holds() && self.now < begun + BOUND * election_ms {
            self.step_probes(probes, promise)?;
        }
        let settled: BTreeMap<Group, u64> = promise.groups.iter().map(|one| (*one, self.elections(*one))).collect();
        let end = begun + LENGTH * election_ms;
        let mut elections = settled.clone();
        let has_healthy_leader =
            |group: &&Group| self.leader_in(**group).is_some_and(|it| promise.servers.contains(&it));
        let steady = promise.groups.iter().filter(has_healthy_leader).map(|group| (*group, self.now + STEADY_MS));
        probes.waits.lock().steady = steady.collect();
        while self.holds() && (self.now < end || !probes.waits.lock().are_done(promise, end)) {
            self.step_probes(probes, promise)?;
            for (group, count) in &mut elections {
                if std::mem::replace(count, self.elections(*group)) != *count {
                    probes.waits.lock().steady.remove(group);
                }
            }
        }
        if self.holds() {
            let waits = probes.waits.lock();
            self.report.outage = Some(waits.outage(promise) * 10 / election_ms);
            waits.served(promise).for_each(|id| *self.report.probes.entry(case(id)).or_default() += 1);
        }
        for (group, count) in elections {
            let late = count - settled[&group];
            let what = || format!("{group:?} elected {late} leaders more than {BOUND} T after {begun} ms");
            self.shared.lock().judge.note(ensure(late <= LATE_ELECTIONS, "settles", what));
        }
        Ok(())
    }

    /// The number of terms in which `group` has had a leader.
    pub(super) fn elections(&self, group: Group) -> u64 {
        match group {
            Group::Root => self.shared.lock().judge.leaders.count(),
            Group::Partition(partition) => self.replicas.elections(partition),
            Group::Named(group) => self.besides[group].shared.lock().judge.leaders.count(),
        }
    }

    /// The leader of a group of the store.
    pub(super) fn leader_in(&self, group: Group) -> Option<usize> {
        match group {
            Group::Root => self.agenda.leader(),
            Group::Partition(partition) => self.leader_of(partition),
            Group::Named(_) => None,
        }
    }

    /// Runs until the rounds that have begun are finished, or late.
    pub(super) fn finish_rounds(&mut self, probes: &Probes, promise: &Promise) -> io::Result<()> {
        let next = self.now + 1;
        while self.holds() && !probes.waits.lock().are_done(promise, next) {
            self.step_probes(probes, promise)?;
        }
        Ok(())
    }

    pub(super) fn step_probes(&mut self, probes: &Probes, promise: &Promise) -> io::Result<()> {
        self.tick(true)?;
        let out_of_service = if self.plan.filling().is_some() { self.check_disks() } else { Vec::new() };
        self.check_quota(probes);
        let mut waits = probes.waits.lock();
        (waits.now, waits.out_of_service) = (self.now, out_of_service);
        if let Err(Violation { invariant, what }) = waits.judge(promise) {
            let leaders: Vec<_> = promise.groups.iter().map(|group| (group, self.leader_in(*group))).collect();
            let healthy = &promise.servers;
            let gateways = self.gateways();
            let what = format!("{what}; healthy: {healthy:?}, leaders: {leaders:?}, gateways: {gateways:?}");
            self.shared.lock().judge.note(Err(Violation::new(invariant, what)));
        }
        Ok(())
    }
}

/// The kind of a probe, for the summary.
fn case(id: &Id) -> &'static str {
    match (id.service, id.user, id.group) {
        (Service::Flood, ..) => "flood",
        (Service::DeadLetter, ..) => "dead letter",
        (Service::Operation, ..) => "backup",
        (Service::Transaction, ..) => "across partitions",
        (_, User::Member(_), Group::Root) => "member",
        (_, User::Member(_), Group::Partition(_)) => "member, partition",
        (_, User::Member(_), Group::Named(_)) => "member, named group",
        (_, User::Client(_), Group::Partition(_)) => "client, partition",
        (_, User::Client(_), _) => "client",
    }
}
