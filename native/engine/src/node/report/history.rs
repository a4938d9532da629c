//! The history retained in this node's log, see [`crate::node::apply::history`].

use std::sync::Arc;

use crate::base::error::Failure;
use crate::consensus::log::LogStore;
use crate::node::apply::history::Source;
use crate::node::core::Core;
use crate::raft_types::Entry;
use crate::snapshot::{Older, SnapshotDir};

/// The log and the snapshots of a running node.
pub struct RetainedLog {
    log: LogStore,
    snapshots: SnapshotDir,
    ends: u64,
}

impl RetainedLog {
    /// What the node behind `core` has now. Fails with `Unavailable` while there is no log.
    pub fn of(core: &Arc<Core>) -> Result<RetainedLog, Failure> {
        let log = core.applier.log.lock().clone().ok_or_else(|| core.not_ready())?;
        // A machine in the host answers before the progress says that it has the entry. What was handed over is
        // committed.
        let handed = core.applier.handed.lock().0.map_or(0, |last| last.index + 1);
        let logged = log.extent().last.map_or(0, |last| last.index + 1);
        let ends = core.applier.progress.borrow().next_log_index.max(handed.min(logged));
        Ok(RetainedLog { log, snapshots: core.snapshots.directory(), ends })
    }
}

impl Source for RetainedLog {
    fn begins(&self) -> u64 {
        self.log.extent().purged.map_or(0, |purged| purged.index + 1)
    }

    fn ends(&self) -> u64 {
        self.ends
    }

    fn entries(&self, first: u64, end: u64) -> Result<Vec<Entry>, Failure> {
        self.log.read_now(first, end)
    }

    fn older(&self) -> Result<Vec<Older>, Failure> {
        self.snapshots.older()
    }
}
