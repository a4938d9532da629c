//! Watches of keys in partitions: the node asks each leader for the changes that its watches need.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::sleep;

use super::calls;
use crate::base::error::Failure;
use crate::kv::WatchSink;
use crate::kv::op::{check_key, check_prefix};
use crate::kv::remote_watch::{Changes, Wanted};
use crate::node::core::Core;
use crate::node::state::links::Link;
use crate::node::state::messages::decode;
use crate::node::tasks::partition_service::Request;
use crate::partitions::{EVERYWHERE, Routes};

/// A watch, for [`crate::node::Node::unwatch`]: its id in each partition.
#[derive(Debug)]
pub struct Watching(Vec<(u16, u64)>);

/// See [`crate::node::Node::watch`].
pub fn watch(core: &Core, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<Watching, Failure> {
    let own = core.reader.as_ref().ok_or_else(|| Failure::invalid("This node has no key-value store to watch."))?;
    core.check_layout()?;
    let owners = owners(core.links().map(|links| links.routes()).as_deref(), from, exact, key, sink.as_ref())?;
    // Only the node's own store can refuse, and it comes first.
    let begin = |owner| match core.link(owner) {
        None => Ok((owner, own.watch(from, exact, key, sink.clone())?)),
        Some(link) => Ok((owner, watch_remote(link, from, exact, key, sink.clone()))),
    };
    owners.into_iter().map(begin).collect::<Result<_, _>>().map(Watching)
}

/// The partitions that a watch covers. Fails with `Invalid`, `CrossPartition`.
pub fn owners(
    routes: Option<&Routes>,
    from: u64,
    exact: bool,
    key: &[u8],
    sink: &dyn WatchSink,
) -> Result<Vec<u16>, Failure> {
    (if exact { check_key(key) } else { check_prefix(key) })?;
    Ok(match routes {
        None => vec![EVERYWHERE],
        Some(routes) if exact => vec![routes.owner(key)],
        // Revisions of different partitions are not comparable.
        Some(routes) if from > 0 || sink.wants_progress() => vec![routes.of_prefix(key)?],
        Some(routes) => routes.owners(key),
    })
}

fn watch_remote(link: &Link, from: u64, exact: bool, key: &[u8], sink: Arc<dyn WatchSink>) -> u64 {
    let (now, mut id) = (link.heard.load(Ordering::Acquire), 0);
    // What is read after this must not be older than the watch.
    link.show(now);
    let from = if from == 0 { now + 1 } else { from };
    link.watches.send_modify(|watches| id = watches.watch(from, from <= now, exact, key, sink));
    id
}

/// Ends `watching`.
pub fn unwatch(core: &Core, watching: Watching) {
    for (owner, id) in watching.0 {
        match (core.link(owner), &core.reader) {
            (Some(link), _) => link.watches.send_modify(|watches| watches.unwatch(id)),
            (None, Some(own)) => drop(own.unwatch(id)),
            (None, None) => {}
        }
    }
}

/// Waits until a caller may see the partition at `revision`: as on a replica, watches that want progress have the
/// changes first.
pub async fn show(link: &Link, revision: u64) {
    link.show(revision);
    let (mut watches, newest) = (link.watches.subscribe(), link.watches.borrow().newest());
    drop(watches.wait_for(|watches| watches.has(revision, newest)).await);
}

/// Waits until one request covers all current watches. An earlier request would deliver a transaction to only some of
/// them.
pub async fn in_step(link: &Link) {
    let (mut covered, newest) = (link.covered.subscribe(), link.watches.borrow().newest());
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
    let request = Request::Changes(link.number, wanted);
    let changes: Changes = decode(&calls::call_leader(core, link, leader, request, core.call_timeout()).await?)?;
    link.show(changes.upto);
    let mut delivered = Ok(());
    link.watches.send_modify(|watches| delivered = watches.deliver(changes, covered));
    delivered
}
