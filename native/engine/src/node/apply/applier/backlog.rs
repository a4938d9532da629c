//! Takes committed entries from the queue or the log, and applies them a few at a time.

use std::sync::atomic::Ordering;

use openraft::storage::RaftLogReader;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::BATCH_BYTES_MAX;
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::Entry;

use super::Applier;
use crate::node::apply::apply_queue::entry_bytes;
use crate::node::monitoring::state::problems::Problem;

/// Entries read back from the log at once.
const RANGE_ENTRIES: u64 = 256;
/// Entries in one call of the state machine, which holds all their effects in memory. Their size is no guide to that: a
/// command of a few bytes can delete thousands of keys.
const ROUND_ENTRIES: usize = 8;

impl Applier {
    pub(super) async fn apply_merged(&mut self, mut entries: Vec<Entry>) {
        let mut bytes: usize = entries.iter().map(entry_bytes).sum();
        while bytes < BATCH_BYTES_MAX
            && (entries.len() as u64) < RANGE_ENTRIES
            && let Some(more) = self.shared.queue.next_entries()
        {
            bytes += more.iter().map(entry_bytes).sum::<usize>();
            entries.extend(more);
        }
        self.taken = self.taken.max(entries.last().map(|entry| entry.log_id.index));
        self.apply(entries).await;
    }

    pub(super) async fn apply_range(&mut self, first: u64, last: u64) {
        // If the state was replaced, it may cover the first entries.
        let mut next = first.max(self.next_log_index());
        // If a snapshot is waiting, the log may be purged already.
        while next <= last && !self.shared.queue.is_closed() && !self.shared.queue.is_superseded() {
            let until = last.min(next + RANGE_ENTRIES - 1);
            let Some(entries) = self.read_range(next, until).await else { return };
            let Some(last_read) = entries.last() else { return };
            next = last_read.log_id.index + 1;
            if !self.apply(entries).await {
                return;
            }
        }
    }

    /// Reads committed entries from the log; `None` when the node closes or they are in the queue again, an empty list
    /// when a snapshot replaces them.
    async fn read_range(&mut self, first: u64, last: u64) -> Option<Vec<Entry>> {
        let _timing = self.shared.queue.busy.start();
        loop {
            if self.shared.queue.is_superseded() {
                return Some(Vec::new());
            }
            let log = self.shared.log.lock().clone();
            match read_log(log, first, last).await {
                Ok(entries) => {
                    self.shared.problems.clear(Problem::Machine);
                    return Some(entries);
                }
                Err(failure) if failure.code == Code::Corrupt && self.step_back() => return Some(Vec::new()),
                Err(failure) => self.bear("reading committed entries back from the log", &failure).await?,
            }
            // The log of a full disk may stay closed until the machine has given up its files.
            if self.revival.is_some() && self.machine.apply(&[], &[]).is_err() {
                self.persistently("writing applied commands", |this| this.machine.apply(&[], &[])).await?;
            }
        }
    }

    /// A reopened machine may lack entries that neither log nor snapshot has: other members committed them, and the
    /// disk failed before this node had stored them. This resets what was queued, so that the starting core gets
    /// it from the leader again. False when no core is starting.
    fn step_back(&mut self) -> bool {
        if !self.shared.covering.load(Ordering::Acquire) {
            return false;
        }
        self.shared.queue.forget_entries();
        self.taken = self.books.applied.log_id.map(|log_id| log_id.index);
        self.shared.reset_queued(self.books.applied.log_id, self.books.membership.clone());
        true
    }

    /// False as for [`Applier::apply_round`].
    async fn apply(&mut self, entries: Vec<Entry>) -> bool {
        self.backlog_time = None;
        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            if self.shared.queue.is_closed() || !self.apply_round(entries.by_ref().take(ROUND_ENTRIES)).await {
                return false;
            }
        }
        true
    }
}

/// Some of the entries `first..=last`, from the first on. Fails with `Unavailable` while there is no log, with
/// `Corrupt` when the first is not in it.
async fn read_log(log: Option<LogStore>, first: u64, last: u64) -> Result<Vec<Entry>, Failure> {
    let mut log = log.ok_or_else(log_is_away)?;
    let read = log.limited_get_log_entries(first, last + 1).await;
    let entries = read.map_err(|error| Failure::io("Reading the log", &error))?;
    match entries.first() {
        Some(entry) if entry.log_id.index == first => Ok(entries),
        _ => Err(Failure::new(Code::Corrupt, format!("The committed entry {first} is not in the log."))),
    }
}

/// Not `Closed`: the consensus core and its log are being restarted.
fn log_is_away() -> Failure {
    Failure::new(Code::Unavailable, "The log is being reopened.")
}
