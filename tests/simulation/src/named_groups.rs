//! The named groups that run beside the nodes, on the same hosts and disks. Each has clients, a judge and an event log
//! of its own.

use quorate_engine::node::Role;

use crate::clients::Clients;
use crate::host::Host;
use crate::invariants::answered_once::Ticket;
use crate::invariants::progress::Progress;
use crate::invariants::{Holds, Violation};
use crate::plan::Plan;
use crate::world::{Happening, Shared};

/// One named group with its clients.
pub struct NamedGroup {
    group: usize,
    /// Its events and invariants.
    pub shared: Shared,
    clients: Clients,
    progress: Progress,
}

/// The name of the group with this number.
pub fn name(group: usize) -> String {
    format!("g{group}")
}

impl NamedGroup {
    /// The groups of `plan`.
    pub fn all(plan: &Plan) -> Vec<NamedGroup> {
        let one = |group| {
            let shared = Shared::default();
            let progress = Progress::default();
            NamedGroup { group, shared, clients: Clients::of_group(plan, group), progress }
        };
        (0..plan.groups).map(one).collect()
    }

    /// Begins a step of time.
    pub fn at(&self, now: u64) {
        self.shared.lock().now = now;
    }

    /// Lets its clients use `host`.
    pub fn act(&mut self, now: u64, host: &Host) {
        self.clients.act(now, host, &self.shared);
    }

    /// Handles the events of this step. `identity` tells a host with another disk from its former self.
    pub fn listen(&mut self, identity: impl Fn(usize) -> u64) {
        let happened = std::mem::take(&mut self.shared.lock().happened);
        for one in happened {
            let mut world = self.shared.lock();
            match one {
                Happening::Answered { node, life, sequence, outcome, stamp } => {
                    match &outcome {
                        Ok(_) => self.progress.acknowledged(node),
                        Err(failure) => self.progress.heard(node, &failure.message),
                    }
                    self.clients.answered(Ticket { node, life, sequence }, outcome, stamp, &mut world);
                }
                Happening::Read { number, outcome, stamp } => {
                    self.clients.read_done(number, outcome, stamp, &mut world);
                }
                Happening::Leader { node, event } if event.new_role == Role::Leader => {
                    world.note(format_args!("n{node}"), format_args!("leads in term {}", event.term));
                    let holds = world.judge.leaders.leads(event.term, identity(node));
                    world.judge.note(holds);
                }
                _ => {}
            }
        }
    }

    /// Records that incarnation `life` of `host` has ended.
    pub fn ended(&mut self, host: usize, life: u64, crashed: bool, now: u64) {
        let mut world = self.shared.lock();
        if crashed {
            world.judge.answered.crashed(host, life);
        } else {
            let holds = world.judge.answered.closed(host, life);
            world.judge.note(holds);
        }
        self.clients.lost(host, life, now);
    }

    /// From now on each of `hosts` must acknowledge a write until `until` (ms).
    pub fn expect(&mut self, hosts: &[usize], until: u64) {
        self.progress.expect(hosts.iter().copied(), until);
    }

    /// Has the hosts that have acknowledged nothing yet write something, and checks their time.
    pub fn probe(&mut self, now: u64, hosts: &[Host]) {
        for host in hosts.iter().filter(|host| self.progress.waits_for(host.index)) {
            if !self.clients.is_probing(host.index) {
                self.clients.probe(now, host, &self.shared);
            }
        }
        let holds = self.progress.judge(now);
        self.shared.lock().judge.note(holds);
    }

    /// Whether all hosts have acknowledged a write and applied what any has.
    pub fn has_recovered(&self, hosts: &[Host]) -> bool {
        let last = self.shared.lock().judge.same.last();
        self.progress.is_complete() && hosts.iter().filter_map(|host| self.applied(host)).all(|index| index >= last)
    }

    fn applied(&self, host: &Host) -> Option<u64> {
        Some(host.life.as_ref()?.member(Some(self.group)).1.index())
    }

    /// Reads every key on every host.
    pub fn read_all(&mut self, hosts: &[Host]) {
        hosts.iter().filter(|host| host.is_up()).for_each(|host| self.clients.read_all(host, &self.shared));
    }

    /// Whether that is not over.
    pub fn is_reading(&self) -> bool {
        self.clients.is_reading()
    }

    /// Checks the states at the end, when all hosts have recovered.
    pub fn judge_end(&self, now: u64, hosts: &[Host]) {
        let ends = hosts.iter().filter_map(|host| Some((host.index, self.applied(host)?)));
        let ends: Vec<(usize, u64)> = ends.collect();
        let mut world = self.shared.lock();
        let judge = &mut world.judge;
        let holds = judge.acknowledged.at_end(&ends, &judge.once).and_then(|()| judge.answered.at_end(now));
        judge.note(holds.and_then(|()| all_at(&ends, judge.same.last())));
    }

    /// Checks what the clients saw. Returns the violation, if there is one, how many histories were too hard to decide,
    /// how many writes were acknowledged, and the event log.
    pub fn finish(&mut self) -> (Option<Violation>, u64, u64, String) {
        let mut world = self.shared.lock();
        let too_hard = self.clients.judge(&mut world);
        let violation = world
            .judge
            .verdict()
            .map(|one| Violation::new(one.invariant, format!("{}: {}", name(self.group), one.what)));
        (
            violation,
            too_hard,
            self.clients.counts.acknowledged,
            format!("group {}\n{}", name(self.group), world.take_log()),
        )
    }
}

fn all_at(ends: &[(usize, u64)], last: u64) -> Holds {
    match ends.iter().find(|(_, index)| *index < last) {
        Some((host, index)) => {
            Err(Violation::new("progress", format!("node {host} ends at index {index}, others at {last}")))
        }
        None => Ok(()),
    }
}
