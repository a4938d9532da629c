//! The queue of the applying thread. openraft's own worker must never wait for a machine (its queue would fill and the
//! consensus core would stand still), so adding work never blocks: beyond a limit, the queue only keeps the range of log
//! indexes, and the entries are read back from the log when their turn comes.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_base::error::Failure;
use quorate_base::limits::{APPLY_WINDOW_BYTES, APPLY_WINDOW_COMMANDS};
use quorate_base::machine::{Frozen, Tried, VersionChange};
use quorate_base::memory::{self, ENTRIES, Reservation};
use quorate_base::runtime::stopwatch::Stopwatch;
use quorate_raft::raft_types::{Entry, SnapshotMeta};
use quorate_raft::snapshot::OpenSnapshot;
use tokio::sync::{Notify, oneshot};

/// A consistent view and what goes into its snapshot's header.
pub struct FrozenState {
    /// Log position and membership.
    pub meta: SnapshotMeta,
    /// User-visible index.
    pub index: u64,
    /// The books, as notes.
    pub notes: Vec<(Vec<u8>, Vec<u8>)>,
    /// The machine's view.
    pub view: Box<dyn Frozen>,
}

/// Pauses applying until the state is replaced, or until the requester gives up.
pub struct Hold {
    /// Gets the next log index to apply.
    pub held: oneshot::Sender<u64>,
    /// The new state, which covers everything below that index.
    pub replacement: oneshot::Receiver<Replacement>,
}

/// A state that replaces the present one.
pub struct Replacement {
    /// The state.
    pub snapshot: OpenSnapshot,
    /// Notified when it is installed.
    pub installed: oneshot::Sender<()>,
}

/// One thing to do for the applying thread.
pub enum Work {
    /// Apply these committed entries.
    Entries(Vec<Entry>),
    /// Read the committed entries from the first to the last log index, both included, from the log and apply them.
    Range(u64, u64),
    /// Replace the state by this snapshot.
    Install(OpenSnapshot),
    /// Pause, then replace the state.
    Hold(Hold),
    /// Find out why the machine reported a failure.
    Check,
    /// Check whether the replay is over.
    Mark,
    /// Take a digest of the state as of now.
    Digest,
    /// Try to migrate the state as of now, without changing it.
    TryMigration(VersionChange, Tried),
    /// Freeze the state as of now.
    Freeze(oneshot::Sender<Result<FrozenState, Failure>>),
}

#[derive(Default)]
struct State {
    work: VecDeque<Work>,
    entries: usize,
    bytes: usize,
    closed: bool,
}

/// The queue between openraft's state-machine worker and the applying thread.
#[derive(Default)]
pub struct ApplyQueue {
    state: Mutex<State>,
    filled: Notify,
    /// Counts this replica among those that share the pool.
    _claim: Reservation<ENTRIES>,
    /// Times the thread's calls of the machine and the log. Not callbacks, which a JVM pause may block, and not the
    /// installation of a snapshot, which takes long on a healthy disk too.
    pub busy: Stopwatch,
}

/// Bytes that an entry keeps in memory.
pub fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        openraft::EntryPayload::Normal(batch) => batch.0.len(),
        _ => 0,
    }
}

impl ApplyQueue {
    /// Adds committed entries, consecutive and ascending; never blocks.
    pub fn push_entries(&self, entries: Vec<Entry>) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let (first, last) = (first.log_id.index, last.log_id.index);
        let bytes: usize = entries.iter().map(entry_bytes).sum();
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        let bytes_max = APPLY_WINDOW_BYTES.min(memory::fair_share(ENTRIES));
        let fits = state.entries + entries.len() <= APPLY_WINDOW_COMMANDS && state.bytes + bytes <= bytes_max;
        if fits || state.work.is_empty() {
            state.entries += entries.len();
            state.bytes += bytes;
            state.work.push_back(Work::Entries(entries));
        } else if let Some(Work::Range(_, end)) = state.work.back_mut() {
            *end = last;
        } else {
            state.work.push_back(Work::Range(first, last));
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Adds any other work; never blocks. A snapshot to install supersedes the entries before it. Once closed, work is dropped.
    pub fn push(&self, work: Work) {
        let mut state = self.state.lock();
        if state.closed {
            return;
        }
        if matches!(work, Work::Install(_)) {
            state.work.retain(|queued| matches!(queued, Work::Freeze(_) | Work::Install(_) | Work::Hold(_)));
            (state.entries, state.bytes) = (0, 0);
        }
        state.work.push_back(work);
        drop(state);
        self.filled.notify_one();
    }

    /// Puts work back at the front: a snapshot to install, then the committed entries from the first to the last log index.
    /// Does nothing if a snapshot is waiting, which replaces both.
    pub fn put_back(&self, snapshot: Option<OpenSnapshot>, range: Option<(u64, u64)>) {
        let mut state = self.state.lock();
        if state.closed || state.work.iter().any(|work| matches!(work, Work::Install(_))) {
            return;
        }
        range.into_iter().for_each(|(first, last)| state.work.push_front(Work::Range(first, last)));
        snapshot.into_iter().for_each(|snapshot| state.work.push_front(Work::Install(snapshot)));
        drop(state);
        self.filled.notify_one();
    }

    /// Drops the waiting entries.
    pub fn forget_entries(&self) {
        let mut state = self.state.lock();
        state.work.retain(|queued| matches!(queued, Work::Freeze(_) | Work::Install(_) | Work::Hold(_)));
        (state.entries, state.bytes) = (0, 0);
    }

    /// Answers the waiting requests for a view with `failure`.
    pub fn refuse_freezes(&self, failure: &Failure) {
        let mut state = self.state.lock();
        for work in std::mem::take(&mut state.work) {
            match work {
                // The requester may have given up.
                Work::Freeze(reply) => drop(reply.send(Err(failure.clone()))),
                other => state.work.push_back(other),
            }
        }
    }

    /// Waits for the next work; `None` once closed. Only one task may call this.
    pub async fn next(&self) -> Option<Work> {
        loop {
            {
                let mut state = self.state.lock();
                if state.closed {
                    return None;
                }
                if let Some(work) = state.work.pop_front() {
                    if let Work::Entries(entries) = &work {
                        state.entries -= entries.len();
                        state.bytes -= entries.iter().map(entry_bytes).sum::<usize>();
                    }
                    return Some(work);
                }
            }
            self.filled.notified().await;
        }
    }

    /// The next entries, if the next work is entries, to be applied together with the current ones.
    pub fn next_entries(&self) -> Option<Vec<Entry>> {
        let mut state = self.state.lock();
        if !matches!(state.work.front(), Some(Work::Entries(_))) || state.closed {
            return None;
        }
        let Some(Work::Entries(entries)) = state.work.pop_front() else { return None };
        state.entries -= entries.len();
        state.bytes -= entries.iter().map(entry_bytes).sum::<usize>();
        Some(entries)
    }

    /// The size of the waiting entries, as far as they are in memory.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// True when a snapshot is waiting, which replaces everything before it.
    pub fn is_superseded(&self) -> bool {
        self.state.lock().work.iter().any(|work| matches!(work, Work::Install(_)))
    }

    /// Ends [`ApplyQueue::next`] and drops what waits.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.work.clear();
        drop(state);
        self.filled.notify_one();
    }

    /// Waits until the queue is closed. Only for the task that calls [`ApplyQueue::next`].
    pub async fn closed(&self) {
        while !self.is_closed() {
            self.filled.notified().await;
        }
    }

    /// True once closed.
    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }
}
