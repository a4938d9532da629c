//! State shared by the store's threads and callers: the marks as of the last call, recent entries, the writer's
//! queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use quorate_base::datadir::WAY_OUT;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::LOG_QUEUE_OPERATIONS;
use quorate_base::runtime::disk::Disk;
use quorate_base::runtime::stopwatch::Stopwatch;
use quorate_base::runtime::worker::within;
use raft_proto::eraftpb;
use tokio::sync::{Notify, Semaphore, oneshot};

use super::marks::Marks;
use super::record;
use crate::raft_types::{Entry, LogId, TypeConfig, Vote};

/// A healthy follower is behind by fewer entries than this, so they may take the whole cache if they are large.
const REPLICATING_ENTRIES: usize = 256;
/// Older entries only spare a lagging follower some reads from the disk. They stay within this fraction of the cache.
const OLDER_ENTRIES_SHARE: usize = 4;

/// One operation for the writer to make durable.
pub(super) enum Operation {
    Append { records: Vec<eraftpb::Entry>, tail: LogId, done: IOFlushed<TypeConfig> },
    Truncate { after: Option<LogId> },
    Purge { upto: LogId },
    Release { disk: Arc<dyn Disk>, done: oneshot::Sender<Result<(), Failure>> },
    Vote { vote: Vote, done: oneshot::Sender<Result<(), Failure>> },
}

impl Operation {
    /// Approximate number of bytes that it adds to a batch.
    pub fn bytes(&self) -> usize {
        match self {
            Operation::Append { records, .. } => records.iter().map(|record| record.data.len() + 32).sum(),
            _ => 0,
        }
    }

    /// Sends the outcome to the caller.
    pub fn complete(self, outcome: &Result<(), Failure>) {
        match self {
            Operation::Append { done, .. } => done.io_completed(outcome.clone().map_err(Into::into)),
            // The caller may have stopped waiting.
            Operation::Vote { done, .. } | Operation::Release { done, .. } => drop(done.send(outcome.clone())),
            Operation::Truncate { .. } | Operation::Purge { .. } => {}
        }
    }
}

struct Cached {
    entry: Entry,
    bytes: usize,
    /// Number of the operation that appended it.
    operation: u64,
}

/// Which part of a range is in memory, and which must first be read from the files.
pub(super) struct Plan {
    /// Indexes to be read from the files: first, one past the last.
    pub cold: Option<(u64, u64)>,
    /// Entries from memory; empty when `cold` is set.
    pub hot: Vec<Entry>,
    /// Grows with every truncation and purge.
    pub epoch: u64,
}

/// See the module.
#[derive(Default)]
pub(super) struct State {
    pub marks: Marks,
    pub queue: VecDeque<Operation>,
    pub closing: bool,
    pub failure: Option<Failure>,
    /// True when the committed position is newer than what was written last.
    pub committed_is_new: bool,
    /// True while the writer sleeps until it is woken.
    pub asleep: bool,
    pub batches: u64,
    pub entries: u64,
    pub bytes: u64,
    epoch: u64,
    cache: VecDeque<Cached>,
    cache_bytes: usize,
    cache_bytes_max: usize,
    /// Number of operations queued and finished since open.
    queued: u64,
    finished: u64,
    /// Number of the newest truncation.
    truncated: u64,
}

impl State {
    /// Fails when the store is closed or has failed.
    pub fn usable(&self) -> Result<(), Failure> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None if self.closing => Err(Failure::closed()),
            None => Ok(()),
        }
    }

    /// Queues `operation`.
    pub fn push(&mut self, operation: Operation) {
        self.queued += 1;
        self.queue.push_back(operation);
    }

    /// Appends `entries`, which must follow the tail without a gap; they are readable immediately.
    pub fn append(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        self.check_sequence(&entries)?;
        let operation = self.queued + 1;
        for entry in entries {
            self.marks.append(entry.log_id.index, entry.log_id);
            let bytes = record::size(&entry);
            self.cache_bytes += bytes;
            self.cache.push_back(Cached { entry, bytes, operation });
        }
        Ok(())
    }

    fn check_sequence(&self, entries: &[Entry]) -> Result<(), Failure> {
        let mut follows = self.marks.tail.map(|tail| tail.index + 1);
        for index in entries.iter().map(|entry| entry.log_id.index) {
            match follows {
                Some(follows) if follows != index => {
                    return Err(Failure::internal(format!(
                        "Entry {index} was appended, but the next index is {follows}."
                    )));
                }
                _ => follows = Some(index + 1),
            }
        }
        Ok(())
    }

    /// Removes the entries after `after`.
    pub fn truncate(&mut self, after: Option<LogId>) {
        self.epoch += 1;
        self.truncated = self.queued + 1;
        self.marks.truncate(after);
        let tail = self.marks.tail.map(|tail| tail.index);
        while self.cache.back().is_some_and(|cached| Some(cached.entry.log_id.index) > tail) {
            self.cache_bytes -= self.cache.pop_back().map_or(0, |cached| cached.bytes);
        }
    }

    /// Removes the entries up to `upto`.
    pub fn purge(&mut self, upto: LogId) {
        self.epoch += 1;
        self.marks.purge(upto);
        while self.cache.front().is_some_and(|cached| cached.entry.log_id.index <= upto.index) {
            self.cache_bytes -= self.cache.pop_front().map_or(0, |cached| cached.bytes);
        }
    }

    pub fn limit_cache(&mut self, bytes: usize) {
        self.cache_bytes_max = bytes;
        self.finished(0);
    }

    /// Records that `operations` more are in the files: their entries may leave memory.
    pub fn finished(&mut self, operations: u64) {
        self.finished += operations;
        while self.cache_is_too_large() && self.cache.front().is_some_and(|cached| cached.operation <= self.finished) {
            self.cache_bytes -= self.cache.pop_front().map_or(0, |cached| cached.bytes);
        }
    }

    fn cache_is_too_large(&self) -> bool {
        let share = if self.cache.len() > REPLICATING_ENTRIES { OLDER_ENTRIES_SHARE } else { 1 };
        self.cache_bytes > self.cache_bytes_max / share
    }

    /// The newest committed position, if the files hold exactly that entry once `operations` more are written and the
    /// log ends at `tail`. Otherwise another entry at the same index could count as committed after a power cut.
    pub fn committed_by(&self, operations: u64, tail: Option<LogId>) -> Option<Option<LogId>> {
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let same = self.truncated <= self.finished + operations;
        (same && index(self.marks.committed) <= index(tail)).then_some(self.marks.committed)
    }

    /// How to read entries `first..end`: as many from `first` on as are in one place; from memory at most `bytes`,
    /// but at least one. Indexes outside the log are left out.
    pub fn plan(&self, first: u64, end: u64, bytes: usize) -> Plan {
        let held = self.marks.range();
        let (first, end) = (first.max(held.0), end.min(held.1));
        let hot_from = held.1 - self.cache.len() as u64;
        let mut plan = Plan { cold: None, hot: Vec::new(), epoch: self.epoch };
        if first >= end {
            return plan;
        }
        if first < hot_from {
            plan.cold = Some((first, end.min(hot_from)));
            return plan;
        }
        let mut taken = 0;
        for cached in self.cache.range((first - hot_from) as usize..(end - hot_from) as usize) {
            taken += cached.bytes;
            if taken > bytes && !plan.hot.is_empty() {
                break;
            }
            plan.hot.push(cached.entry.clone());
        }
        plan
    }

    /// Grows with every truncation and purge.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Drops all entries from the cache that may be dropped, so that reads use the files.
    #[cfg(test)]
    pub fn drop_cache(&mut self) {
        while self.cache.front().is_some_and(|cached| cached.operation <= self.finished) {
            self.cache_bytes -= self.cache.pop_front().map_or(0, |cached| cached.bytes);
        }
    }
}

/// The state, with its synchronisation.
pub(super) struct Shared {
    pub state: Mutex<State>,
    /// Wakes the writer.
    pub work: Notify,
    /// Free slots in the queue.
    pub room: Semaphore,
    /// Times the batch that is being written and synced.
    pub writing: Stopwatch,
}

impl Shared {
    pub fn new(marks: Marks, cache_bytes_max: usize) -> Shared {
        Shared {
            state: Mutex::new(State { marks, cache_bytes_max, ..State::default() }),
            work: Notify::new(),
            room: Semaphore::new(LOG_QUEUE_OPERATIONS),
            writing: Stopwatch::default(),
        }
    }

    /// Waits for a slot in the queue. Then `change` updates the state and creates the operation, which is queued in
    /// the same atomic step, so state and queue have the same order. Fails as [`State::usable`] and `change` do.
    pub async fn submit(&self, change: impl FnOnce(&mut State) -> Result<Operation, Failure>) -> Result<(), Failure> {
        let place = self.room.acquire().await.map_err(|_| Failure::closed())?;
        let mut state = self.state.lock();
        state.usable()?;
        let operation = change(&mut state)?;
        state.push(operation);
        place.forget();
        drop(state);
        self.work.notify_one();
        Ok(())
    }

    /// Waits for operations and takes about `bytes` of them, at least one. Returns none after `linger` when only the
    /// committed position must be written, and when the store is closing and the queue is empty.
    pub async fn take(&self, bytes: usize, linger: Duration) -> Vec<Operation> {
        loop {
            if let Some(operations) = self.take_queued(bytes) {
                return operations;
            }
            if within(linger, self.work.notified()).await.is_some() {
                continue;
            }
            {
                let mut state = self.state.lock();
                if !state.queue.is_empty() || state.closing {
                    continue;
                }
                if state.committed_is_new {
                    return Vec::new();
                }
                state.asleep = true;
            }
            self.work.notified().await;
            self.state.lock().asleep = false;
        }
    }

    /// The queued operations. `None` when the queue is empty; an empty list when the store is also closing.
    fn take_queued(&self, bytes: usize) -> Option<Vec<Operation>> {
        let mut state = self.state.lock();
        if state.queue.is_empty() && !state.closing {
            return None;
        }
        let (mut operations, mut taken) = (Vec::new(), 0);
        while taken < bytes
            && let Some(operation) = state.queue.pop_front()
        {
            taken += operation.bytes();
            operations.push(operation);
        }
        drop(state);
        self.room.add_permits(operations.len());
        Some(operations)
    }

    /// Every later operation fails with `failure`, unless an earlier failure is set.
    pub fn fail(&self, failure: &Failure) {
        let mut state = self.state.lock();
        if state.failure.is_none() {
            tracing::error!(target: "quorate::log", "{failure}");
            state.failure = Some(failure.clone());
        }
    }
}

/// A [`Code::Corrupt`] failure that says how to recover.
pub(super) fn corrupt(what: impl std::fmt::Display) -> Failure {
    Failure::new(
        Code::Corrupt,
        format!("{what} Acknowledged entries may be lost, so this node refuses to run. {WAY_OUT}"),
    )
}
