//! Abandons a split that would get a server killed for lack of memory. Limits and storage engines may differ, so every
//! server with a replica of the child or of the parent checks for itself.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_base::error::Failure;
use quorate_base::memory;
use quorate_session::partitions::ROOT_GROUP;
use quorate_session::partitions::map::{Control, Map};
use quorate_session::partitions::splits::{Phase, Plan, Step};
use quorate_store::kv::{self, KvReader};
use tokio::time::sleep;

use super::groups::{Group, span};
use super::plans;
use crate::node::core::Core;
use crate::node::partition_service;
use crate::node::partitions::calls;

/// About as many keys as arrive before a follower's next check has stopped the copy.
const FOLLOWER_MARGIN_KEYS: u64 = 250_000;

/// Protects this server unless it is the driver, which calls [`check`] itself. Runs until dropped.
pub async fn run(core: &Arc<Core>) {
    plans::follow(core, |plan, map| async move { protect(core, &map, &plan).await }).await;
}

/// Fails with `Invalid` unless this server has the memory to finish a split that moves `total_keys`. That includes
/// deleting them from the parent, since there is no way back by then.
pub fn check(core: &Core, plan: &Plan, total_keys: u64) -> Result<(), Failure> {
    check_with_margin(core, plan, total_keys, 0)
}

fn check_with_margin(core: &Core, plan: &Plan, total_keys: u64, margin_keys: u64) -> Result<(), Failure> {
    let usage = |number| match number {
        ROOT_GROUP => core.reader.as_ref().map(KvReader::usage),
        _ => partition_service::replica(core, number).ok()?.reader.as_ref().map(KvReader::usage),
    };
    let copy = usage(plan.child).map_or(0, |child| {
        let expected = total_keys.saturating_sub(child.keys).max(child.keys.min(margin_keys));
        kv::memory_for(child.storage, expected, 0)
    });
    let purge = usage(plan.parent).map_or(0, |parent| kv::memory_for(parent.storage, 0, total_keys));
    kv::check_memory(copy + purge).map_err(|lack| Failure::invalid(format!("On {}: {lack}", core.config.name)))
}

async fn protect(core: &Arc<Core>, map: &Map, plan: &Plan) {
    if plan.phase != Phase::Copying || memory::left_of_limit() == usize::MAX {
        return pending().await;
    }
    let is_driver = || partition_service::replica(core, plan.child).is_ok_and(|child| child.leads());
    // Counting the keys is a scan of the parent, so only a server that could run out of memory asks for it.
    while is_driver() || check(core, plan, u32::MAX.into()).is_ok() {
        sleep(core.partition_poll_interval()).await;
    }
    let parent = Group { core, number: plan.parent };
    let total_keys = AtomicU64::new(0);
    let count = async {
        total_keys.store(parent.measure(span(map.moved_by(&plan.key))).await.keys, Relaxed);
        check_or_abandon(parent, plan, total_keys.load(Relaxed)).await;
    };
    let watch = async {
        loop {
            if !is_driver() {
                check_or_abandon(parent, plan, total_keys.load(Relaxed)).await;
            }
            sleep(core.partition_poll_interval()).await;
        }
    };
    tokio::join!(count, watch);
}

/// Looks ahead to the last key: a follower that applies slowly may get much of the copy after the cutover.
async fn check_or_abandon(parent: Group<'_>, plan: &Plan, total_keys: u64) {
    let Err(lack) = check_with_margin(parent.core, plan, total_keys, FOLLOWER_MARGIN_KEYS) else { return };
    let abandoned = match parent.untrack(plan.id).await {
        Ok(true) => calls::control(parent.core, Control::Split(plan.id, Step::Abort(lack.message))).await.map(drop),
        sealed_or_failed => sealed_or_failed.map(drop),
    };
    if let Err(failure) = abandoned {
        tracing::debug!("Split {} could not be abandoned yet: {failure}", plan.id);
    }
}
