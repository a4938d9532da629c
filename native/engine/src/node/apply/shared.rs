//! What the applying thread shares with the other parts of its node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use quorate_base::cluster_version::BASELINE;
use quorate_base::runtime::delays::Pace;
use quorate_base::runtime::watch;
use quorate_raft::consensus::log::LogStore;
use quorate_raft::raft_types::{Entry, LogId, StoredMembership};
use quorate_raft::snapshot::OpenSnapshot;
use quorate_session::observer::Observer;
use quorate_session::pending::Pending;

use crate::node::apply::apply_queue::{ApplyQueue, Work};
use crate::node::apply::machine_code::{InitialState, MachineCode};
use crate::node::apply::placed::Placed;
use crate::node::backup::state::lineage::Lineage;
use crate::node::machine::state::marks::Marks;
use crate::node::machine::state::service::Service;
use crate::node::monitoring::state::problems::{Problem, Problems};
use crate::node::partitions::state::links::Links;
use crate::node::repair::state::divergence::Divergence;
use crate::node::writes::state::client_results::ClientResults;
use crate::node::writes::state::renewals::Renewals;
use crate::node::writes::state::result_cache::ResultCache;

/// How far this node has applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The next Raft log index to apply; everything below is applied.
    pub next_log_index: u64,
    /// The user-visible index.
    pub index: u64,
    /// The active version, see `node::membership::cluster_version`.
    pub cluster_version: u16,
    /// The effective version of the application's state machine.
    pub machine_version: u32,
    /// The log index of the last migration since the start.
    pub migrated_at: Option<u64>,
    /// Only a reducer is ever without it.
    pub initial_state: InitialState,
    /// This node's own low-water mark as the applied log knows it.
    pub own_low: u64,
    /// User-visible index of the newest snapshot.
    pub snapshot_index: u64,
    /// The last Raft entry in it; none before there is one.
    pub snapshot_log_id: Option<LogId>,
    /// Bytes of its file.
    pub snapshot_bytes: u64,
    /// Bytes of live data, if the machine knows them.
    pub data_bytes: Option<u64>,
}

impl Progress {
    /// Whether the entry that raises the cluster version to the baseline is applied.
    pub fn has_baseline(&self) -> bool {
        self.cluster_version >= BASELINE
    }

    /// Whether the state has neither a command nor a machine version yet.
    pub fn is_empty(&self) -> bool {
        self.index == 0 && self.machine_version == 0
    }

    /// Whether a machine with a version has the cluster's state. An initial state is in a snapshot by then, unless
    /// writing that has failed, so it no longer depends on code that may be replaced.
    pub fn has_started(&self) -> bool {
        !self.is_empty() && self.initial_state == InitialState::Present
    }
}

/// How far committed commands have been given their user-visible index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Numbered {
    /// The first Raft log index whose commands have none yet.
    pub next_log_index: u64,
    /// The index of the last command.
    pub index: u64,
}

/// What the applying thread shares with the node.
pub struct Shared {
    /// Work for the thread.
    pub queue: Arc<ApplyQueue>,
    /// The commands that wait for their answers.
    pub pending: Arc<Pending>,
    /// Gets the answers.
    pub observer: Arc<dyn Observer>,
    /// How far the machine was *given* entries; a hosted one may lag behind.
    pub progress: watch::Sender<Progress>,
    /// Unlike `progress`, this is updated before the machine sees the commands, so no host is ever ahead of it.
    pub numbered: Mutex<Numbered>,
    /// What is wrong, for the status.
    pub problems: Arc<Problems>,
    /// Where entries are read back from, when the queue kept only their range.
    pub log: Mutex<Option<LogStore>>,
    /// True while a starting core waits for a snapshot of entries that are missing in the log: nothing is handed over then.
    pub covering: AtomicBool,
    /// How long applying takes.
    pub pace: Pace,
    /// How far committed entries were handed over; `progress` follows.
    pub queued: Mutex<Queued>,
    /// Compares the state with the other members'.
    pub divergence: Divergence,
    /// The map of partitions, or the users of this one, as applied.
    pub placed: watch::Sender<Placed>,
    /// The routes and the links to the partitions, which follow the map.
    pub links: Links,
    /// Outcomes for a partition's users.
    pub kept: ResultCache,
    /// Registrations and outcomes of clients.
    pub clients: ClientResults,
    /// The clusters that the data has belonged to.
    pub lineage: Lineage,
    /// Unnumbered renewals, while this node leads.
    pub renewals: Renewals,
    /// Whether the state may still be used to answer requests.
    pub service: Service,
    /// From where on the state may be shown.
    pub marks: watch::Sender<Marks>,
    /// What the machine's code supports.
    pub code: MachineCode,
}

/// The end of what the applying thread was given.
#[derive(Clone, Default)]
pub struct Queued {
    /// The last entry.
    pub log_id: Option<LogId>,
    /// The membership at that entry.
    pub membership: Arc<StoredMembership>,
}

impl Shared {
    /// The last entry that the applying thread was given.
    pub fn last_queued(&self) -> Option<LogId> {
        self.queued.lock().log_id
    }

    /// The newest membership that this node knows to be committed.
    pub fn membership(&self) -> Arc<StoredMembership> {
        self.queued.lock().membership.clone()
    }

    /// [`Shared::last_queued`] and [`Shared::membership`] at one moment.
    pub fn queued_state(&self) -> (Option<LogId>, StoredMembership) {
        let queued = self.queued.lock();
        (queued.log_id, StoredMembership::clone(&queued.membership))
    }

    /// Continues after `log_id`, because the state is replaced or has been opened.
    pub fn reset_queued(&self, log_id: Option<LogId>, membership: StoredMembership) {
        *self.queued.lock() = Queued { log_id, membership: Arc::new(membership) };
    }

    /// Gives the applying thread committed entries, consecutive and ascending, without those that it already has.
    pub fn hand_over(&self, mut entries: Vec<Entry>) {
        let mut queued = self.queued.lock();
        entries.retain(|entry| Some(entry.log_id) > queued.log_id);
        let Some(last) = entries.last() else { return };
        queued.log_id = Some(last.log_id);
        for entry in &entries {
            if let EntryPayload::Membership(membership) = &entry.payload {
                queued.membership = Arc::new(StoredMembership::new(Some(entry.log_id), membership.clone()));
            }
        }
        drop(queued);
        self.queue.push_entries(entries);
    }

    /// Gives the applying thread the entries up to `committed`, if `log` has them in memory. openraft does so too, but some 50
    /// µs later, after its core has finished its turn and other tasks have run.
    pub fn hand_over_early(&self, log: &LogStore, committed: LogId) {
        if self.covering.load(Ordering::Acquire) {
            return;
        }
        let handed = self.last_queued();
        if let Some(entries) = log.recent(handed.map(|last| last.index), committed) {
            self.hand_over(entries);
        }
    }

    /// Gives the applying thread what `log` has committed, before the core starts. openraft would do the same, and does
    /// if a read fails here, but it reads 64 entries at once whatever their size.
    pub async fn hand_over_committed(&self, log: &mut LogStore) {
        let Ok(Some(committed)) = log.read_committed().await else { return };
        let mut next = self.last_queued().map_or(0, |last| last.index + 1);
        while next <= committed.index
            && let Ok(entries) = log.limited_get_log_entries(next, (next + 64).min(committed.index + 1)).await
            && let Some(last) = entries.last()
        {
            next = last.log_id.index + 1;
            self.hand_over(entries);
        }
    }

    /// Notes that the replay ends with what was handed over so far. An only voter has acknowledged entries that its log
    /// does not mark as committed yet, and commits all up to `last` again. Only the first call counts.
    pub fn end_replay(&self, me: u64, last: Option<LogId>) {
        let (queued, membership) = self.queued_state();
        let end = if membership.voter_ids().eq([me]) { queued.max(last) } else { queued };
        let end = end.map_or(0, |log_id| log_id.index + 1);
        if self.marks.send_if_modified(|marks| marks.replay_end.is_none() && marks.replay_end.replace(end).is_none()) {
            self.queue.push(Work::Mark);
        }
    }

    /// Takes this replica out of service until it is restarted. `cause` must name the remedy and hold no user data.
    pub fn stop_applying(&self, cause: &str) {
        self.service.stop(cause, |failure| self.problems.set(Problem::Stopped, failure.clone()));
    }

    /// Notes that `snapshot` is on disk, unless a newer one is.
    pub fn has_snapshot(&self, snapshot: &OpenSnapshot) {
        self.progress.send_modify(|progress| {
            // Several snapshots may have the same index, such as before and after a migration.
            if (snapshot.index, snapshot.meta.last_log_id) >= (progress.snapshot_index, progress.snapshot_log_id) {
                progress.snapshot_index = snapshot.index;
                progress.snapshot_log_id = snapshot.meta.last_log_id;
                progress.snapshot_bytes = snapshot.file.len;
            }
        });
    }
}
