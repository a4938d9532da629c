//! Watches of keys in partitions: the node asks each leader for the changes that its watches need.

use std::cmp::max_by_key;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_base::error::Failure;
use quorate_session::routed_watches::{Standing, Subscriptions, WatchSource};
use quorate_store::kv::remote_watch::{Changes, Wanted};
use quorate_store::kv::{SealedRange, Watch, WatchSink};
use tokio::time::{sleep, timeout};

use super::calls;
use crate::node::core::Core;
use crate::node::partition_service::Request;
use crate::node::partitions::state::links::{Link, Links};
use crate::node::peers::messages::decode;

/// A watch, for [`crate::node::Node::unwatch`].
#[derive(Debug)]
pub struct Watching(pub(in crate::node) u64);

/// The node's own store, and its links.
struct Sources<'a>(&'a Core);

impl Subscriptions for Sources<'_> {
    fn start(&mut self, partition: u16, mut watch: Watch) -> Result<u64, Failure> {
        let Some(link) = self.0.link(partition) else {
            let own = self.0.reader.as_ref();
            let own = own.ok_or_else(|| Failure::invalid("This node has no key-value store to watch."))?;
            return own.watch(watch.from, watch.exact, &watch.key, watch.sink);
        };
        let now = link.heard.load(Ordering::Acquire).max(self.0.routes().valid_from(partition));
        let mut id = 0;
        // What is read after this must not be older than the watch.
        link.advance_read_floor(now);
        if watch.from == 0 {
            watch.from = now + 1;
        }
        let past = watch.from <= now;
        link.watches.send_modify(|watches| id = watches.watch(watch, past));
        Ok(id)
    }

    fn stop(&mut self, partition: u16, id: u64) {
        match (self.0.link(partition), &self.0.reader) {
            (Some(link), _) => link.watches.send_modify(|watches| watches.unwatch(id)),
            (None, Some(own)) => drop(own.unwatch(id)),
            (None, None) => {}
        }
    }

    fn position(&self, partition: u16, id: u64) -> Option<(u64, bool)> {
        match self.0.link(partition) {
            Some(link) => link.watches.borrow().position(id),
            None => self.0.reader.as_ref().map(|own| own.watch_position(id)),
        }
    }
}

impl WatchSource for Core {
    fn add(&self, watch: Watch) -> Result<u64, Failure> {
        self.check_layout()?;
        let watches = &self.applier.links.watches;
        let mut added = Ok(0);
        watches.send_modify(|watches| added = watches.add(&self.routes(), &mut Sources(self), watch));
        added
    }

    fn remove(&self, id: u64) {
        self.applier.links.watches.send_if_modified(|watches| watches.remove(&mut Sources(self), id));
    }

    fn standing(&self, watch: Option<u64>) -> Result<Standing, Failure> {
        let own = self.reader.as_ref().ok_or_else(|| Failure::invalid("This node has no key-value store to watch."))?;
        let cluster = self.cluster().ok_or_else(|| self.not_ready())?;
        let positions = self.applier.links.watches.borrow().positions(&Sources(self), watch);
        let seals_of = |number: u16| match self.link(number) {
            Some(link) => link.watches.borrow().seals().to_vec(),
            None => own.sealed_ranges(),
        };
        let seals = positions.keys().map(|number| (*number, seals_of(*number))).collect();
        let routes = self.routes();
        let newest_of = |number: u16| match self.link(number) {
            Some(link) => link.heard.load(Ordering::Acquire).max(routes.valid_from(number)),
            None => own.between_transactions(|revision| revision),
        };
        let newest = (0..=routes.partitions()).map(newest_of).collect();
        Ok(Standing { cluster, routes, newest, positions, seals })
    }
}

/// See [`crate::node::Node::watch`].
pub fn watch(core: &Core, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<Watching, Failure> {
    WatchSource::add(core, Watch::new(from, exact, key, sink)).map(Watching)
}

/// Ends `watching`.
pub fn unwatch(core: &Core, watching: Watching) {
    WatchSource::remove(core, watching.0);
}

/// Moves watches on after each split. Runs until dropped.
pub async fn follow_splits(core: &Core, links: &Links) {
    let mut routes = links.subscribe();
    let mut watches = links.watches.subscribe();
    loop {
        advance(core);
        tokio::select! {
            biased;
            _ = routes.changed() => {}
            _ = watches.changed() => {}
        }
    }
}

/// Only for the thread of [`run`], so that one request covers all watches that enter a partition together.
fn advance(core: &Core) {
    core.applier.links.watches.send_if_modified(|watches| watches.advance(&core.routes(), &mut Sources(core)));
}

/// Waits for the watches that want progress and still read the partition's parent.
async fn arrived(core: &Core, link: &Link) {
    let routes = core.routes();
    if routes.origin(link.number).is_some() {
        let mut watches = core.applier.links.watches.subscribe();
        drop(watches.wait_for(|watches| !watches.is_expected_in(&routes, link.number)).await);
    }
}

/// Waits until a caller may see the partition at `revision`: as on a replica, watches that want progress have the
/// changes first.
pub async fn advance_read_floor(core: &Core, link: &Link, revision: u64) {
    link.advance_read_floor(revision);
    arrived(core, link).await;
    let mut watches = link.watches.subscribe();
    let newest = link.watches.borrow().newest();
    drop(watches.wait_for(|watches| watches.has(revision, newest)).await);
}

/// Like [`advance_read_floor`], but returns false instead of waiting.
pub fn try_advance_read_floor(core: &Core, link: &Link, revision: u64) -> bool {
    link.advance_read_floor(revision);
    let routes = core.routes();
    if routes.origin(link.number).is_some() && core.applier.links.watches.borrow().is_expected_in(&routes, link.number)
    {
        return false;
    }
    let watches = link.watches.borrow();
    watches.has(revision, watches.newest())
}

/// Waits until one request covers all current watches. An earlier request would deliver a transaction to only some of
/// them.
pub async fn in_step(core: &Core, link: &Link) {
    arrived(core, link).await;
    let mut covered = link.covered.subscribe();
    let newest = link.watches.borrow().newest();
    drop(covered.wait_for(|covered| *covered >= newest).await);
}

/// Fetches changes while there are watches, until dropped.
pub async fn run(core: &Arc<Core>, link: &Link) {
    let mut watches = link.watches.subscribe();
    loop {
        let leader = calls::leader(link).await;
        let (wanted, covered) = {
            let watches = watches.borrow_and_update();
            (watches.wanted(), watches.newest())
        };
        link.covered.send_modify(|known| *known = covered);
        let Some(wanted) = wanted else {
            // The link outlives this task.
            let _open = watches.changed().await;
            continue;
        };
        if let Err(failure) = fetch(core, link, &leader, wanted, covered).await {
            tracing::debug!("Retrying the watch on partition {}: {failure}", link.number);
            sleep(calls::RETRY).await;
        }
        // A leader on this server answers without a pause.
        tokio::task::yield_now().await;
    }
}

async fn fetch(core: &Arc<Core>, link: &Link, leader: &str, wanted: Wanted, covered: u64) -> Result<(), Failure> {
    let request = Request::Changes(link.number, wanted.clone());
    let (mut changes, mut seals): (Changes, Vec<SealedRange>) =
        decode(&calls::call_leader(core, link, leader, request, core.call_timeout()).await?)?;
    if changes.from > wanted.from
        && let Some((older, known)) = ask_followers(core, link, leader, &wanted, changes.from).await
    {
        changes = older;
        // Either replica may be ahead.
        seals = max_by_key(known, seals, Vec::len);
    }
    link.advance_read_floor(changes.upto);
    let mut delivered = Ok(());
    link.watches.send_modify(|watches| delivered = watches.deliver(changes, &seals, covered));
    advance(core);
    delivered
}

/// The earliest `wanted` changes that a follower has, if they begin `before` the leader's. The history is in memory, so
/// a leader that has restarted has less of it. All watches of the partition wait for this, so it gives up soon.
async fn ask_followers(
    core: &Arc<Core>,
    link: &Link,
    leader: &str,
    wanted: &Wanted,
    before: u64,
) -> Option<(Changes, Vec<SealedRange>)> {
    let map = core.map()?;
    let partition = map.partition(link.number)?;
    let within = Duration::from_millis(core.config.election_timeout_ms / 2);
    let mut answers = FuturesUnordered::new();
    for server in partition.servers.iter().filter(|server| *server != leader) {
        let request = Request::PastChanges(link.number, partition.cluster, wanted.clone());
        answers.push(timeout(within, calls::call(core, server, request, within)));
    }
    // A child's replica that is still importing has revisions of its own, with an empty history.
    let opened = core.routes().origin(link.number).map_or(0, |split| split.opened);
    let mut best = None;
    let mut from = before;
    while from > wanted.from
        && let Some(answer) = answers.next().await
    {
        if let Ok(Ok(answer)) = answer
            && let Ok((changes, seals)) = decode::<(Changes, Vec<SealedRange>)>(&answer)
            && changes.from < from
            && changes.from.max(opened) <= changes.upto
        {
            from = changes.from;
            best = Some((changes, seals));
        }
    }
    best
}
