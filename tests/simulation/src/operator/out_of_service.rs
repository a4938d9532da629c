//! Puts a server out of service on purpose, checks what it still does, and brings it back.

use quorate_engine::Code;
use quorate_engine::session::Consistency;

use super::waiting::{TIMEOUT, send};
use super::{Step, violated};
use crate::command::{Ask, Deed, hash};
use crate::driver::Run;
use crate::host::Host;
use crate::state::State;
use crate::upgrades::Build;

const NAME: &str = "out_of_service";
/// A pause of the clients in which all servers take a digest, in ms.
const QUIET_MS: u64 = 3_000;

impl Run<'_> {
    /// See [`crate::plan::Procedure::RollBack`]. False while the cluster has no version.
    pub(super) fn roll_back(&mut self, host: usize, kill: bool) -> Step<bool> {
        let Some(older) = self.await_settled_version()?.checked_sub(1) else { return Ok(false) };
        self.rollout.staged = Some(host);
        self.deploy(host, Build::sound(older), kill, 0)?;
        self.check_out_of_service(host)?;
        self.rollout.staged = None;
        self.agenda.frozen = false;
        self.await_health()?;
        Ok(true)
    }

    /// See [`crate::plan::Procedure::Diverge`].
    pub(super) fn diverge(&mut self, host: usize, ms: u64) -> Step {
        let version = self.await_settled_version()?;
        self.rollout.corrupted = Some(host);
        self.await_alarm(host)?;
        if version > 0 {
            self.check_out_of_service(host)?;
            self.shared.lock().versions.count("divergence confirmed");
        } else {
            self.await_writes(&[host])?;
            self.shared.lock().versions.count("divergence only reported");
        }
        self.agenda.frozen = false;
        self.pass(ms)?;
        self.until("progress", |run| {
            if !run.is_corrupt(host) {
                return Ok(Ok(()));
            }
            let outcome = run.answer(send(&run.hosts[host], |node| node.rebuild(TIMEOUT)))?;
            Ok(Err(format!("node {host} is not rebuilt: {outcome:?}")))
        })?;
        self.agenda.frozen = true;
        self.await_all_clear()
    }

    /// Waits until the cluster has the version that its code allows, and no bug in that code is still to show.
    fn await_settled_version(&mut self) -> Step<u32> {
        for host in self.servers() {
            if let Some(flawed) = self.hosts[host].build.filter(|build| build.flaw.is_some()) {
                self.deploy(host, Build::sound(flawed.version), false, 0)?;
            }
        }
        self.await_health()?;
        self.hosts.iter_mut().for_each(Host::calm);
        self.await_rollout()?;
        self.settled_version().map_err(|missing| violated("progress", missing))
    }

    fn is_corrupt(&self, host: usize) -> bool {
        let state = self.hosts[host].life.as_ref().map(|life| &life.state);
        matches!(state, Some(State::Registers(registers)) if registers.lock().is_corrupt())
    }

    /// Corrupts the state of `host`, again if a snapshot replaces it, until that server reports it.
    fn await_alarm(&mut self, host: usize) -> Step {
        self.until("states_agree", |run| {
            if !run.is_corrupt(host) {
                if let Some(State::Registers(registers)) = run.hosts[host].life.as_ref().map(|life| &life.state) {
                    registers.lock().corrupt();
                }
                // It may go out of service before it has acknowledged a write of its own.
                let mut others = run.servers();
                others.retain(|other| *other != host);
                run.await_writes(&others)?;
                run.clients.rest_until(run.now + QUIET_MS);
            }
            let diverged = run.hosts[host].with(|life| life.node.diverged()).unwrap_or_default();
            let knows = diverged.iter().any(|one| one.certain && one.server == run.hosts[host].name);
            Ok(knows.then_some(()).ok_or_else(|| format!("the divergence of node {host} goes unnoticed")))
        })
    }

    /// Waits until no server reports a divergence any more. From then on, a report is a false alarm again.
    fn await_all_clear(&mut self) -> Step {
        self.outlast_faults()?;
        self.await_health()?;
        self.clients.rest_until(self.now + QUIET_MS);
        self.pass(QUIET_MS)?;
        self.until("states_agree", |run| {
            let reports: Vec<_> =
                run.hosts.iter().flat_map(|host| host.with(|life| life.node.diverged())).flatten().collect();
            Ok(reports.is_empty().then_some(()).ok_or_else(|| format!("after the repair, {reports:?} remains")))
        })?;
        self.rollout.corrupted = None;
        Ok(())
    }

    /// Checks that `host` goes out of service, refuses requests, hands over, and still completes a quorum.
    fn check_out_of_service(&mut self, host: usize) -> Step {
        self.until(NAME, |run| {
            Ok(run.hosts[host].report().out_of_service.ok_or_else(|| format!("node {host} stays in service")))
        })?;
        self.check_refusals(host)?;
        let leader = self.until(NAME, |run| {
            let successor = run.agenda.leader().filter(|leader| *leader != host);
            Ok(successor.ok_or_else(|| format!("no other server takes over from node {host}")))
        })?;
        let mut others = self.servers();
        others.retain(|other| *other != host);
        // Stopping the leader too makes the rest need this server's vote as well as its log.
        others.sort_by_key(|other| *other != leader);
        let (stopped, running) = others.split_at(others.len() / 2);
        stopped.iter().try_for_each(|other| self.stop(*other, true))?;
        self.await_writes(running)?;
        stopped.iter().try_for_each(|other| self.release(*other))
    }

    fn check_refusals(&mut self, host: usize) -> Step {
        // No client uses this key, or ids this high.
        let body = Ask { id: u64::MAX - self.now, deed: Deed::Put { key: 0, value: 1 } }.encode(0);
        let command = hash(&body);
        let mut outcomes = vec![self.answer(send(&self.hosts[host], |node| node.write(body, TIMEOUT)))?.map(drop)];
        for how in [Consistency::Linearizable, Consistency::Lease] {
            outcomes.push(self.answer(send(&self.hosts[host], |node| node.barrier(how, TIMEOUT)))?.map(drop));
        }
        let is_refusal = |failure: &quorate_engine::Failure| {
            failure.code == Code::Unavailable && failure.message.contains("out of service")
        };
        if !outcomes.iter().all(|outcome| outcome.as_ref().is_err_and(is_refusal)) {
            return Err(violated(NAME, format!("node {host} answers a write and two barriers with {outcomes:?}")));
        }
        self.shared.lock().judge.acknowledged.failed(command);
        Ok(())
    }
}
