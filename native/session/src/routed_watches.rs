//! Watches that follow their keys through splits, on members and clients alike.
//!
//! A watch has one subscription in each partition that holds some of its keys. It subscribes to the child of a split
//! only once the parent has delivered everything up to the seal, which keeps each key's events in order.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use quorate_base::planted::{self, Defect};
use quorate_store::kv::op::{check_key, check_prefix};
use quorate_store::kv::{SealedRange, Watch, WatchSink};

use crate::partitions::cursor::{Positions, entered};
use crate::partitions::{ROOT_GROUP, Routes, Split, end_of};

/// Subscriptions to single partitions.
pub trait Subscriptions {
    /// Returns the id of a new subscription. Revision 0 stands for the one after the newest known.
    fn start(&mut self, partition: u16, watch: Watch) -> Result<u64, Failure>;

    fn stop(&mut self, partition: u16, id: u64);

    /// The revision up to which it has been served, and whether it has yet to be told of dropped events.
    fn position(&self, partition: u16, id: u64) -> Option<(u64, bool)>;
}

/// A member or a client, as far as a host's watches need it.
pub trait WatchSource: Send + Sync {
    /// Starts a watch, and returns its id. Fails as [`RoutedWatches::add`], and on a client with `Denied`.
    fn add(&self, watch: Watch) -> Result<u64, Failure>;

    /// Ends a watch. No event arrives after this has returned.
    fn remove(&self, id: u64);

    /// Waits for deliveries that have begun. Fails with `Unavailable` until the cluster is known.
    fn standing(&self, watch: Option<u64>) -> Result<Standing, Failure>;
}

/// What a process knows of its store, and how far one watch has got.
pub struct Standing {
    pub cluster: [u8; 16],
    /// At least as new as `positions`.
    pub routes: Arc<Routes>,
    /// The newest known revision of the root group and of each partition.
    pub newest: Vec<u64>,
    /// See [`RoutedWatches::positions`].
    pub positions: Positions,
    /// The seals of those partitions. Only a member knows them.
    pub seals: BTreeMap<u16, Vec<SealedRange>>,
}

/// Tells a sink which partition each event comes from.
struct Labelled(u16, Arc<dyn WatchSink>);

impl WatchSink for Labelled {
    fn event(&self, event: Vec<u8>) -> bool {
        self.1.partition_event(self.0, event)
    }

    fn wants_progress(&self) -> bool {
        self.1.wants_progress()
    }

    fn wants_values(&self) -> bool {
        self.1.wants_values()
    }
}

struct Routed {
    watch: Watch,
    /// By partition.
    subscriptions: BTreeMap<u16, u64>,
    /// The children to which it has yet to subscribe, oldest first.
    ahead: Vec<u16>,
    /// The version of the routes that `ahead` reflects.
    version: u16,
    warned: bool,
}

/// All watches of a node or a client.
#[derive(Default)]
pub struct RoutedWatches {
    watches: BTreeMap<u64, Routed>,
    /// Those with a split ahead.
    moving: BTreeSet<u64>,
    /// Every watch reflects at least this version of the routes.
    version: u16,
    last_id: u64,
}

impl RoutedWatches {
    /// Starts `watch` at its positions, or else where its keys were at its first revision. Fails with `Invalid`,
    /// `CrossPartition`, `Unavailable`, and as `to`.
    pub fn add(&mut self, routes: &Routes, to: &mut dyn Subscriptions, watch: Watch) -> Result<u64, Failure> {
        (if watch.exact { check_key(&watch.key) } else { check_prefix(&watch.key) })?;
        let start = if watch.positions.is_empty() { start_at_revision } else { start_at_positions };
        let (starts, ahead) = start(routes, &watch)?;
        let version = routes.version();
        let mut routed = Routed { watch, subscriptions: BTreeMap::new(), ahead, version, warned: false };
        if let Err(failure) = starts.into_iter().try_for_each(|(number, from)| routed.subscribe(to, number, from)) {
            routed.stop(to);
            return Err(failure);
        }
        self.last_id += 1;
        self.moving.extend((!routed.ahead.is_empty()).then_some(self.last_id));
        self.watches.insert(self.last_id, routed);
        Ok(self.last_id)
    }

    /// The partitions that the watch `id` is reading, and the revisions up to which it has been served.
    pub fn positions(&self, to: &dyn Subscriptions, id: Option<u64>) -> Positions {
        let subscriptions = id.and_then(|id| self.watches.get(&id)).into_iter().flat_map(|one| &one.subscriptions);
        subscriptions.filter_map(|(partition, id)| Some((*partition, to.position(*partition, *id)?.0))).collect()
    }

    /// Ends a watch, if it exists. Returns whether `is_expected_in` may have changed.
    pub fn remove(&mut self, to: &mut dyn Subscriptions, id: u64) -> bool {
        let Some(routed) = self.watches.remove(&id) else { return false };
        let expected = self.moving.remove(&id) && routed.watch.sink.wants_progress();
        routed.stop(to);
        expected
    }

    /// Subscribes all watches anew, from now on, to a cluster with unrelated `routes`. `to` has no subscriptions.
    pub fn start_over(&mut self, routes: &Routes, to: &mut dyn Subscriptions) {
        (self.moving, self.version) = (BTreeSet::new(), routes.version());
        for routed in self.watches.values_mut() {
            (routed.subscriptions, routed.ahead, routed.version) = (BTreeMap::new(), Vec::new(), routes.version());
            for partition in owners(routes, &routed.watch) {
                if let Err(failure) = routed.subscribe(to, partition, 0) {
                    tracing::error!("A watch receives no events from partition {partition} any more. {failure}");
                }
            }
        }
    }

    /// Whether any watch has a split ahead.
    pub fn is_moving(&self) -> bool {
        !self.moving.is_empty()
    }

    pub fn count(&self) -> usize {
        self.watches.len()
    }

    /// Whether a watch that wants progress may still be on its way to `partition`.
    pub fn is_expected_in(&self, routes: &Routes, partition: u16) -> bool {
        let mut moving = self.moving.iter().filter_map(|id| self.watches.get(id));
        !planted::is(Defect::ChildAnswersBeforeWatch)
            && (self.version < routes.version()
                || moving.any(|routed| routed.watch.sink.wants_progress() && routed.ahead.contains(&partition)))
    }

    /// Moves on every watch that has reached a seal. Returns whether `is_expected_in` may have changed.
    pub fn advance(&mut self, routes: &Routes, to: &mut dyn Subscriptions) -> bool {
        let mut changed = self.version < routes.version();
        if changed {
            self.version = routes.version();
            self.moving.extend(self.watches.keys());
        }
        self.moving.retain(|id| {
            let Some(routed) = self.watches.get_mut(id) else { return false };
            changed |= routed.advance(routes, to) && routed.watch.sink.wants_progress();
            !routed.ahead.is_empty()
        });
        changed
    }
}

impl Routed {
    fn subscribe(&mut self, to: &mut dyn Subscriptions, partition: u16, from: u64) -> Result<(), Failure> {
        let Watch { sink, exact, key, .. } = &self.watch;
        let sink = if partition == ROOT_GROUP { sink.clone() } else { Arc::new(Labelled(partition, sink.clone())) };
        self.subscriptions.insert(partition, to.start(partition, Watch::new(from, *exact, key, sink))?);
        Ok(())
    }

    fn stop(self, to: &mut dyn Subscriptions) {
        self.subscriptions.into_iter().for_each(|(partition, id)| to.stop(partition, id));
    }

    fn advance(&mut self, routes: &Routes, to: &mut dyn Subscriptions) -> bool {
        let new = routes.splits().iter().skip(self.version.into());
        self.ahead.extend(new.filter(|split| overlaps(split, &self.watch)).map(|split| split.child));
        self.version = self.version.max(routes.version());
        let before = self.ahead.len();
        let mut ahead = mem::take(&mut self.ahead);
        ahead.retain(|child| !routes.origin(*child).is_some_and(|split| self.cross(split, to)));
        self.ahead = ahead;
        if self.ahead.len() == before {
            return false;
        }
        let mut needed = owners(routes, &self.watch);
        needed.extend(self.ahead.iter().filter_map(|child| Some(routes.origin(*child)?.parent)));
        let (kept, left) = mem::take(&mut self.subscriptions).into_iter().partition(|(one, _)| needed.contains(one));
        self.subscriptions = kept;
        left.into_iter().for_each(|(partition, id)| to.stop(partition, id));
        true
    }

    /// Subscribes to the child of `split` if the parent has reached the seal.
    fn cross(&mut self, split: &Split, to: &mut dyn Subscriptions) -> bool {
        let Some(&id) = self.subscriptions.get(&split.parent) else { return false };
        let Some((upto, lagging)) = to.position(split.parent, id) else { return false };
        if upto < split.sealed && !planted::is(Defect::WatchLeavesParentEarly) {
            return false;
        }
        let mut from = split.sealed + 1;
        if split.ranges.iter().any(|range| self.watch.lies_within(&range.from, range.to.as_deref())) {
            // First, so that the child's subscription can take its place in the quota.
            to.stop(split.parent, id);
            self.subscriptions.remove(&split.parent);
            // Asked for the seal's revision, the child reports the gap that the parent no longer can.
            from = if lagging { split.sealed } else { from.max(self.watch.from) };
        }
        if planted::is(Defect::WatchJoinsChildLate) {
            from = split.opened + 2;
        }
        tracing::debug!("A watch continues in partition {} at revision {from}.", split.child);
        let Err(failure) = self.subscribe(to, split.child, from) else { return true };
        if !mem::replace(&mut self.warned, true) {
            tracing::warn!("A watch's events from the new partition {} are delayed. {failure}", split.child);
        }
        false
    }
}

/// The first revision in each partition in which a watch starts, and the children that it enters later.
type Start = (Vec<(u16, u64)>, Vec<u16>);

fn start_at_revision(routes: &Routes, watch: &Watch) -> Result<Start, Failure> {
    let mut partitions = owners(routes, watch);
    let mut ahead = Vec::new();
    let is_cut = partitions.len() > 1;
    for split in routes.splits().iter().rev() {
        if (1..=split.sealed).contains(&watch.from) && partitions.remove(&split.child) {
            partitions.insert(split.parent);
            ahead.insert(0, split.child);
        }
    }
    // Revisions of different partitions are not comparable.
    if (watch.from > 0 && partitions.len() > 1) || (is_cut && watch.sink.wants_progress()) {
        routes.of_prefix(&watch.key)?;
    }
    Ok((partitions.into_iter().map(|partition| (partition, watch.from)).collect(), ahead))
}

fn start_at_positions(routes: &Routes, watch: &Watch) -> Result<Start, Failure> {
    if watch.positions.keys().any(|partition| *partition > routes.partitions()) {
        return Err(Failure::new(Code::Unavailable, "The cluster was restored while the watch started. Try again."));
    }
    let entered = entered(routes, &watch.positions);
    let ahead = routes.splits().iter().filter(|split| overlaps(split, watch) && !entered.contains(&split.child));
    let starts = watch.positions.iter().map(|(partition, position)| (*partition, position.saturating_add(1)));
    Ok((starts.collect(), ahead.map(|split| split.child).collect()))
}

fn owners(routes: &Routes, watch: &Watch) -> BTreeSet<u16> {
    if watch.exact { [routes.owner(&watch.key)].into() } else { routes.owners(&watch.key).into_iter().collect() }
}

fn overlaps(split: &Split, watch: &Watch) -> bool {
    if watch.exact { split.contains(&watch.key) } else { split.overlaps(&watch.key, end_of(&watch.key).as_deref()) }
}
