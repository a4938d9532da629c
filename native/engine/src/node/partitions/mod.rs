//! Runs a partitioned key-value store ([`quorate_session::partitions`]). Each is a named group on some of the servers.
//!
//! Every node is a client of all partitions, through their leaders: `writing`, `reading`, `scan`, `watching`,
//! `backups`. Only gets can go to its own replica instead (`replica_gets`).
//!
//! A node starts and deletes its local `replicas` to match the map. A partition's leader aligns its membership
//! with the map (`reconciler`). The cluster's leader updates the map (`rebalancer`) from server reports (`survey`) and
//! operator requests (`admin`).

pub mod admin;
pub mod backups;
pub mod calls;
mod failback;
pub mod reading;
mod rebalancer;
mod reconciler;
pub mod recovery;
mod replica_gets;
mod replicas;
mod resolver;
mod scan;
pub mod split;
pub mod state;
mod survey;
pub mod watching;
pub mod writing;

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_base::error::Failure;
use quorate_session::pending::Needs;
use tokio::runtime::Handle;

use crate::node::core::Core;
use crate::node::monitoring::state::problems::Problem;
use crate::node::partitions::state::links::{Link, Links};

/// Starts the tasks of a node's key-value store, which idle until it has partitions. They end with the node.
pub fn start(core: &Arc<Core>, handle: &Handle) {
    if !core.is_store() {
        return;
    }
    let core = core.clone();
    handle.spawn(async move {
        let mut released = core.shutdown.released.subscribe();
        tokio::select! {
            biased;
            _ = released.wait_for(|released| *released) => {}
            _ = std::panic::AssertUnwindSafe(run(&core, &core.applier.links)).catch_unwind() => {
                let failure = Failure::internal("The partition tasks ended unexpectedly; restart the node.");
                tracing::error!("{failure}");
                core.problems.set(Problem::Partitions, failure);
            }
        }
    });
}

async fn run(core: &Arc<Core>, links: &Links) {
    created(core, 1).await;
    let mut tasks = FuturesUnordered::new();
    tasks.extend([survey::run(core, links).boxed(), rebalancer::run(core, links).boxed()]);
    tasks.extend([writing::route(core).boxed(), resolver::run(core).boxed()]);
    tasks.push(split::run(core).boxed());
    tasks.push(writing::follow_cluster_version(core, links).boxed());
    tasks.extend([reading::reroute(core).boxed(), watching::follow_splits(core, links).boxed()]);
    for number in 1.. {
        tokio::select! {
            biased;
            link = created(core, number) => tasks.extend(serve(core, links, link)),
            _ = tasks.next() => return,
        }
    }
}

/// Waits until partition `number` exists.
async fn created(core: &Core, number: u16) -> &Link {
    let mut placed = core.applier.placed.subscribe();
    loop {
        if let Some(link) = core.link(number) {
            return link;
        }
        // `core` owns the sender.
        let _open = placed.changed().await;
    }
}

/// The tasks for one partition.
fn serve<'a>(core: &'a Arc<Core>, links: &'a Links, link: &'a Link) -> Vec<BoxFuture<'a, ()>> {
    let version = core.applier.progress.borrow().cluster_version;
    link.pending.reach(Needs::version(version));
    vec![
        calls::find_leader(core, link).boxed(),
        writing::run(core, link).boxed(),
        writing::renew_session(core, link).boxed(),
        watching::run(core, link).boxed(),
        replicas::run(core, links, link.number).boxed(),
        reconciler::run(core, links, link.number).boxed(),
    ]
}
