//! Servers that list each other but belong to different clusters: all must say so, a lone one must refuse writes, and
//! a majority must keep working. For plans with the key-value store.

use quorate_engine::{Code, recovery};

use super::revision_tracker::mark;
use super::{Step, violated};
use crate::driver::Run;
use crate::host::Host;
use crate::plan::Plan;
use crate::world::Shared;

const NAME: &str = "one_cluster";
/// How long a server runs on its own to bootstrap a cluster, in ms.
const ALONE_MS: u64 = 1_000;

fn reports_foreign_peers(host: &Host) -> bool {
    !host.report().foreign_peers.is_empty()
}

impl Run<'_> {
    /// See [`crate::plan::Procedure::Stray`].
    pub(super) fn stray(&mut self, host: usize) -> Step {
        self.stop(host, false)?;
        self.start_stray(host)?;
        let others: Vec<usize> = self.servers().into_iter().filter(|other| *other != host).collect();
        self.expect_no_first_write(|run| &run.operator.strays[0])?;
        // A server that was started before the stray joined or moved does not list it.
        let Host { name, address, .. } = &self.hosts[host];
        let lists =
            |other: &usize| self.hosts[*other].with(|life| life.servers.get(name) == Some(address)) == Some(true);
        let listing: Vec<usize> = others.iter().copied().filter(lists).collect();
        self.await_reports(&listing)?;
        self.agenda.frozen = false;
        self.await_writes(&others)?;
        self.dismiss_strays()?;
        self.release(host)?;
        self.await_health()
    }

    /// Starts `first` on its restored directory, and `others` on the same backup, until the mistake is noticed.
    pub(super) fn restore_separately(&mut self, first: usize, others: &[usize]) -> Step {
        others.iter().try_for_each(|host| self.start_stray(*host))?;
        self.pass(ALONE_MS)?;
        self.release(first)?;
        self.expect_no_first_write(|run| &run.hosts[first])?;
        self.await_reports(&[first])?;
        self.expect_refusals(|run| &run.hosts[first])?;
        self.dismiss_strays()
    }

    /// Starts a server with the name and address of `host`. Its history is its own, so the judge does not see it.
    fn start_stray(&mut self, host: usize) -> Step {
        self.say(format_args!("starts n{host} in another cluster"));
        let plan = Plan { seed: self.rng.next_u64(), ..self.plan.clone() };
        let mut stray = Host::new(&plan, host, &self.operator.fresh_path("stray"))?;
        stray.config.join_only = false;
        if let Some(backup) = &self.operator.backup {
            stray.offline(self.now, |dir| recovery::restore(&backup.file, dir, None))?;
        } else {
            stray.config.servers = [(stray.name.clone(), self.hosts[host].address.clone())].into();
            let offline = crate::network::Network::new(self.rng.split(0), Default::default());
            stray.start(self.now, &offline, &Shared::default(), &[])?;
            stray.step(self.now, ALONE_MS);
            stray.close(&offline);
        }
        stray.config.servers = self.server_list();
        stray.start(self.now, &self.network, &Shared::default(), &[])?;
        self.operator.strays.push(stray);
        Ok(())
    }

    /// Waits until every stray and every one of `hosts` reports foreign peers.
    fn await_reports(&mut self, hosts: &[usize]) -> Step {
        self.until(NAME, |run| {
            let mut all = hosts.iter().map(|host| &run.hosts[*host]).chain(&run.operator.strays);
            let unaware = all.find(|host| !reports_foreign_peers(host));
            Ok(unaware.map_or(Ok(()), |host| Err(format!("node {} reports no foreign peer", host.index))))
        })
    }

    /// A lone server that has just started must look at its peers before it writes, if the network loses nothing.
    fn expect_no_first_write(&mut self, lone: impl for<'a> Fn(&'a Self) -> &'a Host) -> Step {
        let lossy = self.plan.datagrams && self.plan.weather.lost > 0;
        if !lossy && self.answer(mark(lone(self), 0, "first"))?.is_ok() {
            let what = format!("node {} acknowledged a write before it noticed its foreign peers", lone(self).index);
            return Err(violated(NAME, what));
        }
        Ok(())
    }

    fn expect_refusals(&mut self, lone: impl for<'a> Fn(&'a Self) -> &'a Host) -> Step {
        let host = lone(self).index;
        if lone(self).report().writes_refused.is_none() {
            return Err(violated(NAME, format!("node {host} is alone among foreign peers and reports no refusal")));
        }
        for group in self.groups() {
            let outcome = self.answer(mark(lone(self), group, "lone"))?;
            if !outcome.as_ref().is_err_and(|failure| failure.code == Code::Unavailable) {
                let what =
                    format!("node {host} is alone among foreign peers; a write to group {group} got {outcome:?}");
                return Err(violated(NAME, what));
            }
        }
        Ok(())
    }

    /// Checks that the strays refuse writes, and kills them.
    fn dismiss_strays(&mut self) -> Step {
        (0..self.operator.strays.len()).try_for_each(|at| self.expect_refusals(|run| &run.operator.strays[at]))?;
        for mut stray in self.operator.strays.drain(..) {
            stray.kill(&self.network, false);
        }
        Ok(())
    }
}
