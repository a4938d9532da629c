//! A client's watches, and the revisions from which they resume on another gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use crate::base::error::{Code, Failure};
use crate::base::limits::{CLIENT_WATCH_BYTES_MAX, WATCHES_MAX};
use crate::base::planted::{self, Defect};
use crate::kv::WatchSink;
use crate::kv::op::Event;
use crate::protocol::{Changes, Request, Subscription};

struct Watch {
    /// Its `from` follows the watch's own events; [`Partition::advance`] adds what all watches have in common.
    subscription: Subscription,
    sink: Arc<dyn WatchSink>,
}

#[derive(Default)]
struct Partition {
    watches: BTreeMap<u64, Watch>,
    /// Watches whose sink refused an event, and that have not been told yet.
    lagging: BTreeSet<u64>,
    /// From the last [`Changes`].
    revision: u64,
    covered: u64,
    upto: u64,
}

/// All watches of a client.
#[derive(Default)]
pub struct Watches {
    partitions: Vec<Partition>,
    last_id: u64,
    /// The gateway has been sent the watches up to this id.
    sent: u64,
    /// Of those, the ones that have ended since.
    ended: Vec<Request>,
    count: usize,
    cost: usize,
}

impl Watches {
    /// Starts over with a gateway that has these `revisions`.
    pub fn restart(&mut self, revisions: &[u64]) {
        self.partitions.resize_with(revisions.len(), Partition::default);
        for (partition, revision) in self.partitions.iter_mut().zip(revisions) {
            partition.upto += u64::from(planted::is(Defect::ClientWatchSkips));
            partition.advance();
            (partition.revision, partition.covered, partition.upto) = (partition.revision.max(*revision), 0, 0);
        }
        (self.sent, self.ended) = (0, Vec::new());
    }

    /// The newest known revision of the root group.
    pub fn revision(&self) -> u64 {
        self.partitions.first().map_or(0, |root| root.revision)
    }

    /// Starts a watch on `partitions`, and returns its id. Fails with `Overloaded`.
    pub fn add(
        &mut self,
        partitions: &[u16],
        from: u64,
        exact: bool,
        key: &[u8],
        sink: &Arc<dyn WatchSink>,
    ) -> Result<u64, Failure> {
        let (id, key) = (self.last_id + 1, Bytes::copy_from_slice(key));
        let wanted = Subscription { id, from, exact, progress: sink.wants_progress(), key };
        let cost = self.cost + wanted.cost() * partitions.len();
        if self.count >= WATCHES_MAX || cost > CLIENT_WATCH_BYTES_MAX {
            let message = format!("{} watches are registered already. Close those that are not needed.", self.count);
            return Err(Failure::new(Code::Overloaded, message));
        }
        (self.last_id, self.count, self.cost) = (id, self.count + 1, cost);
        for number in partitions {
            let partition = &mut self.partitions[usize::from(*number)];
            let from = if from == 0 { partition.revision.saturating_add(1) } else { from };
            let subscription = Subscription { from, ..wanted.clone() };
            partition.watches.insert(id, Watch { subscription, sink: sink.clone() });
        }
        Ok(id)
    }

    /// Ends a watch, if it exists.
    pub fn remove(&mut self, id: u64) {
        let before = self.cost;
        for (number, partition) in (0..).zip(&mut self.partitions) {
            let Some(watch) = partition.watches.remove(&id) else { continue };
            partition.lagging.remove(&id);
            self.cost -= watch.subscription.cost();
            self.ended.extend((id <= self.sent).then_some(Request::Unwatch(number, id)));
        }
        self.count -= usize::from(self.cost < before);
    }

    /// The requests that bring the gateway up to date.
    pub fn take_requests(&mut self) -> Vec<Request> {
        let mut requests = mem::take(&mut self.ended);
        if self.sent < self.last_id {
            for (number, partition) in (0..).zip(&self.partitions) {
                let new = partition.watches.range(self.sent + 1..).map(|(_, watch)| watch.subscription.clone());
                let new: Vec<Subscription> = new.collect();
                requests.extend((!new.is_empty()).then_some(Request::Watch(number, new)));
            }
            self.sent = self.last_id;
        }
        requests
    }

    /// Delivers `changes`. Fails with `Invalid` if they are malformed, and then delivers none.
    pub fn deliver(&mut self, partition: u16, changes: Changes) -> Result<(), Failure> {
        let partition = self.partitions.get_mut(usize::from(partition));
        partition.ok_or_else(|| Failure::invalid("The server sent changes of an unknown partition."))?.deliver(changes)
    }

    /// Tells lagging watches what they have missed, if their sinks have room again.
    pub fn settle(&mut self) {
        self.partitions.iter_mut().for_each(Partition::settle);
    }
}

impl Partition {
    /// Applies the common position to each watch. This is linear, so it is done only before that position is lost.
    fn advance(&mut self) {
        for (_, Watch { subscription, .. }) in self.watches.range_mut(..=self.covered) {
            subscription.from = subscription.from.max(self.upto.saturating_add(1));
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
        let Some(Watch { subscription, sink }) = self.watches.get_mut(&id) else { return };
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
