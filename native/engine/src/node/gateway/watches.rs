//! One client's watches, as watches of this node. An idle one costs nothing.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::select_all;
use quorate_base::error::Failure;
use quorate_base::limits::SEND_QUEUE_BYTES;
use quorate_base::runtime::watch;
use quorate_session::access::Rights;
use quorate_session::partitions::Routes;
use quorate_session::protocol::{Changes, Outbound, Response, Subscription, too_many_watches};
use quorate_store::kv::op::{Event, check_prefix};
use quorate_store::kv::remote_watch::RemoteWatches;
use quorate_store::kv::{Watch, WatchSink};

use super::budget::Share;
use super::context::Caller;
use super::operations::Target;
use super::outbox::Outbox;

struct Sink {
    rights: Arc<Rights>,
    outbox: Arc<Outbox>,
    partition: u16,
    id: u64,
    progress: bool,
    values: bool,
}

impl WatchSink for Sink {
    /// Never refuses: the outbox reports a gap together with the position that skips it.
    fn event(&self, event: Vec<u8>) -> bool {
        let encoded = Bytes::from(event);
        match Event::decode(encoded.clone()) {
            Ok(event) => {
                if let Some(visible) = self.rights.filter_event(&event, encoded) {
                    self.outbox.event(self.partition, self.id, visible, event.next_revision());
                }
            }
            Err(failure) => tracing::error!("The store produced a malformed event: {failure}"),
        }
        true
    }

    fn wants_progress(&self) -> bool {
        self.progress
    }

    fn wants_values(&self) -> bool {
        self.values
    }

    fn has_own_quota(&self) -> bool {
        true
    }
}

#[derive(Default)]
struct Partition {
    /// The node's id and the cost of each watch, by the client's id.
    watches: BTreeMap<u64, (u64, usize)>,
    covered: u64,
    /// The `revision`, `covered` and `upto` that were last sent.
    reported: (u64, u64, u64),
    /// The revision of its last seal; 0 without one.
    sealed: u64,
    /// Notified when the node's watches on it advance.
    deliveries: Option<watch::Receiver<RemoteWatches>>,
}

impl Partition {
    /// Whether the client waits for a position at the seal, to move its watches on.
    fn is_awaited(&self) -> bool {
        let (_, covered, upto) = self.reported;
        self.sealed > 0 && !self.watches.is_empty() && (upto < self.sealed || covered < self.covered)
    }
}

/// The watches of one connection. Dropping it ends them.
pub struct Watches<'a> {
    caller: &'a Caller,
    outbox: Arc<Outbox>,
    share: Share,
    partitions: Vec<Partition>,
    /// The version of the routes that was last sent.
    announced: u16,
}

impl<'a> Watches<'a> {
    pub fn new(caller: &'a Caller, outbox: Arc<Outbox>, share: Share) -> Watches<'a> {
        let mut watches = Watches { caller, outbox, share, partitions: Vec::new(), announced: 0 };
        watches.follow(&caller.target.routes());
        watches
    }

    fn follow(&mut self, routes: &Routes) {
        for number in self.partitions.len() as u16..=routes.partitions() {
            let deliveries = self.caller.target.link(number).map(|link| link.watches.subscribe());
            self.partitions.push(Partition { deliveries, ..Partition::default() });
        }
        routes.splits().iter().for_each(|split| self.partitions[usize::from(split.parent)].sealed = split.sealed);
    }

    /// Whether a split makes [`Watches::send`] too urgent to wait for the next heartbeat.
    pub fn is_urgent(&self) -> bool {
        self.caller.target.routes().version() > self.announced || self.partitions.iter().any(Partition::is_awaited)
    }

    /// Waits until a position for which the client waits may have advanced.
    pub async fn advanced(&mut self) {
        let awaited = self.partitions.iter_mut().filter(|partition| partition.is_awaited());
        let changes: Vec<_> = awaited.filter_map(|one| Some(one.deliveries.as_mut()?.changed().boxed())).collect();
        if changes.is_empty() {
            return std::future::pending().await;
        }
        drop(select_all(changes).await);
    }

    /// Starts watches, with or without values. A failure ends the connection; clients check rights and their own limit
    /// beforehand.
    pub fn add(&mut self, partition: u16, subscriptions: &[(Subscription, bool)]) -> Result<(), Failure> {
        if usize::from(partition) >= self.partitions.len() {
            return Err(Failure::invalid(format!("There is no partition {partition}.")));
        }
        subscriptions.iter().try_for_each(|(one, _)| self.admit(partition, one))?;
        let target = &self.caller.target;
        let watches = &mut self.partitions[usize::from(partition)].watches;
        let watch = |(one, values): &(Subscription, bool)| {
            let rights = self.caller.rights.clone();
            let outbox = self.outbox.clone();
            let sink = Sink { rights, outbox, partition, id: one.id, progress: one.progress, values: *values };
            Watch::new(one.from, one.exact, &one.key, Arc::new(sink))
        };
        match (target.link(partition), &target.reader) {
            // Under one lock, so that a transaction reaches all of them at once.
            (Some(link), _) => link.watches.send_modify(|remote| {
                let heard = link.heard.load(Ordering::Acquire);
                for wanted @ (one, _) in subscriptions {
                    let id = remote.watch(watch(wanted), one.from <= heard);
                    watches.insert(one.id, (id, one.cost()));
                }
            }),
            (None, Some(reader)) => {
                let ids = reader.watch_all(subscriptions.iter().map(watch).collect())?;
                watches.extend(subscriptions.iter().zip(ids).map(|((one, _), id)| (one.id, (id, one.cost()))));
            }
            (None, None) => return Err(Failure::invalid("There is no key-value store to watch.")),
        }
        Ok(())
    }

    fn admit(&mut self, partition: u16, one: &Subscription) -> Result<(), Failure> {
        let covered = &mut self.partitions[usize::from(partition)].covered;
        if one.id <= *covered || one.from == 0 {
            return Err(Failure::invalid("A watch needs a new id and a revision."));
        }
        *covered = one.id;
        check_prefix(&one.key)?;
        let allowed = self.caller.rights.check_watch(one.exact, &one.key);
        allowed.inspect_err(|failure| self.caller.trail.refused("watchKeys", Target::Key(&one.key), failure))?;
        self.share.try_take(one.cost()).then_some(()).ok_or_else(too_many_watches)
    }

    /// Whether the client watches anything in `partition`.
    pub fn any_in(&self, partition: u16) -> bool {
        self.partitions.get(usize::from(partition)).is_some_and(|one| !one.watches.is_empty())
    }

    /// Ends a watch, if it exists.
    pub fn remove(&mut self, partition: u16, id: u64) {
        let removed = self.partitions.get_mut(usize::from(partition)).and_then(|one| one.watches.remove(&id));
        if let Some((id, cost)) = removed {
            self.share.release(cost);
            self.end(partition, id);
        }
    }

    fn end(&self, partition: u16, id: u64) {
        match (self.caller.target.link(partition), &self.caller.target.reader) {
            (Some(link), _) => link.watches.send_modify(|remote| remote.unwatch(id)),
            (None, Some(reader)) => drop(reader.unwatch(id)),
            (None, None) => {}
        }
    }

    /// Sends new routes, the queued events, and the position of each partition that has advanced.
    pub fn send(&mut self, outbound: &mut Outbound) -> Result<(), Failure> {
        let changes = self.take();
        // Read after the events and sent before them, so that none is newer than the client's routes.
        let routes = self.caller.target.routes();
        if routes.version() > self.announced {
            self.announced = routes.version();
            self.follow(&routes);
            outbound.push(&Response::Routes(Routes::clone(&routes)))?;
        }
        changes.into_iter().try_for_each(|(number, changes)| push_in_pieces(outbound, number, changes))
    }

    fn take(&mut self) -> Vec<(u16, Changes)> {
        let target = &self.caller.target;
        let mut taken = Vec::new();
        for (number, partition) in (0..).zip(&mut self.partitions) {
            let covered = partition.covered;
            let take = |revision, upto| Changes { revision, covered, upto, events: self.outbox.take_events(number) };
            let changes = match (target.link(number), &target.reader) {
                (Some(link), _) => {
                    let remote = link.watches.borrow();
                    let heard = link.heard.load(Ordering::Acquire);
                    let delivered = partition.watches.values().filter_map(|(id, _)| Some(remote.position(*id)?.0));
                    take(heard, delivered.fold(heard, u64::min))
                }
                (None, Some(reader)) => reader.between_transactions(|revision| take(revision, revision)),
                (None, None) => take(target.applier.progress.borrow().index, 0),
            };
            let position = (changes.revision, changes.covered, changes.upto);
            if !changes.events.is_empty() || partition.reported != position {
                partition.reported = position;
                taken.push((number, changes));
            }
        }
        taken
    }
}

fn push_in_pieces(outbound: &mut Outbound, partition: u16, mut changes: Changes) -> Result<(), Failure> {
    let mut bytes = 0;
    for (watch, event) in mem::take(&mut changes.events) {
        if bytes > SEND_QUEUE_BYTES {
            outbound.push(&Response::Events(mem::take(&mut changes.events)))?;
            bytes = 0;
        }
        bytes += event.len();
        changes.events.push((watch, event));
    }
    outbound.push(&Response::Changes(partition, changes))
}

impl Drop for Watches<'_> {
    fn drop(&mut self) {
        for (number, partition) in (0..).zip(&self.partitions) {
            partition.watches.values().for_each(|(id, _)| self.end(number, *id));
        }
    }
}
