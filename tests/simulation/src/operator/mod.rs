//! An operator who carries out one [`Procedure`] at a time, while clients keep working.
//!
//! A procedure is sequential code that lets the simulation run whenever it waits. The plan's clock stops while the
//! operator prepares, so the faults that follow a procedure in the plan hit its critical part. Every procedure must end
//! with all servers voting and acknowledging writes.

mod copies;
mod disasters;
mod elastic;
mod members;
mod out_of_service;
pub(crate) mod read_replicas;
mod revision_tracker;
mod strays;
pub(crate) mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use quorate_engine::Failure;

use crate::driver::Run;
use crate::host::Host;
use crate::invariants::Violation;
use crate::plan::{Plan, Procedure, Starts};

/// How long after its start the last server pauses at the latest, in ms.
const PAUSE_BY_MS: u64 = 600;

/// Why a procedure ends early.
enum Halt {
    Violated(Violation),
    Io(io::Error),
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Halt {
        Halt::Io(error)
    }
}

impl From<Failure> for Halt {
    fn from(failure: Failure) -> Halt {
        violated("progress", format!("a command of the operator failed: {failure}"))
    }
}

fn violated(invariant: &'static str, what: String) -> Halt {
    Halt::Violated(Violation::new(invariant, what))
}

type Step<T = ()> = Result<T, Halt>;

/// The state of the simulated operator.
pub(crate) struct Operator {
    /// Whether a procedure is under way. No disk is lost meanwhile: a copy may cost a vote already.
    pub busy: bool,
    /// Hosts that stay down until the operator starts them.
    pub held: BTreeSet<usize>,
    /// Servers of other clusters, each at the address of a held host.
    pub strays: Vec<Host>,
    pub elastic: elastic::Elastic,
    revision_tracker: revision_tracker::RevisionTracker,
    copies: BTreeMap<usize, copies::Copied>,
    backup: Option<disasters::Backup>,
    root: PathBuf,
    serial: u64,
}

impl Operator {
    /// The operator of `plan`, with files below `root`.
    pub fn new(plan: &Plan, root: &Path) -> Operator {
        Operator {
            busy: false,
            held: BTreeSet::new(),
            strays: Vec::new(),
            elastic: Default::default(),
            revision_tracker: revision_tracker::RevisionTracker::new(plan),
            copies: BTreeMap::new(),
            backup: None,
            root: root.to_owned(),
            serial: 0,
        }
    }

    fn fresh_path(&mut self, what: &str) -> PathBuf {
        self.serial += 1;
        self.root.join(format!("{what}-{}", self.serial))
    }

    fn fresh_address(&mut self) -> String {
        self.serial += 1;
        format!("127.0.0.1:{}", 8_000 + self.serial)
    }
}

impl Run<'_> {
    /// Executes the next procedure, if it is due.
    pub(crate) fn operate(&mut self) -> io::Result<()> {
        let Some(procedure) = self.agenda.due_procedure(self.now) else { return Ok(()) };
        (self.operator.busy, self.agenda.frozen) = (true, true);
        match self.perform(procedure) {
            Ok(true) => *self.report.faults.entry(procedure.name()).or_default() += 1,
            Ok(false) => self.say("skips it"),
            Err(Halt::Violated(violation)) => self.shared.lock().judge.note(Err(violation)),
            Err(Halt::Io(error)) => return Err(error),
        }
        (self.operator.busy, self.agenda.frozen) = (false, false);
        Ok(())
    }

    /// Returns false if the procedure is not possible in this cluster.
    fn perform(&mut self, procedure: Procedure) -> Step<bool> {
        self.outlast_faults()?;
        self.await_health()?;
        self.say(format_args!("begins {procedure:?}"));
        match procedure {
            Procedure::Relocate { servers, data, readdress, starts } => self.relocate(servers, data, readdress, starts),
            Procedure::Replace { who, dead } => self.replace(self.who(who), dead),
            Procedure::Retire { .. } if self.agenda.present.len() <= 3 => Ok(false),
            Procedure::Retire { who } => self.retire(self.who(who)).map(|()| true),
            Procedure::ReadReplicas { outage, ms } => self.read_replicas(outage, ms),
            Procedure::Backup => self.back_up().map(|()| true),
            Procedure::Restore { extra, starts } => self.restore(extra, starts),
            Procedure::Recover { who, starts } => self.recover_from(self.who(who), starts).map(|()| true),
            Procedure::Stray { who } => self.stray(self.who(who)).map(|()| true),
            Procedure::RollBack { who, kill } => self.roll_back(self.who(who), kill),
            Procedure::Diverge { who, ms } => self.diverge(self.who(who), ms).map(|()| true),
        }
    }

    fn say(&self, what: impl std::fmt::Display) {
        self.shared.lock().note("operator", what);
    }

    fn servers(&self) -> Vec<usize> {
        self.agenda.present.iter().copied().collect()
    }

    /// The names and addresses of the current servers.
    fn server_list(&self) -> BTreeMap<String, String> {
        let hosts = self.agenda.present.iter().map(|host| &self.hosts[*host]);
        hosts.map(|host| (host.name.clone(), host.address.clone())).collect()
    }

    /// Gives every server the current list for its next start.
    fn reconfigure(&mut self) {
        for host in self.servers() {
            self.hosts[host].config.servers = self.server_list();
        }
    }

    fn stop(&mut self, host: usize, kill: bool) -> Step {
        self.say(format_args!("{} n{host}", if kill { "kills" } else { "stops" }));
        self.operator.held.insert(host);
        match kill {
            true => self.crash(host, false, 0)?,
            false => self.close(host),
        }
        Ok(())
    }

    /// Kills `host` and empties its directory.
    fn destroy(&mut self, host: usize) -> Step {
        self.stop(host, true)?;
        *self.agenda.wipes.entry(host).or_default() += 1;
        self.hosts[host].config.join_only = true;
        Ok(self.hosts[host].wipe()?)
    }

    fn release(&mut self, host: usize) -> Step {
        self.say(format_args!("starts n{host} at {}", self.hosts[host].address));
        self.operator.held.remove(&host);
        Ok(self.start(host)?)
    }

    /// Starts `hosts` under the plan's faults.
    fn start_all(&mut self, hosts: &[usize], starts: Starts) -> Step {
        self.agenda.frozen = false;
        let order = starts.arrange(hosts);
        for host in &order {
            let apart = self.rng.range(starts.apart_ms / 2, starts.apart_ms + 1);
            self.pass(apart)?;
            self.release(*host)?;
        }
        let Some(last) = order.last().filter(|_| starts.pause_ms > 0) else { return Ok(()) };
        let until = self.now + PAUSE_BY_MS;
        let enough = hosts.len() - self.rng.below(2) as usize;
        while self.now < until && hosts.iter().filter(|host| self.has_cluster(**host)).count() < enough {
            self.pass(1)?;
        }
        self.say(format_args!("sees n{last} pause"));
        self.hosts[*last].pause(self.now, starts.pause_ms);
        Ok(())
    }

    fn has_cluster(&self, host: usize) -> bool {
        self.hosts[host].with(|life| life.node.inspect().cluster).flatten().is_some()
    }
}
