//! The phase after the faults: every node must recover and acknowledge a write within a time limit, without a restart.

use std::collections::BTreeSet;

use quorate_engine::kv::SessionId;
use quorate_engine::{Code, Failure};

use crate::driver::Run;
use crate::host::Host;
use crate::invariants::{Holds, Violation};
use crate::named_groups::NamedGroup;
use crate::queues::model::Model;
use crate::state::State;

/// The time limit: a number of ms, plus a number of election timeouts.
const BOUND_MS: u64 = 30_000;
const BOUND_ELECTIONS: u64 = 20;
/// Interval between attempts to add a removed host again, in ms.
const READMIT_MS: u64 = 2_000;

/// Whether `problem` is that of a node that does not trust its files.
pub(crate) fn is_refusal(problem: &str) -> bool {
    ["is damaged", "start the node empty", "Move the data directory"].iter().any(|said| problem.contains(said))
}

impl Run<'_> {
    /// Ends all faults and waits until every node has made progress.
    pub(crate) fn recover(&mut self) -> std::io::Result<()> {
        self.mend()?;
        let begun = self.now;
        let until = begun + BOUND_MS + BOUND_ELECTIONS * self.plan.election_ms;
        let hosts: Vec<usize> = self.agenda.present.iter().copied().collect();
        self.progress.expect(hosts.iter().copied(), until);
        self.besides.iter_mut().for_each(|group| group.expect(&hosts, until));
        let mut readmit_at = begun;
        while self.holds() && !self.has_recovered(&hosts) {
            self.tick(false)?;
            self.probe(&hosts);
            self.besides.iter_mut().for_each(|group| group.probe(self.now, &self.hosts));
            if self.now >= readmit_at {
                readmit_at = self.now + READMIT_MS;
                self.readmit_missing();
            }
            let holds = self.progress.judge(self.now).and_then(|()| self.judge_lag(&hosts, until));
            self.shared.lock().judge.note(holds);
        }
        self.settle_partitions()?;
        self.await_voters()?;
        self.await_rollout()?;
        self.settle_applications()?;
        self.read_everything(&hosts)?;
        self.judge_end(&hosts);
        Ok(())
    }

    /// Adds removed nodes again. Even a node that has acknowledged a write may still be removed, by a removal that timed out.
    fn readmit_missing(&mut self) {
        let out = self.agenda.taken_out.iter().copied();
        let out = out.filter(|host| self.progress.waits_for(*host) || self.lags(*host));
        out.collect::<Vec<_>>().into_iter().for_each(|host| self.readmit(host));
    }

    pub(crate) fn mend(&mut self) -> std::io::Result<()> {
        self.shared.lock().note("all", "faults stop");
        let closing = self.agenda.closing();
        self.agenda.stop();
        self.mend_applications();
        self.block();
        self.network.set_weather(self.plan.weather);
        self.network.belate(None);
        for host in 0..self.hosts.len() {
            self.mend_host(host);
        }
        closing.into_iter().for_each(|host| self.close(host));
        self.deploy_newest()?;
        for host in self.agenda.present.clone() {
            self.start(host)?;
        }
        Ok(())
    }

    /// Ends the faults of one machine, without starting its node.
    pub(crate) fn mend_host(&mut self, host: usize) {
        let usual = self.hosts[host].usual;
        self.hosts[host].paused_until = 0;
        self.hosts[host].suspended_until = 0;
        self.hosts[host].break_machine(false);
        self.hosts[host].calm();
        self.hosts[host].disk.set_faults(|faults| *faults = Default::default());
        if let Some(life) = &self.hosts[host].life {
            life.delays.set(|slow| *slow = usual);
        }
    }

    pub(crate) fn probe(&mut self, hosts: &[usize]) {
        for host in hosts {
            if self.progress.waits_for(*host) && !self.clients.is_probing(*host) {
                self.clients.probe(self.now, &self.hosts[*host], &self.shared);
            }
        }
    }

    /// Whether all nodes have acknowledged a write and applied every acknowledged one.
    fn has_recovered(&self, hosts: &[usize]) -> bool {
        self.progress.is_complete()
            && !hosts.iter().any(|host| self.lags(*host))
            && self.besides.iter().all(|group| group.has_recovered(&self.hosts))
    }

    fn lags(&self, host: usize) -> bool {
        let applied = self.hosts[host].life.as_ref().map_or(0, |life| life.state.index());
        applied < self.shared.lock().judge.same.last()
    }

    /// Waits until every node has applied everything that any node has, at most until `until`.
    fn judge_lag(&self, hosts: &[usize], until: u64) -> Holds {
        match hosts.iter().find(|host| self.now > until && self.lags(**host)) {
            Some(host) => Err(Violation::new("progress", format!("node {host} did not catch up after the faults"))),
            None => Ok(()),
        }
    }

    /// Waits until all voters are back. Only servers whose removal was requested are added by hand.
    fn await_voters(&mut self) -> std::io::Result<()> {
        let (until, mut readmit_at) = (self.now + BOUND_MS, self.now + READMIT_MS);
        while self.holds()
            && let Err(missing) = self.all_vote()
        {
            self.tick(false)?;
            if self.now >= readmit_at {
                readmit_at = self.now + READMIT_MS;
                self.agenda.taken_out.clone().into_iter().for_each(|host| self.readmit(host));
            }
            if self.now > until {
                self.shared.lock().judge.note(Err(Violation::new("voters", format!("after the faults, {missing}"))));
            }
        }
        Ok(())
    }

    /// Wipes a running node that refuses its log, and returns whether it did. Its data must have been damaged.
    pub(crate) fn begin_anew(&mut self, host: usize) -> std::io::Result<bool> {
        let Some(problem) = self.hosts[host].report().problem.filter(|problem| is_refusal(problem)) else {
            return Ok(false);
        };
        self.shared.lock().note(format_args!("n{host}"), format_args!("refuses: {problem}"));
        self.close(host);
        self.refused(host, &Failure::new(Code::Corrupt, problem))?;
        Ok(true)
    }

    fn read_everything(&mut self, hosts: &[usize]) -> std::io::Result<()> {
        if !self.holds() {
            return Ok(());
        }
        hosts.iter().for_each(|host| self.clients.read_all(&self.hosts[*host], &self.shared));
        self.besides.iter_mut().for_each(|group| group.read_all(&self.hosts));
        let (until, mut readmit_at) = (self.now + BOUND_MS, self.now + READMIT_MS);
        let (mut calm, mut leader) = (self.now, self.agenda.leader());
        let is_reading = |run: &Run| run.clients.is_reading() || run.besides.iter().any(NamedGroup::is_reading);
        let is_busy = |run: &Run| is_reading(run) || !run.has_recovered(hosts) || !run.lives_are_over();
        while (is_busy(self) || !self.queues_are_settled()) && self.now < until && self.holds() {
            self.tick(false)?;
            if self.agenda.leader() != leader {
                (calm, leader) = (self.now, self.agenda.leader());
            }
            self.judge_lives(calm);
            if self.now >= readmit_at {
                readmit_at = self.now + READMIT_MS;
                self.readmit_missing();
            }
        }
        Ok(())
    }

    /// The sessions of the running nodes.
    fn sessions(&self) -> BTreeSet<SessionId> {
        let state = |host: &Host| host.life.as_ref().map(|life| life.state.clone());
        let session = |state| match state {
            State::Store(position) => position.lock().session,
            State::Registers(_) => None,
        };
        self.hosts.iter().filter_map(state).filter_map(session).collect()
    }

    /// Whether nothing is left that still must end by itself.
    fn lives_are_over(&self) -> bool {
        self.plan.store.is_none() || self.shared.lock().judge.expiry.are_over(&self.sessions())
    }

    fn queues_are_settled(&self) -> bool {
        self.shared.lock().judge.queues.as_ref().is_none_or(Model::is_settled)
    }

    /// Checks that nothing is overdue, with the same leader since `calm`.
    fn judge_lives(&self, calm: u64) {
        let running = self.sessions();
        let mut world = self.shared.lock();
        let holds = world.judge.expiry.overdue(calm, self.now, &running);
        world.judge.note(holds);
    }

    fn judge_end(&mut self, hosts: &[usize]) {
        self.besides.iter().for_each(|group| group.judge_end(self.now, &self.hosts));
        let applied = |host: &usize| self.hosts[*host].life.as_ref().map_or(0, |life| life.state.index());
        let ends: Vec<(usize, u64)> = hosts.iter().map(|host| (*host, applied(host))).collect();
        let mut world = self.shared.lock();
        let judge = &mut world.judge;
        let holds = judge.acknowledged.at_end(&ends, &judge.once);
        judge.note(holds);
        let holds = judge.answered.at_end(self.now);
        judge.note(holds);
        let holds = judge.queues.as_ref().map_or(Ok(()), Model::at_end);
        judge.note(holds);
        let last = judge.same.last();
        if let Some((host, index)) = ends.iter().find(|(_, index)| *index < last) {
            let what = format!("node {host} ends at index {index}, others at {last}");
            judge.note(Err(Violation::new("progress", what)));
        }
    }

    /// Shuts all nodes down. They must have answered every command.
    pub(crate) fn close_all(&mut self) {
        for host in 0..self.hosts.len() {
            if self.hosts[host].is_up() {
                self.close(host);
            }
        }
    }
}
