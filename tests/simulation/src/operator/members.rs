//! Replaces and removes servers permanently.

use super::Step;
use super::waiting::{TIMEOUT, send};
use crate::driver::Run;
use crate::invariants::voters;

impl Run<'_> {
    /// As `quorate replace`: waits until a new server votes, then removes `old`. False without a spare host.
    pub(super) fn replace(&mut self, old: usize, dead: bool) -> Step<bool> {
        let is_spare = |host: &usize| !self.agenda.present.contains(host) && !self.operator.held.contains(host);
        let Some(new) = (0..self.hosts.len()).find(is_spare) else { return Ok(false) };
        if dead && self.partitions_are_whole() {
            self.destroy(old)?;
        }
        self.agenda.present.insert(new);
        self.reconfigure();
        self.agenda.frozen = false;
        self.release(new)?;
        self.until("voters", |run| {
            Ok((run.votes(new, new) == Some(true)).then_some(()).ok_or_else(|| format!("node {new} gets no vote")))
        })?;
        self.retire(old)?;
        Ok(true)
    }

    /// As `quorate remove`; then the server is switched off.
    pub(super) fn retire(&mut self, host: usize) -> Step {
        let name = self.hosts[host].name.clone();
        self.shared.lock().judge.voters.dismiss(&name);
        self.agenda.frozen = false;
        self.until("progress", |run| {
            if run.servers().into_iter().all(|other| other == host || run.votes(host, other) == Some(false)) {
                return Ok(Ok(()));
            }
            let via = run.any_server();
            let outcome = run.answer(send(&run.hosts[via], |node| node.remove_member(&name, TIMEOUT)))?;
            Ok(Err(format!("node {host} is not removed: {outcome:?}")))
        })?;
        self.destroy(host)?;
        self.agenda.present.remove(&host);
        self.reconfigure();
        self.await_health()
    }

    /// Whether `host` votes, if `observer` runs and has applied its membership.
    fn votes(&self, host: usize, observer: usize) -> Option<bool> {
        let (_, voters) = self.hosts[observer].with(|life| voters::applied(&life.node.inspect()))??;
        Some(voters.contains(&self.hosts[host].name))
    }
}
