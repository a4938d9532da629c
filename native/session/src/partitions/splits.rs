//! The splits that have changed a store's initial layout, and the one in progress.

use std::fmt;

use quorate_base::planted::{self, Defect};
use serde::{Deserialize, Serialize};

use super::map::{Map, Partition};
use super::{Layout, Piece, ROOT_GROUP, Routes, Split, hex};

/// The part of the map that is about splits. It is stored separately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splits {
    /// The store was created without partitions, so its servers are configured without a layout.
    pub began_undivided: bool,
    /// In the order of their publication.
    pub published: Vec<Split>,
    /// A cluster runs one split at a time.
    pub current: Option<Plan>,
    /// The id of the latest plan.
    pub last_id: u64,
    /// The latest plan that was cancelled.
    pub cancelled: Option<Cancelled>,
}

/// A split in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Grows by at least two with each plan; the number after it clears the child. It follows the wall clock, so that
    /// a root group that was recovered from a lagging server does not reuse one.
    pub id: u64,
    pub parent: u16,
    pub child: u16,
    /// The split key. If the parent is the root group, all keys move first, and a second split follows at this key.
    pub key: Vec<u8>,
    pub phase: Phase,
}

/// How far a split has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The parent serves, and the child copies from it.
    Copying,
    /// The parent may be sealed, so the split can no longer be cancelled.
    Sealing,
    /// The child serves, and the parent deletes its copy.
    Purging,
    /// The split was cancelled, and the child deletes its copy.
    Clearing,
}

/// A split that did not take place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancelled {
    pub id: u64,
    pub key: Vec<u8>,
    reason: String,
}

impl fmt::Display for Cancelled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The split at #x{} was cancelled. {}", hex(&self.key), self.reason)
    }
}

/// Plans a split, unless the map has changed since `epoch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begin {
    pub epoch: u64,
    pub time_ms: u64,
    pub key: Vec<u8>,
    /// Used only if the store is undivided.
    pub layout: Layout,
    /// The child's servers.
    pub servers: Vec<String>,
}

/// Ends a phase of a plan, and does nothing in any other phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The child has caught up.
    Seal,
    /// The child, whose group has the id `cluster`, is open.
    Publish { sealed: u64, opened: u64, cluster: Option<[u8; 16]> },
    /// The superfluous copy is deleted.
    Finish,
    /// Replaces `Finish` after all keys have left the root group, and plans the split at the key.
    Continue { epoch: u64, servers: Vec<String> },
    /// The operator's request.
    Cancel,
    /// The parent will never be sealed, for this reason.
    Abort(String),
    /// The parent of a cancelled split proved to be sealed.
    Resume,
}

impl Splits {
    /// The plan for a split at `key`, unless it is cancelled.
    pub fn running_at(&self, key: &[u8]) -> Option<&Plan> {
        self.current.as_ref().filter(|plan| plan.key == key && plan.phase != Phase::Clearing)
    }

    fn enter(&mut self, phase: Phase) {
        self.current.iter_mut().for_each(|plan| plan.phase = phase);
    }
}

impl Map {
    /// The map of an undivided store just before its first split.
    pub fn undivided(layout: Layout) -> Map {
        let splits = Splits { began_undivided: true, ..Splits::default() };
        Map { epoch: 0, layout, partitions: Vec::new(), draining: [].into(), splits }
    }

    /// The keys that a plan for a split at `key` moves, until it is published.
    pub fn moved_by(&self, key: &[u8]) -> Vec<Piece> {
        let routes = self.routes();
        match routes.partitions() {
            0 => Routes::of(&self.layout).tail(1, &[]),
            _ => routes.tail(routes.owner(key), key),
        }
    }

    pub(super) fn begin_split(&mut self, begin: Begin) {
        if self.routes().partitions() == 0 {
            self.layout = begin.layout;
        }
        self.splits.last_id = self.splits.last_id.max(begin.time_ms);
        self.plan(begin.key, begin.servers);
    }

    fn plan(&mut self, key: Vec<u8>, servers: Vec<String>) {
        let routes = self.routes();
        let parent = routes.owner(&key);
        let child = routes.partitions() + 1;
        match self.partitions.get_mut(usize::from(child) - 1) {
            None => self.partitions.push(Partition { servers, ..Partition::default() }),
            Some(spare) if spare.is_settled() && spare.servers.len() > servers.len() => {
                spare.place(spare.servers[..servers.len()].to_vec(), self.epoch + 1);
            }
            Some(_) => {}
        }
        self.splits.last_id += 2;
        self.splits.current = Some(Plan { id: self.splits.last_id, parent, child, key, phase: Phase::Copying });
    }

    pub(super) fn step_split(&mut self, id: u64, step: Step) {
        let Some(plan) = self.splits.current.clone().filter(|plan| plan.id == id) else { return };
        match (plan.phase, step) {
            (Phase::Copying, Step::Seal) | (Phase::Clearing, Step::Resume) => self.splits.enter(Phase::Sealing),
            (Phase::Sealing, Step::Publish { sealed, opened, cluster }) if cluster == self.child_cluster(&plan) => {
                let Plan { parent, child, key, .. } = plan;
                debug_assert_eq!(child, self.routes().partitions() + 1, "a cluster runs one split at a time");
                debug_assert!(sealed < opened, "a key's revisions keep growing when it moves");
                let ranges = self.moved_by(&key).into_iter().map(|range| Piece { owner: child, ..range }).collect();
                let key = if parent == ROOT_GROUP { Vec::new() } else { key };
                self.splits.published.push(Split { parent, child, key, ranges, sealed, opened });
                self.splits.enter(Phase::Purging);
            }
            (Phase::Purging | Phase::Clearing, Step::Finish) => self.splits.current = None,
            (Phase::Purging, Step::Continue { epoch, servers }) if epoch == self.epoch => self.plan(plan.key, servers),
            (Phase::Copying, Step::Cancel) => self.cancel(plan, "An operator requested it.".into()),
            (Phase::Copying | Phase::Sealing, Step::Abort(reason)) => self.cancel(plan, reason),
            (Phase::Sealing, Step::Cancel) if planted::is(Defect::SplitCancelledAfterSeal) => {
                self.splits.current = None
            }
            _ => {}
        }
    }

    /// Restarts an unpublished split of a recovered partition: the child may have writes that the parent has lost.
    pub(super) fn parent_recovered(&mut self, number: u16) {
        let unpublished = |plan: &Plan| plan.parent == number && matches!(plan.phase, Phase::Copying | Phase::Sealing);
        if let Some(plan) = self.splits.current.clone().filter(unpublished) {
            self.splits.last_id += 2;
            self.splits.current = Some(Plan { id: self.splits.last_id, phase: Phase::Copying, ..plan });
        }
    }

    fn cancel(&mut self, plan: Plan, reason: String) {
        // A child that has never run leaves nothing to clean up. One without servers is being restored.
        match self.partition(plan.child).is_some_and(|child| child.cluster.is_none() && !child.servers.is_empty()) {
            true => self.splits.current = None,
            false => self.splits.enter(Phase::Clearing),
        }
        self.splits.cancelled = Some(Cancelled { id: plan.id, key: plan.key, reason });
    }

    fn child_cluster(&self, plan: &Plan) -> Option<[u8; 16]> {
        self.partition(plan.child)?.cluster
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::map::Control;

    fn layout() -> Layout {
        Layout { replicas: 1, split_keys: Vec::new(), everywhere: vec![b"l".into(), b"x".into()] }
    }

    #[test]
    fn late_controls_change_nothing_and_a_divided_store_equals_one_created_so() {
        let mut map = Map::undivided(layout());
        let mut past = Vec::new();
        let servers = vec!["a".to_owned()];
        let mut apply = |control: &dyn Fn(&Map) -> Control| {
            past.push(control(&map));
            map.apply(control(&map));
            let expected = map.splits.clone();
            for late in &past {
                map.apply(late.clone());
                assert_eq!(map.splits, expected, "{late:?}");
            }
            map.splits.current.as_ref().map(|plan| plan.phase)
        };
        let step = |step: Step| move |map: &Map| Control::Split(map.splits.last_id, step.clone());
        let begin = Begin { epoch: 0, time_ms: 0, key: b"m".into(), layout: layout(), servers: servers.clone() };
        let publish = |cluster| step(Step::Publish { sealed: 1, opened: 2, cluster });
        for cancelled in [true, false] {
            apply(&|map| Control::BeginSplit(Begin { epoch: map.epoch, ..begin.clone() }));
            assert!(!cancelled || apply(&step(Step::Cancel)).is_none());
        }
        for partition in 1..=2 {
            apply(&|_| Control::Bootstrapped { partition, cluster: [1; 16] });
            apply(&step(Step::Seal));
            assert_eq!(apply(&step(Step::Cancel)), Some(Phase::Sealing));
            assert_eq!(apply(&publish(Some([2; 16]))), Some(Phase::Sealing));
            assert_eq!(apply(&publish(Some([1; 16]))), Some(Phase::Purging));
            let next =
                |epoch| if partition == 1 { Step::Continue { epoch, servers: servers.clone() } } else { Step::Finish };
            apply(&|map| step(next(map.epoch))(map));
        }
        let created = Routes::of(&Layout { split_keys: vec![b"m".into()], ..layout() });
        assert_eq!(map.routes().between(&[], None), created.between(&[], None));
        assert_eq!(map.routes().in_key_order(), created.in_key_order());
    }
}
