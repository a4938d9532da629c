//! The pending events of a run, and its current faults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_engine::node::Role;

use crate::plan::{Fault, Kind, Plan, Procedure};

/// An event that is due later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    Start(usize),
    Repair(usize),
    Usual(usize),
    Mend(usize),
    Heal(u64),
    Calm,
    Readmit(usize),
    Rebuild(usize),
    /// Counts whether this host, the leader of that term, has succeeded itself as the only voter.
    CountReelection(usize, u64),
    /// Shuts this host down for so long, in ms.
    Close(usize, u64),
    Kill(usize),
    Cut(usize),
    /// Blocks everything that this host sends, for so long, in ms.
    Mute(usize, u64),
    /// Ends all extra delays of messages.
    InTime,
    /// A step of a fault whose suspension lasts so long, in ms.
    Outdate(crate::outdated::Step, u64),
}

/// The pending events and the current faults.
pub struct Agenda {
    pub(crate) faults: VecDeque<Fault>,
    pub(crate) acts: BTreeMap<(u64, u64), Act>,
    pub(crate) next: u64,
    /// How far the plan's clock is behind, because it has waited for the operator, in ms.
    pub(crate) delay: u64,
    /// Whether the plan's clock is stopped.
    pub(crate) frozen: bool,
    pub(crate) parts: BTreeMap<u64, Vec<(usize, usize)>>,
    /// The latest role of each host, with its term, since its last start.
    pub(crate) roles: BTreeMap<usize, (Role, u64)>,
    /// The hosts that have ever been voters.
    pub(crate) have_voted: BTreeSet<usize>,
    /// How often each host's disk was wiped.
    pub(crate) wipes: BTreeMap<usize, u64>,
    /// The host that lost its disk and is not a confirmed voter yet, with the event at which it was first seen as a voter again.
    pub(crate) wiped: Option<(usize, Option<u64>)>,
    /// The host that was removed from the cluster.
    pub(crate) removed: Option<usize>,
    /// Hosts whose removal was ever requested: a removal that timed out may still take effect.
    pub(crate) taken_out: BTreeSet<usize>,
    /// Hosts whose log was damaged on purpose, with the last index committed there. They may refuse their log.
    pub(crate) damaged: BTreeMap<usize, u64>,
    /// The winner of the next election is cut off for so long, and the others lose power.
    pub(crate) ambush: Option<u64>,
    /// When another host wins an election, this partition ends, and this host is killed so long after that.
    pub(crate) trap: Option<(u64, usize, u64)>,
    /// Hosts that were started at least once.
    pub(crate) present: BTreeSet<usize>,
}

impl Agenda {
    /// The agenda of `plan`.
    pub fn new(plan: &Plan) -> Agenda {
        let mut agenda = Agenda {
            faults: plan.faults.iter().copied().collect(),
            acts: BTreeMap::new(),
            next: 0,
            delay: 0,
            frozen: false,
            parts: BTreeMap::new(),
            roles: BTreeMap::new(),
            have_voted: BTreeSet::new(),
            wipes: BTreeMap::new(),
            wiped: None,
            removed: None,
            taken_out: BTreeSet::new(),
            damaged: BTreeMap::new(),
            ambush: None,
            trap: None,
            present: BTreeSet::new(),
        };
        (0..plan.founders).for_each(|host| agenda.later(plan.hosts[host].start_ms, Act::Start(host)));
        agenda
    }

    /// Takes the next fault if it is due. Faults do not overtake a procedure.
    pub(crate) fn due_fault(&mut self, now: u64) -> Option<Kind> {
        let Fault { at, kind } = *self.faults.front()?;
        if self.frozen || at + self.delay > now || matches!(kind, Kind::Operate(_)) {
            return None;
        }
        self.faults.pop_front().map(|_| kind)
    }

    /// Takes the next procedure if it is due, and sets the plan's clock back to its time.
    pub(crate) fn due_procedure(&mut self, now: u64) -> Option<Procedure> {
        let Fault { at, kind: Kind::Operate(procedure) } = *self.faults.front()? else { return None };
        self.delay = now.checked_sub(at).filter(|delay| *delay >= self.delay)?;
        self.faults.pop_front().map(|_| procedure)
    }

    /// Whether a procedure is still to come.
    pub(crate) fn has_procedures(&self) -> bool {
        self.faults.iter().any(|fault| matches!(fault.kind, Kind::Operate(_)))
    }

    pub(crate) fn later(&mut self, at: u64, act: Act) {
        self.next += 1;
        self.acts.insert((at, self.next), act);
    }

    /// Records a host's new role.
    pub fn role(&mut self, node: usize, role: Role, term: u64, stamp: u64) {
        self.roles.insert(node, (role, term));
        let voter = matches!(role, Role::Leader | Role::Follower | Role::Candidate);
        self.have_voted.extend(voter.then_some(node));
        if let Some((wiped, votes)) = &mut self.wiped
            && *wiped == node
        {
            *votes = voter.then(|| votes.unwrap_or(stamp));
        }
    }

    /// Records that a host acknowledged a request made at `call`, and that its former id has no vote any more. If it had lost
    /// its disk and was a voter again before `call`, another disk may be lost.
    pub fn acknowledged(&mut self, node: usize, call: Option<u64>) {
        if let Some((wiped, Some(votes))) = self.wiped
            && wiped == node
            && call.is_some_and(|call| call > votes)
        {
            self.wiped = None;
        }
    }

    /// Whether a host believes that it leads.
    pub fn leads(&self, node: usize) -> bool {
        self.roles.get(&node).is_some_and(|(role, _)| *role == Role::Leader)
    }

    /// Records that a requested operation has ended.
    pub fn ended(&mut self, what: &str, well: bool) {
        if what == "readmitted" && well {
            self.removed = None;
        }
    }

    /// Identifies a host with its disk: after a wipe it counts as a different node.
    pub fn identity(&self, node: usize) -> u64 {
        node as u64 + 1_000 * self.wipes.get(&node).copied().unwrap_or(0)
    }

    /// Ends all faults.
    pub fn stop(&mut self) {
        self.faults.clear();
        self.ambush = None;
        self.trap = None;
        self.acts.clear();
        self.parts.clear();
    }

    /// The hosts that have begun to close. That cannot be called off.
    pub fn closing(&self) -> Vec<usize> {
        self.acts.values().filter_map(|act| if let Act::Close(host, _) = act { Some(*host) } else { None }).collect()
    }

    /// The leader with the highest term.
    pub fn leader(&self) -> Option<usize> {
        let leading = self.roles.iter().filter(|(_, (role, _))| *role == Role::Leader);
        leading.max_by_key(|(_, (_, term))| *term).map(|(node, _)| *node)
    }
}
