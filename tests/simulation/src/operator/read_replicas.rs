//! Read replicas join, write, drop out and return. They never vote, and the cluster removes them when they are gone.

use super::Step;
use crate::driver::Run;
use crate::invariants::voters;
use crate::plan::{Outage, Shape, Who};

/// How long the cluster keeps a silent read replica, in ms.
pub const TTL_MS: u64 = 2_000;

impl Run<'_> {
    /// See [`crate::plan::Procedure::ReadReplicas`]. False without a spare host.
    pub(super) fn read_replicas(&mut self, outage: Outage, ms: u64) -> Step<bool> {
        let is_spare = |host: &usize| !self.agenda.present.contains(host) && !self.operator.held.contains(host);
        let replicas: Vec<usize> = (0..self.hosts.len()).filter(is_spare).collect();
        let (Some(&victim), voters) = (replicas.first(), self.server_list()) else { return Ok(false) };
        self.agenda.frozen = false;
        for &replica in &replicas {
            let host = &mut self.hosts[replica];
            (host.config.read_replica, host.config.servers) = (true, voters.clone());
            host.config.servers.insert(host.name.clone(), host.address.clone());
            self.shared.lock().judge.voters.bar(&host.name);
            self.release(replica)?;
        }
        self.await_writes(&replicas)?;
        match outage {
            Outage::Closed | Outage::Killed => self.stop(victim, outage == Outage::Killed)?,
            Outage::Wiped => self.destroy(victim)?,
            Outage::Isolated => self.part(Shape::Alone(Who::Exactly(victim)), ms),
        }
        self.pass(ms)?;
        self.release(victim)?;
        self.await_writes(&replicas)?;
        self.until("members", |run| Ok(run.members_are_present()))?;
        for replica in replicas {
            self.destroy(replica)?;
            self.agenda.present.remove(&replica);
        }
        self.until("members", |run| Ok(run.members_are_present()))?;
        self.await_health().map(|()| true)
    }

    /// Whether every server has applied a membership of exactly the present servers.
    fn members_are_present(&self) -> Result<(), String> {
        self.servers().into_iter().try_for_each(|host| {
            let seen = self.hosts[host].with(|life| life.node.inspect()).filter(|seen| voters::applied(seen).is_some());
            let mut names: Vec<_> = seen.into_iter().flat_map(|seen| seen.members).map(|one| one.1.name).collect();
            names.sort();
            let agrees = self.server_list().keys().eq(&names);
            agrees.then_some(()).ok_or_else(|| format!("node {host} has the members {names:?}"))
        })
    }
}
