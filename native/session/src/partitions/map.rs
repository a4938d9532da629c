//! The partition map assigns partitions to servers. It is replicated in the root group (the group of all nodes), and
//! only [`Control`] commands in that log change it. It is the desired state, which each partition's leader reconciles.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::layout::{Layout, Routes};
use super::splits::{Begin, Splits, Step};

/// The node in the id of a control command; no node has this id.
pub const CONTROL_NODE: u64 = 0;

/// The layout and the placement of all partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Map {
    /// Counts its changes.
    pub epoch: u64,
    /// The initial layout.
    pub layout: Layout,
    /// Partition 1 first. The last may be the child of an unfinished or cancelled split, and then serves nothing.
    pub partitions: Vec<Partition>,
    /// Servers that give up their replicas, and are then removed.
    pub draining: BTreeSet<String>,
    /// Stored separately, so that the rest keeps the format of 0.3.0.
    #[serde(skip)]
    pub splits: Splits,
}

/// Where one partition is. Servers are named, so one that lost its disk keeps its partitions, and gets them again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The assigned servers; the first is the preferred leader. Empty in a backup.
    pub servers: Vec<String>,
    /// Those of them that may have no vote yet.
    pub joining: BTreeSet<String>,
    /// Others that may still be members, and so must keep their replica.
    pub leaving: BTreeSet<String>,
    /// The epoch at which the set of `servers` changed last, or of the last [`Control::CancelRecoveries`].
    pub changed: u64,
    /// The id of its group, set once at bootstrap, so that servers that lost their disks cannot bootstrap another.
    pub cluster: Option<[u8; 16]>,
    /// It was moved manually.
    pub pinned: bool,
}

/// The nodes that may submit to a partition's group without being its members: those of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Users {
    /// Grows with each membership of the cluster.
    pub epoch: u64,
    /// See [`user`].
    pub ids: BTreeSet<u64>,
}

/// The id under which `node` submits to partitions. Not its own: a replica on the same server may have that, too.
pub fn user(node: u64) -> u64 {
    !node
}

/// An idempotent command to a group's bookkeeping. It gets no index. Partitions are identified by number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// Creates the map, unless one exists or the store has been written to.
    Bootstrap(Map),
    /// New servers for partitions, unless the map has changed since `epoch`.
    Place { epoch: u64, moves: Vec<(u16, Vec<String>)> },
    /// A move manually; without servers, the partition is left to placement again.
    Pin { partition: u16, servers: Vec<String> },
    /// The group of the partition has a leader.
    Bootstrapped { partition: u16, cluster: [u8; 16] },
    /// Its members are the servers that the map named at the epoch `changed`.
    Settled { partition: u16, changed: u64 },
    /// Begins or ends the draining of a server.
    Drain { server: String, drains: bool },
    /// For the group of a partition, not for the map.
    Users(Users),
    /// `server` has the partition from a backup, and bootstraps its group as `cluster`.
    Restored { partition: u16, server: String, cluster: [u8; 16] },
    /// Replaces the partition's group by `cluster`, whose only member is `server`, if the group is still `former` and
    /// [`Partition::changed`] is still `changed`.
    Recovered { partition: u16, former: Option<[u8; 16]>, changed: u64, cluster: [u8; 16], server: String },
    /// No recovery of the partition that has already begun can take effect after this.
    CancelRecoveries { partition: u16 },
    /// For the group of a split's child: its revisions continue above `revision`, and these clients keep their
    /// incarnations, which own moved keys.
    Inherit { revision: u64, clients: Vec<(u64, u64)> },
    /// Plans a split. The first one of an undivided store creates the map.
    BeginSplit(Begin),
    /// Advances the plan with this id.
    Split(u64, Step),
}

impl Map {
    /// The layout that its servers must be configured with.
    pub fn configured(&self) -> Option<&Layout> {
        (!self.splits.began_undivided).then_some(&self.layout)
    }

    /// The current routes.
    pub fn routes(&self) -> Routes {
        self.splits.published.iter().fold(self.configured().map(Routes::of).unwrap_or_default(), Routes::after)
    }

    /// The partition with this number.
    pub fn partition(&self, number: u16) -> Option<&Partition> {
        self.partitions.get(usize::from(number).checked_sub(1)?)
    }

    /// All partitions with their numbers.
    pub fn numbered(&self) -> impl Iterator<Item = (u16, &Partition)> {
        (1..).zip(&self.partitions)
    }

    /// How many partitions `server` has, gets or gives up.
    pub fn held_by(&self, server: &str) -> usize {
        self.partitions.iter().filter(|partition| partition.is_held_by(server)).count()
    }

    /// Executes `control`.
    pub fn apply(&mut self, control: Control) {
        let next = self.epoch + 1;
        match control {
            Control::Place { epoch, moves } if epoch == self.epoch => {
                for (number, servers) in moves {
                    self.change(number, |partition| partition.place(servers, next));
                }
            }
            Control::Pin { partition, servers } => self.change(partition, |partition| {
                partition.pinned = !servers.is_empty();
                partition.place(servers, next);
            }),
            Control::Bootstrapped { partition, cluster } => {
                self.change(partition, |partition| partition.cluster = partition.cluster.or(Some(cluster)));
            }
            Control::Settled { partition, changed } => self.change(partition, |partition| partition.settle(changed)),
            Control::Restored { partition, server, cluster } => self.change(partition, |partition| {
                if partition.servers.is_empty() {
                    (partition.servers, partition.cluster) = (vec![server], Some(cluster));
                }
            }),
            Control::CancelRecoveries { partition } => self.change(partition, |partition| partition.changed = next),
            Control::Recovered { partition, former, changed, cluster, server } => {
                if self
                    .partition(partition)
                    .is_none_or(|present| (present.cluster, present.changed) != (former, changed))
                {
                    return;
                }
                let new =
                    Partition { servers: vec![server], cluster: Some(cluster), changed: next, ..Default::default() };
                self.change(partition, |present| *present = new);
                self.parent_recovered(partition);
            }
            Control::BeginSplit(begin) if begin.epoch == self.epoch && self.splits.current.is_none() => {
                self.begin_split(begin)
            }
            Control::Split(id, step) => self.step_split(id, step),
            Control::Drain { server, drains: true } => drop(self.draining.insert(server)),
            Control::Drain { server, drains: false } => drop(self.draining.remove(&server)),
            Control::Place { .. }
            | Control::Bootstrap(_)
            | Control::Users(_)
            | Control::Inherit { .. }
            | Control::BeginSplit(_) => return,
        }
        self.epoch = next;
    }

    fn change(&mut self, number: u16, change: impl FnOnce(&mut Partition)) {
        if let Some(partition) = usize::from(number).checked_sub(1).and_then(|at| self.partitions.get_mut(at)) {
            change(partition);
        }
    }
}

impl Partition {
    /// Whether it is assigned to `server`.
    pub fn is_on(&self, server: &str) -> bool {
        self.servers.iter().any(|one| one == server)
    }

    /// Whether `server` may be a member of its group.
    pub fn is_held_by(&self, server: &str) -> bool {
        self.is_on(server) || self.leaving.contains(server)
    }

    /// Whether it is bootstrapped, and does not move.
    pub fn is_settled(&self) -> bool {
        self.cluster.is_some() && self.joining.is_empty() && self.leaving.is_empty()
    }

    pub(super) fn place(&mut self, servers: Vec<String>, epoch: u64) {
        if servers.is_empty() {
            return;
        }
        let new: BTreeSet<String> = servers.iter().cloned().collect();
        let old: BTreeSet<String> = std::mem::replace(&mut self.servers, servers).into_iter().collect();
        if new != old {
            self.joining = &(&self.joining & &new) | &(&new - &old);
            self.leaving = &(&self.leaving | &old) - &new;
            self.changed = epoch;
        }
    }

    fn settle(&mut self, changed: u64) {
        if changed == self.changed {
            self.joining.clear();
            self.leaving.clear();
        }
    }
}
