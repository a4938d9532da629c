//! Shrinks the caches of running replicas as splits add partitions.

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::aligned;
use quorate_session::partitions::group_name;
use tokio::sync::oneshot;

use crate::node::core::Core;
use crate::node::monitoring::resources::limit_log_cache;

/// Runs until dropped.
pub async fn run(core: &Core) {
    loop {
        aligned::tick(core.call_timeout()).await;
        // One at a time, because a compaction needs disk space for a copy.
        for number in 1..=core.applier.links.created().len() as u16 {
            if let Err(failure) = shrink(core, number).await
                && failure.code != Code::Closed
            {
                tracing::warn!("Partition {number} keeps its larger cache until it is compacted: {failure}");
            }
        }
    }
}

async fn shrink(core: &Core, number: u16) -> Result<(), Failure> {
    let (Some(replica), shares) = (core.groups.get(&group_name(number)), core.memory_shares()) else { return Ok(()) };
    limit_log_cache(&replica, shares);
    // Do not copy keys that are about to be purged.
    let splitting = core.map().is_some_and(|map| map.splits.current.as_ref().is_some_and(|plan| plan.parent == number));
    let Some(store) = replica.reader.as_ref().filter(|store| store.shares() < shares && !splitting) else {
        return Ok(());
    };
    store.set_shares(shares);
    // Neither sled nor fjall can resize an open database. A compaction opens a new one without interrupting requests.
    let (done, compacted) = oneshot::channel();
    store.compact(Box::new(move |outcome| drop(done.send(outcome))));
    drop(replica);
    compacted.await.map_err(|_| Failure::closed())?
}
