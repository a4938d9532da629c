//! Looks at the groups of the partitions, and asks for moves.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_engine::node::{Inspection, Role};
use quorate_linear::rng::Rng;

use super::directory;
use crate::driver::Run;
use crate::invariants::one_leader::OneLeader;
use crate::invariants::{Violation, voters};

/// How long a caller waits for a move.
const MOVE: Duration = Duration::from_secs(5);

/// Raft id, role, term, and the index of the membership.
type Noted = (u64, Role, u64, Option<u64>);

/// What was seen of the replicas.
#[derive(Default)]
pub struct Replicas {
    /// The partitions that an operator has recovered, which replaces their voters.
    recovered: Vec<u16>,
    /// By the id of the group.
    leaders: BTreeMap<Option<[u8; 16]>, OneLeader>,
    /// For each partition that has taken commands, the replica that had the newest members.
    newest: BTreeMap<u16, Inspection>,
    /// By partition and raft id: the host, with the identity of its disk.
    places: BTreeMap<(u16, u64), (usize, u64)>,
    /// What the event log says last about each partition on each host.
    noted: BTreeMap<(u16, usize), Noted>,
}

impl Replicas {
    /// Stops checking the membership of `partition`.
    pub fn recover(&mut self, partition: u16) {
        self.recovered.push(partition);
        self.places.retain(|(number, _), _| *number != partition);
    }

    /// The number of terms in which `partition` has had a leader.
    pub fn elections(&self, partition: u16) -> u64 {
        self.newest.get(&partition).and_then(|seen| self.leaders.get(&seen.cluster)).map_or(0, OneLeader::count)
    }

    fn remember(&mut self, partition: u16, place: (usize, u64), seen: Inspection) {
        self.places.insert((partition, seen.node), place);
        if self.newest.get(&partition).is_none_or(|newest| newest.membership < seen.membership) {
            self.newest.insert(partition, seen);
        }
    }
}

impl Run<'_> {
    /// Checks that no replica was deleted while it has a vote.
    pub(crate) fn check_deleted_replicas(&self) {
        for ((partition, id), (host, disk)) in &self.replicas.places {
            let votes = self.replicas.newest[partition].members.iter().any(|(member, _, votes)| member == id && *votes);
            if votes
                && *disk == self.agenda.identity(*host)
                && !directory(self.hosts[*host].data_dir(), *partition).exists()
            {
                let what = format!("node {host} deleted its replica of partition {partition}, which has a vote");
                self.shared.lock().judge.note(Err(Violation::new("members", what)));
            }
        }
    }

    /// The numbers of the partitions, including those that splits have added.
    pub(crate) fn partitions(&self) -> std::ops::RangeInclusive<u16> {
        if self.plan.bank.is_none() {
            return self.plan.partitions();
        }
        let known = self.hosts.iter().filter_map(|host| host.with(|life| life.node.partitions().len()));
        1..=known.max().unwrap_or(0) as u16
    }

    /// The running replicas of `partition`, by host.
    pub(crate) fn replicas_of(&self, partition: u16) -> BTreeMap<usize, Inspection> {
        let seen = self.hosts.iter().map(|host| host.with(|life| life.node.inspect_partition(partition)).flatten());
        seen.enumerate().filter_map(|(host, seen)| Some((host, seen?))).collect()
    }

    /// The hosts that vote in `partition`, running or not; none before its first command.
    pub(crate) fn voters_of(&self, partition: u16) -> Vec<usize> {
        let members = self.replicas.newest.get(&partition).map_or(&[][..], |seen| &seen.members);
        let votes = |name: &str| members.iter().any(|(_, member, votes)| *votes && member.name == name);
        self.hosts.iter().filter(|host| votes(&host.name)).map(|host| host.index).collect()
    }

    /// Checks the leaders, and notes what has changed.
    pub(crate) fn check_replicas(&mut self) {
        for partition in self.partitions() {
            for (host, seen) in self.replicas_of(partition) {
                if let Some(ledger) = self.users.ledgers.get(&partition) {
                    ledger.lock().may_forget |= seen.snapshot.is_some() || seen.incarnation > 1;
                }
                let mut world = self.shared.lock();
                if seen.role == Role::Leader && seen.voted_for == Some(seen.node) {
                    world
                        .judge
                        .note(self.replicas.leaders.entry(seen.cluster).or_default().leads(seen.term, seen.node));
                }
                let state = (seen.node, seen.role, seen.term, seen.membership.map(|id| id.index));
                if self.replicas.noted.insert((partition, host), state) != Some(state) {
                    let members: Vec<_> = seen.members.iter().map(|(_, one, votes)| (&one.name, votes)).collect();
                    let id = seen.node;
                    let role = seen.role.name();
                    let term = seen.term;
                    let what = format!("p{partition} as {id:x} is {role} in term {term} of {members:?}");
                    world.note(format_args!("n{host}"), what);
                }
                if seen.index > 0 && !self.replicas.recovered.contains(&partition) {
                    world.revisions.reached(partition, seen.index);
                    if let Some(membership) = voters::applied(&seen) {
                        let holds = world.judge.voters.saw(partition, self.plan.replicas(), membership);
                        world.judge.note(holds);
                    }

                    self.replicas.remember(partition, (host, self.agenda.identity(host)), seen);
                }
            }
        }
    }

    /// No fault damages the files of a replica. The engine would copy it again, which hides the defect.
    pub(crate) fn check_replica_refusals(&self) {
        let partitions = self.hosts.iter().filter_map(|host| host.with(|life| life.node.partitions())).flatten();
        for (server, problem) in partitions.flat_map(|partition| partition.problems) {
            if crate::recovery::is_refusal(&problem) {
                let what = format!("a replica on {server} refuses undamaged data: {problem}");
                self.shared.lock().judge.note(Err(Violation::new("progress", what)));
            }
        }
    }

    /// The leader that a fault hits now: that of each partition in turn, and `None` for that of the root group.
    pub(crate) fn partition_leader(&self) -> Option<usize> {
        self.leader_of((self.now % (u64::from(*self.partitions().end()) + 1)) as u16)
    }

    /// The leader of `partition` with the highest term.
    pub(crate) fn leader_of(&self, partition: u16) -> Option<usize> {
        let leading = self.replicas_of(partition).into_iter().filter(|(_, seen)| seen.role == Role::Leader);
        leading.max_by_key(|(_, seen)| seen.term).map(|(host, _)| host)
    }

    /// Whether every partition survives the loss of a disk: it has three voters or more, who all run and agree that
    /// they are.
    pub(crate) fn partitions_are_whole(&self) -> bool {
        // The child of a split is not listed until it is published.
        let child =
            self.plan.bank.map(|_| self.partitions().end() + 1).filter(|child| !self.replicas_of(*child).is_empty());
        self.plan.replicas().is_none_or(|replicas| replicas >= 3)
            && self.partitions().chain(child).all(|partition| self.running_voters(partition) >= Some(3))
    }

    /// Whether all voters of every partition run.
    pub(crate) fn all_replicas_vote(&self) -> Result<(), String> {
        let lacking = self.partitions().find(|partition| self.running_voters(*partition) < Some(1));
        lacking.map_or(Ok(()), |partition| Err(format!("partition {partition} lacks a voter")))
    }

    /// How many voters `partition` has, if they all run and agree that they are.
    fn running_voters(&self, partition: u16) -> Option<usize> {
        let all = self.replicas_of(partition);
        let newest = all.values().max_by_key(|seen| seen.membership)?;
        let agrees = |id: u64| all.values().any(|seen| seen.node == id && seen.committed >= newest.membership);
        let voters = newest.members.iter().filter(|(_, _, votes)| *votes);
        voters.clone().all(|(id, _, _)| agrees(*id)).then(|| voters.count())
    }

    /// Asks `via` for the move that `choice` stands for. False if it is down.
    pub(crate) fn move_some(&self, via: usize, choice: u64) -> bool {
        let (Some(replicas), mut rng) = (self.plan.replicas(), Rng::new(choice)) else { return false };
        let mut servers: Vec<String> = self.agenda.present.iter().map(|host| self.plan.name(*host)).collect();
        servers.sort_by_cached_key(|_| rng.next_u64());
        servers.truncate(if rng.chance(15) { 0 } else { replicas });
        self.move_to(via, 1 + rng.below(self.partitions().len() as u64) as u16, servers)
    }

    pub(super) fn move_to(&self, via: usize, partition: u16, servers: Vec<String>) -> bool {
        self.shared.lock().note(format_args!("n{via}"), format_args!("moves p{partition} to {servers:?}"));
        self.ask(via, "moved", |life| life.node.move_partition(partition, servers, MOVE))
    }
}
