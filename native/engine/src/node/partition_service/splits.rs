//! Answers the questions that planning and driving a split raise.

use std::sync::Arc;

use bytes::Bytes;
use openraft::ReadPolicy;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_base::runtime::durable::blocking;
use quorate_session::partitions::group_name;
use tokio::time::timeout;

use crate::node::core::Core;
use crate::node::partitions::state::split_report::SplitReport;
use crate::node::reads;

/// A linearizable read that bypasses the reading thread, where it would delay the application's reads.
pub async fn query(replica: &Arc<Core>, query: Bytes) -> Outcome {
    let passed = timeout(replica.call_timeout(), reads::barrier(replica, ReadPolicy::ReadIndex)).await;
    passed.map_err(|_| Failure::not_leader())??;
    let reader = replica.reader.clone().ok_or_else(Failure::not_leader)?;
    blocking(move || reader.read(&query).map(Bytes::from)).await
}

/// The shortest prefix that this server or one of its clients has open, and that a split at `key` would cut. Fails
/// with `Invalid` if this server cannot use partitions.
pub fn open_around(core: &Core, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    if !core.config.forward {
        return Err(Failure::invalid(format!(
            "Partitions have their leaders on different servers: restart {:?} without :forward? false.",
            core.config.name
        )));
    }
    Ok(core.progress_prefixes().into_iter().find(|prefix| key.starts_with(prefix) && key != prefix))
}

/// This server's report.
pub fn report(core: &Core) -> SplitReport {
    let bytes = |number| Some((number, core.groups.get(&group_name(number))?.reader.as_ref()?.usage().data_bytes));
    let bytes = core.all_links().filter_map(|link| bytes(link.number)).collect();
    SplitReport { bytes, ..core.applier.links.splits.lock().clone() }
}
