//! Follows the plan that the map records.

use std::future::pending;
use std::sync::Arc;

use quorate_session::partitions::map::Map;
use quorate_session::partitions::splits::Plan;

use crate::node::core::Core;

/// Repeats `work` for the current plan, and drops it when that changes. Runs until dropped.
pub async fn follow<Work: Future<Output = ()>>(core: &Core, work: impl Fn(Plan, Arc<Map>) -> Work) {
    let mut placed = core.applier.placed.subscribe();
    let current = || core.map().and_then(|map| Some((map.splits.current.clone()?, map)));
    loop {
        let known = current();
        let superseded = async {
            let is_same = || current().as_ref().map(|(plan, _)| plan) == known.as_ref().map(|(plan, _)| plan);
            while is_same() && placed.changed().await.is_ok() {}
        };
        let working = async {
            let Some((plan, map)) = known.clone() else { return pending().await };
            work(plan, map).await;
        };
        tokio::select! {
            biased;
            () = superseded => {}
            () = working => {}
        }
    }
}
