//! Once a lasting fault has been dealt with, leaders and clients stay where they are.
//!
//! The limits on single operations cannot show that: a cluster that elects a leader every few timeouts meets them all.

use std::collections::BTreeMap;
use std::io;

use super::probe::Probes;
use super::waits::{Group, Promise};
use crate::driver::Run;
use crate::invariants::ensure;

/// How long the cluster is watched, in election timeouts: well beyond the engine's shortest probation of 60.
const LENGTH: u64 = 150;
/// A slow disk or link may reach the engine's limit at any time, so a faulty server can still lose a leadership or a
/// client. But it gets neither back.
const MOVES_AWAY: u64 = 1;

impl Run<'_> {
    /// Keeps the faults and the probes going, and counts the moves. A partition may return once to a preferred leader
    /// that is `able` to lead.
    pub(super) fn check_stability(&mut self, probes: &Probes, promise: &Promise, able: &[usize]) -> io::Result<()> {
        let begun = self.now;
        let is_healthy = |host: Option<usize>| host.is_some_and(|host| promise.servers.contains(&host));
        let allowance = |host| if is_healthy(host) { 0 } else { MOVES_AWAY };
        let mut elections = BTreeMap::new();
        for group in promise.groups.iter().copied() {
            let leader = self.leader_in(group);
            let preferred = self.preferred_leader(group, promise.servers[0]);
            let returns = preferred.is_some_and(|host| able.contains(&host)) && preferred != leader;
            elections.insert(group, self.elections(group) + allowance(leader) + u64::from(returns));
        }
        let reconnects: Vec<u64> = (0..self.applications.len())
            .map(|application| self.reconnects(application) + allowance(self.gateway_of(application)))
            .collect();
        while self.holds() && self.now < begun + LENGTH * self.plan.election_ms {
            self.step_probes(probes, promise)?;
        }
        for (group, most) in elections {
            let excess = self.elections(group).saturating_sub(most);
            let what = || format!("{group:?} elected {excess} leaders too many after {begun} ms");
            self.shared.lock().judge.note(ensure(excess == 0, "stable", what));
        }
        for (application, most) in reconnects.into_iter().enumerate() {
            let excess = self.reconnects(application).saturating_sub(most);
            let what = || format!("client {application} reconnected {excess} times too often after {begun} ms");
            self.shared.lock().judge.note(ensure(excess == 0, "stable", what));
        }
        self.count("stability checked");
        Ok(())
    }

    /// As the healthy server `asked` knows it.
    fn preferred_leader(&self, group: Group, asked: usize) -> Option<usize> {
        let Group::Partition(number) = group else { return None };
        let partitions = self.hosts[asked].with(|life| life.node.partitions())?;
        let name = partitions.iter().find(|partition| partition.number == number)?.servers.first()?;
        self.hosts.iter().position(|host| host.name == *name)
    }

    fn reconnects(&self, application: usize) -> u64 {
        self.applications[application].client().map_or(0, |client| client.report().reconnects)
    }
}
