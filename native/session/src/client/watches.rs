//! A client's watches, and the revisions from which they resume on another gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use quorate_base::error::{Code, Failure};
use quorate_base::limits::{CLIENT_WATCH_BYTES_MAX, WATCHES_MAX};
use quorate_base::planted::{self, Defect};
use quorate_store::kv::op::{Barrier, Event, Read};
use quorate_store::kv::{self, WatchSink};

use crate::access::Rights;
use crate::partitions::{Routes, end_of};
use crate::protocol::{Changes, Query, Request, Subscription};
use crate::routed_watches::{RoutedWatches, Standing, Subscriptions};

struct Watch {
    /// Its `from` follows the watch's own events.
    subscription: Subscription,
    /// The position that it has in common with the other watches, see [`Partition::advance`].
    upto: u64,
    sink: Arc<dyn WatchSink>,
}

#[derive(Default)]
struct Partition {
    watches: BTreeMap<u64, Watch>,
    /// Watches whose sink refused an event, and that have not been told yet.
    lagging: BTreeSet<u64>,
    /// Watches that the current token does not permit. The gateway is not told of them.
    denied: BTreeSet<u64>,
    /// From the last [`Changes`].
    revision: u64,
    covered: u64,
    upto: u64,
}

/// All watches of a client.
#[derive(Default)]
pub struct Watches {
    routes: Routes,
    routed: RoutedWatches,
    subscribed: Subscribed,
    /// See [`Watches::take_moved`].
    moved: bool,
}

/// Their subscriptions at the gateway.
#[derive(Default)]
struct Subscribed {
    partitions: Vec<Partition>,
    last_id: u64,
    /// The gateway has been sent the subscriptions up to this id.
    sent: u64,
    /// Of those, the ones that have ended since.
    ended: Vec<Request>,
    cost: usize,
    /// Those of the latest connection.
    rights: Option<Rights>,
}

impl Watches {
    /// Starts over with a gateway that has these `routes` and `revisions`.
    pub fn restart(&mut self, routes: &Routes, revisions: &[u64]) {
        self.follow(routes);
        for (partition, revision) in self.subscribed.partitions.iter_mut().zip(revisions) {
            partition.upto += u64::from(planted::is(Defect::ClientWatchSkips));
            partition.advance();
            (partition.revision, partition.covered, partition.upto) = (partition.revision.max(*revision), 0, 0);
        }
        (self.subscribed.sent, self.subscribed.ended) = (0, Vec::new());
    }

    /// Suspends the watches that `rights` do not permit, and resumes those that they permit again. Both get a gap.
    pub fn permit(&mut self, rights: &Rights) {
        if self.subscribed.rights.replace(rights.clone()).as_ref() == Some(rights) {
            return;
        }
        for Partition { watches, lagging, denied, revision, .. } in &mut self.subscribed.partitions {
            for (id, watch) in watches {
                let permitted = rights.check_watch(watch.subscription.exact, &watch.subscription.key).is_ok();
                let changed = if permitted { denied.remove(id) } else { denied.insert(*id) };
                if changed {
                    watch.upto = watch.upto.max(*revision);
                    watch.subscription = watch.resumed();
                    lagging.insert(*id);
                }
            }
        }
        if let Some(problem) = self.problem() {
            tracing::warn!("{problem}");
        }
        self.settle();
    }

    /// Says so if watches are suspended.
    pub fn problem(&self) -> Option<String> {
        self.subscribed.partitions.iter().any(|partition| !partition.denied.is_empty()).then(|| {
            "The current token may not read what some watches, structures or locks follow, so they receive no changes. \
             Close them, or supply a token with the former rights."
                .into()
        })
    }

    /// Continues all watches, after a gap, in a restored cluster that has these `routes` and `revisions`.
    pub fn start_over(&mut self, routes: &Routes, revisions: &[u64]) {
        let partition = |(number, revision): (u16, &u64)| Partition {
            revision: routes.valid_from(number).max(*revision),
            ..Partition::default()
        };
        let partitions = (0..).zip(revisions).map(partition).collect();
        self.subscribed = Subscribed { partitions, last_id: self.subscribed.last_id, ..Subscribed::default() };
        (self.routes, self.moved) = (routes.clone(), true);
        self.routed.start_over(routes, &mut self.subscribed);
        for partition in &mut self.subscribed.partitions {
            partition.lagging = partition.watches.keys().copied().collect();
        }
        self.settle();
    }

    /// Whether `routes` are the known ones, or result from splitting those.
    pub fn can_follow(&self, routes: &Routes) -> bool {
        let new = routes.splits().iter().skip(self.routes.version().into());
        self.subscribed.partitions.is_empty() || new.fold(self.routes.clone(), Routes::after) == *routes
    }

    /// Adopts `routes`.
    pub fn follow(&mut self, routes: &Routes) {
        self.routes = routes.clone();
        self.subscribed.partitions.resize_with(usize::from(routes.partitions()) + 1, Partition::default);
        for (number, partition) in (0..).zip(&mut self.subscribed.partitions) {
            partition.revision = partition.revision.max(routes.valid_from(number));
        }
        self.advance();
    }

    fn advance(&mut self) {
        self.moved |= self.routed.advance(&self.routes, &mut self.subscribed);
    }

    /// Whether watches may have entered a partition, or ended on their way to one, since the last call.
    pub fn take_moved(&mut self) -> bool {
        mem::take(&mut self.moved)
    }

    /// Whether a watch that wants progress is still on its way to `partition`.
    pub fn is_expected_in(&self, partition: u16) -> bool {
        self.routed.is_expected_in(&self.routes, partition)
    }

    /// Whether the answer to `query` could be ahead of such a watch.
    pub fn would_overtake(&self, query: &Query) -> bool {
        if !self.routed.is_moving() {
            return false;
        }
        let (from, to) = match (!query.barrier).then(|| Read::decode(&query.body)) {
            None => {
                let key = Barrier::decode(&query.body).key;
                (key.clone(), end_of(&key))
            }
            Some(Ok(Read::Get { key } | Read::Expiry { key } | Read::Session { key, .. })) => {
                return self.is_expected_in(self.routes.owner(&key));
            }
            Some(Ok(
                Read::Scan { prefix, .. }
                | Read::Count { prefix }
                | Read::Total { prefix }
                | Read::Declared { prefix, .. },
            )) => (prefix.clone(), end_of(&prefix)),
            Some(Ok(Read::Walk { from, to, .. })) => (from, Some(to.to_vec())),
            Some(_) => return false,
        };
        self.routes.between(&from, to.as_deref()).iter().any(|piece| self.is_expected_in(piece.owner))
    }

    /// The partitions that have watches, as a bit set.
    pub fn partitions(&self) -> u128 {
        let watched = self.subscribed.partitions.iter().enumerate().filter(|(_, one)| !one.watches.is_empty());
        watched.map(|(number, _)| 1u128 << number).sum()
    }

    /// The newest known revision of the root group.
    pub fn revision(&self) -> u64 {
        self.subscribed.partitions.first().map_or(0, |root| root.revision)
    }

    /// What the client knows of the store in `cluster`, and how far `watch` has got.
    pub fn standing(&self, cluster: [u8; 16], watch: Option<u64>) -> Standing {
        Standing {
            cluster,
            routes: Arc::new(self.routes.clone()),
            newest: self.subscribed.partitions.iter().map(|partition| partition.revision).collect(),
            positions: self.routed.positions(&self.subscribed, watch),
            seals: BTreeMap::new(),
        }
    }

    /// Starts a watch, and returns its id. Fails with `Invalid`, `CrossPartition`, `Overloaded`.
    pub fn add(&mut self, watch: kv::Watch) -> Result<u64, Failure> {
        if self.routed.count() >= WATCHES_MAX {
            return Err(overloaded(WATCHES_MAX));
        }
        self.routed.add(&self.routes, &mut self.subscribed, watch)
    }

    /// Ends a watch, if it exists.
    pub fn remove(&mut self, id: u64) {
        self.moved |= self.routed.remove(&mut self.subscribed, id);
    }

    /// The requests that bring the gateway up to date.
    pub fn take_requests(&mut self) -> Vec<Request> {
        let Subscribed { partitions, last_id, sent, ended, .. } = &mut self.subscribed;
        let mut requests = mem::take(ended);
        if sent < last_id {
            for (number, partition) in (0..).zip(partitions) {
                let new = partition.watches.range(*sent + 1..).filter(|(id, _)| !partition.denied.contains(id));
                let new: Vec<_> = new.map(|(_, watch)| (watch.resumed(), watch.sink.wants_values())).collect();
                requests.extend((!new.is_empty()).then_some(Request::Watch(number, new)));
            }
            *sent = *last_id;
        }
        requests
    }

    /// Delivers `changes`. Fails with `Invalid` if they are malformed, and then delivers none.
    pub fn deliver(&mut self, partition: u16, changes: Changes) -> Result<(), Failure> {
        let partition = self.subscribed.partitions.get_mut(usize::from(partition));
        let partition =
            partition.ok_or_else(|| Failure::invalid("The server sent changes of an unknown partition."))?;
        partition.deliver(changes).map(|()| self.advance())
    }

    /// Tells lagging watches what they have missed, if their sinks have room again.
    pub fn settle(&mut self) {
        self.subscribed.partitions.iter_mut().for_each(Partition::settle);
    }
}

fn overloaded(count: usize) -> Failure {
    Failure::new(Code::Overloaded, format!("{count} watches are registered already. Close those that are not needed."))
}

impl Watch {
    fn resumed(&self) -> Subscription {
        Subscription { from: self.subscription.from.max(self.upto.saturating_add(1)), ..self.subscription.clone() }
    }
}

impl Subscriptions for Subscribed {
    fn start(&mut self, partition: u16, watch: kv::Watch) -> Result<u64, Failure> {
        let kv::Watch { sink, from, exact, key, .. } = watch;
        let id = self.last_id + 1;
        let partition = &mut self.partitions[usize::from(partition)];
        let from = if from == 0 { partition.revision.saturating_add(1) } else { from };
        let subscription = Subscription { id, from, exact, progress: sink.wants_progress(), key: key.into() };
        if self.cost + subscription.cost() > CLIENT_WATCH_BYTES_MAX {
            return Err(overloaded(self.partitions.iter().map(|partition| partition.watches.len()).sum()));
        }
        (self.last_id, self.cost) = (id, self.cost + subscription.cost());
        if self.rights.as_ref().is_some_and(|rights| rights.check_watch(exact, &subscription.key).is_err()) {
            partition.denied.insert(id);
            partition.lagging.insert(id);
        }
        partition.watches.insert(id, Watch { subscription, upto: from - 1, sink });
        Ok(id)
    }

    fn stop(&mut self, number: u16, id: u64) {
        let partition = &mut self.partitions[usize::from(number)];
        let Some(watch) = partition.watches.remove(&id) else { return };
        partition.lagging.remove(&id);
        partition.denied.remove(&id);
        self.cost -= watch.subscription.cost();
        self.ended.extend((id <= self.sent).then_some(Request::Unwatch(number, id)));
    }

    /// Ignores the watch's own events, so that all watches of a partition leave it together.
    fn position(&self, partition: u16, id: u64) -> Option<(u64, bool)> {
        let partition = &self.partitions[usize::from(partition)];
        let common = match id <= partition.covered {
            // It waits for nothing, and must not hold up a split.
            _ if partition.denied.contains(&id) => u64::MAX,
            true => partition.upto,
            false => 0,
        };
        Some((partition.watches.get(&id)?.upto.max(common), partition.lagging.contains(&id)))
    }
}

impl Partition {
    /// Applies the common position to each watch. This is linear, so it is done only before that position is lost.
    fn advance(&mut self) {
        for (_, watch) in self.watches.range_mut(..=self.covered) {
            watch.upto = watch.upto.max(self.upto);
        }
    }

    fn deliver(&mut self, changes: Changes) -> Result<(), Failure> {
        let events = changes.events.into_iter().map(|(id, event)| Ok((id, Event::decode(event)?)));
        let events: Vec<(u64, Event)> = events.collect::<Result<_, Failure>>()?;
        self.settle();
        // Progress comes last. A gateway replays one watch after the other, but a transaction may span several.
        let mut progress = BTreeMap::new();
        for (id, event) in events {
            if matches!(event, Event::Progress { .. }) {
                progress.insert(id, event);
            } else {
                progress.remove(&id);
                self.send(id, &event);
            }
        }
        progress.into_iter().for_each(|(id, event)| self.send(id, &event));
        if changes.upto < self.upto {
            self.advance();
        }
        (self.revision, self.covered, self.upto) = (self.revision.max(changes.revision), changes.covered, changes.upto);
        Ok(())
    }

    fn send(&mut self, id: u64, event: &Event) {
        let Some(Watch { subscription, sink, .. }) = self.watches.get_mut(&id) else { return };
        subscription.from = subscription.from.max(event.next_revision());
        if !self.lagging.contains(&id) && !sink.event(event.encode()) {
            self.lagging.insert(id);
        }
    }

    fn settle(&mut self) {
        let refuses = |watch: &Watch| !watch.sink.event(Event::Compacted { oldest: watch.subscription.from }.encode());
        self.lagging.retain(|id| self.watches.get(id).is_some_and(refuses));
    }
}
