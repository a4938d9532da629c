//! The phase between a plan's ordinary faults and its recovery.

use std::io;

use super::Liveness;
use super::faults::FOREVER_MS;
use super::probes::Probes;
use super::waits::{BOUND, Service};
use crate::driver::Run;
use crate::invariants::{Violation, ensure};

/// The length of the phase in election timeouts: enough for a session to expire, and for elections to repeat.
const LENGTH: u64 = 30;
/// Elections after the bound. A slow disk may reach the engine's limit at any time, so there may be one.
const LATE_ELECTIONS: u64 = 1;

impl Run<'_> {
    /// Requires a healthy majority to serve while the faults of all other servers last.
    pub(crate) fn check_liveness(&mut self, liveness: &Liveness) -> io::Result<()> {
        let probes = Probes::new(self.shared.clone(), self.plan.election_ms);
        probes.waits.lock().now = self.now;
        // Ordinary faults may end any session, so only without them must a session from before survive.
        let calm = self.plan.faults.is_empty();
        if calm {
            self.hosts.iter().for_each(|host| probes.start(Service::Session, host, host.index));
            self.finish_rounds(&probes, &(0..self.hosts.len()).collect::<Vec<_>>())?;
        }
        let mut faulty = self.order_hosts(liveness.hits_leader);
        let healthy = faulty.split_off(liveness.faults.len());
        self.heal_only(&healthy)?;
        for (host, fault) in faulty.into_iter().zip(&liveness.faults) {
            self.afflict(host, *fault, healthy[0])?;
        }
        let services = [Service::Write, Service::Read, Service::Watch, Service::Expiry, Service::Lock, Service::Job];
        for (place, host) in healthy.iter().enumerate() {
            for service in services.into_iter().chain((!calm).then_some(Service::Session)) {
                probes.start(service, &self.hosts[*host], healthy[(place + 1) % healthy.len()]);
            }
        }
        self.serve(&probes, &healthy)?;
        probes.stop();
        self.restore_bandwidth();
        Ok(())
    }

    /// All hosts in random order, with the leader first or last.
    fn order_hosts(&mut self, leader_first: bool) -> Vec<usize> {
        let leader = self.agenda.leader();
        let mut hosts: Vec<usize> = (0..self.hosts.len()).collect();
        hosts.sort_by_cached_key(|host| ((Some(*host) == leader) != leader_first, self.rng.next_u64()));
        hosts
    }

    /// Ends the faults of the `healthy` servers and of the links between them, and makes all others permanent.
    fn heal_only(&mut self, healthy: &[usize]) -> io::Result<()> {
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

    fn serve(&mut self, probes: &Probes, healthy: &[usize]) -> io::Result<()> {
        let (begun, election_ms) = (self.now, self.plan.election_ms);
        while self.holds() && self.now < begun + BOUND * election_ms {
            self.step_probes(probes, healthy)?;
        }
        let settled = self.shared.lock().judge.leaders.count();
        while self.holds() && self.now < begun + LENGTH * election_ms {
            self.step_probes(probes, healthy)?;
        }
        self.finish_rounds(probes, healthy)?;
        if self.holds() {
            self.report.outage = Some(probes.waits.lock().outage * 10 / election_ms);
        }
        let judge = &mut self.shared.lock().judge;
        let late = judge.leaders.count() - settled;
        let what = || format!("{late} leaders were elected more than {BOUND} election timeouts after {begun} ms");
        judge.note(ensure(late <= LATE_ELECTIONS, "settles", what));
        Ok(())
    }

    /// Runs until the rounds that have begun are finished, or late.
    fn finish_rounds(&mut self, probes: &Probes, healthy: &[usize]) -> io::Result<()> {
        let next = self.now + 1;
        while self.holds() && !probes.waits.lock().are_done(healthy, next) {
            self.step_probes(probes, healthy)?;
        }
        Ok(())
    }

    fn step_probes(&mut self, probes: &Probes, healthy: &[usize]) -> io::Result<()> {
        self.tick(true)?;
        let mut waits = probes.waits.lock();
        waits.now = self.now;
        if let Err(Violation { invariant, what }) = waits.judge(healthy, self.plan.election_ms) {
            let what = format!("{what}; healthy: {healthy:?}, leader: {:?}", self.agenda.leader());
            self.shared.lock().judge.note(Err(Violation::new(invariant, what)));
        }
        Ok(())
    }
}
