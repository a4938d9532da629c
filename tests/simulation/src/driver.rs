//! Runs a plan. Simulated time advances in small steps. In each step the network delivers messages, due events of the plan
//! happen, and every node runs its tasks.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use quorate_engine::node::{LeaderEvent, Role};
use quorate_linear::rng::Rng;

use crate::agenda::Agenda;
use crate::clients::{Clients, Counts};
use crate::disk::Harm;
use crate::host::Host;
use crate::invariants::answered_once::Ticket;
use crate::invariants::progress::Progress;
use crate::invariants::{Judge, Violation};
use crate::looking::Looked;
use crate::named_groups::NamedGroup;
use crate::network::{Network, Traffic};
use crate::operator::Operator;
use crate::panics;
use crate::partitioned::Replicas;
use crate::partitioned::users::Users;
use crate::plan::Plan;
use crate::queues::clients::QueueClients;
use crate::remote::{self, Application};
use crate::store::owners::Owners;
use crate::upgrades::Rollout;
use crate::world::{Happening, Shared};

/// Interval between two comparisons of all nodes' logs, in ms.
const LOOK_MS: u64 = 250;

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The first violation.
    pub violation: Option<Violation>,
    /// Counts of the clients' operations.
    pub counts: Counts,
    /// Faults that were carried out, by name.
    pub faults: BTreeMap<&'static str, u64>,
    /// Faults of the disks, over all hosts.
    pub harm: Harm,
    /// Counts of the network.
    pub traffic: Traffic,
    /// Terms that had a leader.
    pub elections: u64,
    /// Snapshots installed.
    pub installed: u64,
    /// Commands applied, over all nodes.
    pub applied: u64,
    /// How often a client of the key-value store got a lock.
    pub turns: u64,
    /// Entries of the key-value store that ended by themselves.
    pub ended: u64,
    /// How often each case of the queue and log models occurred.
    pub queue_cases: BTreeMap<&'static str, u64>,
    /// How often each case occurred for remote clients.
    pub client_cases: BTreeMap<&'static str, u64>,
    /// How often each case occurred for the bank.
    pub bank_cases: BTreeMap<String, u64>,
    /// How often each case of an upgrade occurred.
    pub upgrade_cases: BTreeMap<&'static str, u64>,
    /// The longest wait of a write or read under permanent faults, in tenths of an election timeout.
    pub outage: Option<u64>,
    /// How many probes of each kind were served under permanent faults.
    pub probes: BTreeMap<&'static str, u64>,
    /// Panics, all of them caught.
    pub panics: u64,
    /// Histories that were too hard to decide.
    pub too_hard: u64,
    /// Simulated time in ms.
    pub virtual_ms: u64,
    /// The event log.
    pub log: String,
}

/// See the module.
pub struct Run<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) now: u64,
    pub(crate) hosts: Vec<Host>,
    pub(crate) network: Network,
    pub(crate) shared: Shared,
    pub(crate) clients: Clients,
    pub(crate) owners: Owners,
    pub(crate) besides: Vec<NamedGroup>,
    pub(crate) users: Users<'a>,
    queue_clients: QueueClients<'a>,
    pub(crate) applications: Vec<Application>,
    pub(crate) replicas: Replicas,
    pub(crate) agenda: Agenda,
    pub(crate) operator: Operator,
    pub(crate) rollout: Rollout,
    pub(crate) progress: Progress,
    pub(crate) rng: Rng,
    pub(crate) report: Report,
    pub(crate) looked: Vec<Looked>,
    /// The host that won an election in this step.
    won: Option<usize>,
    look_at: u64,
}

/// Runs `plan`, with files below `root`, an empty directory. Fails as the file system does.
pub fn run(plan: &Plan, root: &Path) -> std::io::Result<Report> {
    panics::watch();
    let outcome = catch_unwind(AssertUnwindSafe(|| Run::new(plan, root).and_then(Run::go)));
    let unseen = panics::take();
    panics::stop();
    outcome.unwrap_or_else(|_| panic!("The simulation itself failed in seed {}: {}", plan.seed, unseen.join("\n")))
}

impl<'a> Run<'a> {
    pub(crate) fn new(plan: &'a Plan, root: &Path) -> std::io::Result<Run<'a>> {
        let indexes = 0..plan.hosts.len();
        let names = indexes.clone().flat_map(|index| [(plan.name(index), index), (plan.address(index), index)]);
        let names = names.chain(indexes.clone().map(|index| (remote::address(index), index)));
        let rng = Rng::new(plan.seed).split(13);
        let network = Network::new(rng.split(1), names.collect());
        network.set_weather(plan.weather);
        for from in indexes.clone() {
            indexes.clone().for_each(|to| network.limit(from, to, plan.bandwidth));
        }
        let hosts = indexes.map(|index| Host::new(plan, index, root)).collect::<Result<_, _>>()?;
        let shared = Shared::default();
        shared.lock().judge = Judge::new(plan);
        Ok(Run {
            plan,
            now: 0,
            hosts,
            network,
            users: Users::new(plan, shared.clone()),
            queue_clients: QueueClients::new(plan, shared.clone()),
            applications: Application::all(plan),
            replicas: Replicas::default(),
            shared,
            clients: Clients::new(plan),
            owners: Owners::new(plan),
            besides: NamedGroup::all(plan),
            agenda: Agenda::new(plan),
            operator: Operator::new(plan, root),
            rollout: Rollout::default(),
            progress: Progress::default(),
            rng: rng.split(2),
            report: Report::default(),
            looked: vec![Looked::default(); plan.hosts.len()],
            won: None,
            look_at: 0,
        })
    }

    fn go(mut self) -> std::io::Result<Report> {
        if self.plan.bank.is_some() {
            self.run_bank()?;
            return self.finish();
        }
        if self.plan.liveness.is_some() {
            self.await_formation()?;
        }
        if let Some(filling) = self.plan.filling() {
            self.fill_and_recover(filling)?;
        }
        while (self.now < self.plan.duration_ms + self.agenda.delay || self.agenda.has_procedures()) && self.holds() {
            self.tick(true)?;
            self.operate()?;
        }
        if let Some(liveness) = self.plan.liveness.as_ref().filter(|it| it.filling.is_none() && self.holds()) {
            self.check_liveness(liveness)?;
        }
        if self.holds() {
            self.recover()?;
        }
        self.finish()
    }

    /// Whether no violation was found so far.
    pub(crate) fn holds(&self) -> bool {
        self.shared.lock().judge.verdict().is_none()
            && self.besides.iter().all(|group| group.shared.lock().judge.verdict().is_none())
    }

    /// Runs one step of time. With `busy`, clients start new operations.
    pub(crate) fn tick(&mut self, busy: bool) -> std::io::Result<()> {
        let ms = 1 + self.rng.below(self.plan.tick_ms);
        self.now += ms;
        if self.agenda.frozen {
            self.agenda.delay += ms;
        }
        self.shared.lock().now = self.now;
        self.besides.iter().for_each(|group| group.at(self.now));
        self.network.deliver(self.now);
        self.carry_out()?;
        self.datagrams();
        let first = self.rng.below(self.hosts.len() as u64) as usize;
        for place in 0..self.hosts.len() {
            let index = (first + place) % self.hosts.len();
            if busy {
                self.clients.act(self.now, &self.hosts[index], &self.shared);
                self.users.act(self.now, ms, &self.hosts[index]);
                self.queue_clients.act(self.now, ms, &self.hosts[index]);
                self.owners.act(self.now, &self.hosts[index], &self.shared);
                self.besides.iter_mut().for_each(|group| group.act(self.now, &self.hosts[index]));
            }
            self.hosts[index].step(self.now, ms);
            if !self.hosts[index].power.is_on() {
                self.power_went(index)?;
            }
        }
        self.step_applications(ms, busy && self.plan.bank.is_none());
        if self.plan.bank.is_some() {
            self.step_bank();
        }
        self.operator.strays.iter_mut().for_each(|stray| stray.step(self.now, ms));
        if busy {
            self.revision_tracker();
        }
        self.listen();
        if let Some(host) = self.won.take() {
            self.spring(host)?;
        }
        self.panics();
        let deep = self.now >= self.look_at;
        if deep {
            self.look_at = self.now + LOOK_MS;
        }
        self.look(deep);
        self.look_at_damaged();
        if deep || self.plan.bank.is_none() {
            self.check_replicas();
        }
        if deep {
            self.check_replica_refusals();
            self.check_deleted_replicas();
            self.watch_rollout()?;
            for host in self.agenda.damaged.keys().copied().collect::<Vec<_>>() {
                self.begin_anew(host)?;
            }
        }
        Ok(())
    }

    fn datagrams(&mut self) {
        for datagram in self.network.arrivals() {
            // Datagrams for a node that is down are lost.
            let stray = self.operator.strays.iter().find(|stray| stray.index == datagram.to);
            let host = stray.unwrap_or(&self.hosts[datagram.to]);
            host.with(|life| life.node.deliver(datagram.bytes).is_ok());
        }
    }

    /// Handles the events of this step.
    pub(crate) fn listen(&mut self) {
        let agenda = &self.agenda;
        self.besides.iter_mut().for_each(|group| group.listen(|node| agenda.identity(node)));
        let happened = std::mem::take(&mut self.shared.lock().happened);
        for one in happened {
            match one {
                Happening::Answered { node, life, sequence, outcome, stamp } => {
                    let ticket = Ticket { node, life, sequence };
                    if let Err(failure) = &outcome {
                        self.progress.heard(node, &failure.message);
                    }
                    let done = outcome.is_ok();
                    let mut world = self.shared.lock();
                    let call = match self.owners.asked(ticket) {
                        true => self.owners.answered(ticket, outcome, &mut world),
                        false => self.clients.answered(ticket, outcome, stamp, &mut world),
                    };
                    drop(world);
                    if done {
                        self.progress.acknowledged(node);
                        if self.has_replaced_itself(node) {
                            self.agenda.acknowledged(node, call);
                        }
                    }
                }
                Happening::Read { number, outcome, stamp } => {
                    self.clients.read_done(number, outcome, stamp, &mut self.shared.lock());
                }
                Happening::Page { owner, process, outcome } => {
                    self.owners.read(owner, process, outcome, &mut self.shared.lock());
                }
                Happening::Leader { node, event } => self.leader(node, &event),
                Happening::Ended { what, node, outcome } => {
                    let said = outcome.as_ref().map_or_else(|failure| failure.message.clone(), |_| "done".into());
                    self.shared.lock().note(format_args!("n{node}"), format_args!("{what}: {said}"));
                    self.agenda.ended(&what, outcome.is_ok());
                }
            }
        }
    }

    /// Whether `node` knows a committed membership without its former ids. In the middle of a change these have votes, too.
    fn has_replaced_itself(&self, node: usize) -> bool {
        let host = &self.hosts[node];
        let Some(seen) = host.with(|life| life.node.inspect()) else { return false };
        let votes = seen.members.iter().filter(|(_, member, votes)| *votes && member.name == host.name).count();
        votes == 1 && seen.membership.is_some() && seen.membership <= seen.committed
    }

    fn leader(&mut self, node: usize, event: &LeaderEvent) {
        let mut world = self.shared.lock();
        let role = event.new_role.name();
        world.note(
            format_args!("n{node}"),
            format_args!("is {role} in term {}, leader {:?}", event.term, event.new_leader),
        );
        if event.new_role == Role::Leader {
            let id = self.agenda.identity(node);
            let holds = world.judge.leaders.leads(event.term, id);
            world.judge.note(holds);
            self.won = Some(node);
        }
        drop(world);
        let stamp = self.shared.lock().stamp();
        self.agenda.role(node, event.new_role, event.term, stamp);
    }

    fn panics(&mut self) {
        for panic in panics::take() {
            self.report.panics += 1;
            let mut world = self.shared.lock();
            world.note("a task", format_args!("panicked: {}", panic.replace('\n', " ")));
            if panic.contains("openraft") {
                world.judge.note(Err(Violation::new("progress", format!("the consensus core panicked: {panic}"))));
            } else if panic.contains("native/") {
                world.judge.note(Err(Violation::new("assertions", format!("the engine panicked: {panic}"))));
            }
        }
    }

    fn finish(mut self) -> std::io::Result<Report> {
        if self.holds() {
            self.close_all();
        } else {
            for host in &self.hosts {
                if let Some(problem) = host.report().problem {
                    self.shared.lock().note(format_args!("n{}", host.index), format_args!("reports: {problem}"));
                }
            }
        }
        self.applications.iter_mut().for_each(|application| application.kill(&self.network, false));
        let mut report = std::mem::take(&mut self.report);
        report.too_hard += self.clients.judge(&mut self.shared.lock());
        report.counts.add(self.clients.counts);
        self.users.finish(&mut report);
        {
            let mut world = self.shared.lock();
            report.violation = world.judge.verdict().cloned();
            report.elections += world.judge.leaders.count();
            report.installed = world.installed;
            report.applied = world.applied;
            (report.turns, report.ended) = (self.owners.turns, world.judge.expiry.ended);
            report.client_cases = std::mem::take(&mut world.remote.cases);
            report.bank_cases = std::mem::take(&mut world.bank.cases);
            report.upgrade_cases = std::mem::take(&mut world.versions.cases);
            report.queue_cases = world.judge.queues.take().map(|model| model.cases).unwrap_or_default();
            if let Some(violation) = &report.violation {
                world.note("VIOLATION", violation);
            }
            report.log = world.take_log();
        }
        for group in &mut self.besides {
            let (violation, too_hard, acknowledged, log) = group.finish();
            report.too_hard += too_hard;
            report.counts.acknowledged += acknowledged;
            report.violation = report.violation.or(violation);
            report.log += &log;
        }
        report.traffic = self.network.traffic();
        report.virtual_ms = self.now;
        report.harm = self.hosts.iter().fold(Harm::default(), |sum, host| sum.plus(&host.disk.harm()));
        for host in self.hosts.iter_mut().chain(&mut self.operator.strays) {
            host.kill(&self.network, false);
        }
        Ok(report)
    }
}
