//! A node's client state for partitions, whether or not it hosts their replicas.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::limits::PARTITIONS_MAX;
use quorate_base::runtime::watch;
use quorate_session::partitions::map::Map;
use quorate_session::partitions::{Layout, Routes};
use quorate_session::pending::{Fate, Pending};
use quorate_session::routed_watches::RoutedWatches;
use quorate_session::tickets::ticket_of;
use quorate_store::kv::remote_watch::RemoteWatches;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::node::backup::state::exports::Exports;
use crate::node::partitions::state::split_report::SplitReport;
use crate::node::writes::state::batch_limit::BatchLimit;

/// The client state for one partition.
#[derive(Default)]
pub struct Link {
    /// The number of the partition.
    pub number: u16,
    /// This node's commands for it. They keep their ids wherever the partition moves.
    pub pending: Pending,
    /// The server that leads it, as far as is known.
    pub leader: watch::Sender<Option<String>>,
    /// The newest revision that this node has heard of.
    pub heard: AtomicU64,
    /// The highest revision returned to a caller; keeps reads monotonic.
    pub read_floor: AtomicU64,
    /// The last of [`Links::catch_ups`] that `read_floor` reflects.
    pub caught_up: AtomicU64,
    /// When the barrier for `caught_up` last failed.
    pub catch_up_failed: Mutex<Option<Instant>>,
    /// Set while gets avoid this node's replica.
    pub replica_failure: Mutex<Option<ReplicaFailure>>,
    /// This node's watches.
    pub watches: watch::Sender<RemoteWatches>,
    /// The newest of them that the current request for changes covers.
    pub covered: watch::Sender<u64>,
    /// Counts the commands that wrote ephemeral keys.
    pub session_writes: watch::Sender<u64>,
}

/// A node's own replica has failed to answer a get in time.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaFailure {
    pub at: Instant,
    /// The revision that the replica had then.
    pub revision: u64,
}

impl Link {
    /// The fate of the command with this sequence number. This node never learns that of an abandoned command.
    pub fn fate(&self, sequence: u64) -> Fate {
        match self.pending.outcome(sequence, u64::MAX) {
            Fate::Discarded => Fate::Unknown,
            fate => fate,
        }
    }

    /// A caller is about to see the partition at `revision`.
    pub fn advance_read_floor(&self, revision: u64) {
        self.heard.fetch_max(revision, Ordering::AcqRel);
        self.read_floor.fetch_max(revision, Ordering::AcqRel);
    }

    /// Forgets `server` as the leader.
    pub fn doubt(&self, server: &str) {
        self.leader.send_if_modified(|leader| leader.take_if(|leader| leader == server).is_some());
    }
}

/// What a server says about one of its replicas.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// Its raft id; 0 if that is not known yet.
    pub id: u64,
    pub term: u64,
    /// It leads the group that the map names.
    pub leads: bool,
    /// It follows a leader and has nearly caught up.
    pub ready: bool,
    pub revision: u64,
    pub keys: u64,
    pub problem: Option<String>,
}

/// The last answer of a server.
#[derive(Clone, Debug)]
pub struct Heard {
    /// When it came, or when the server was first asked.
    pub at: Instant,
    /// By the number of the partition; `None` if it never answered.
    pub replicas: Option<BTreeMap<u16, Report>>,
    pub splits: SplitReport,
}

/// The replica on which a walk is open.
#[derive(Clone, Debug)]
pub struct OpenCursor {
    pub partition: u16,
    pub server: String,
    /// See [`quorate_raft::transport::ProcessInfo::run`]: after a restart the number of the walk may be another's.
    pub run: u64,
    pub walk: u64,
}

/// A cross-partition scan.
#[derive(Clone, Debug)]
pub struct Scan {
    pub present: Option<OpenCursor>,
    /// The keys that remain after `present`: `from..to`.
    pub rest: Option<(Bytes, Bytes)>,
    pub descending: bool,
    pub consistency: quorate_session::session::Consistency,
}

/// The additional state of a node with a partitioned store.
#[derive(Default)]
pub struct Links {
    /// The layout in this node's configuration.
    configured: Option<Layout>,
    routes: watch::Sender<Arc<Routes>>,
    /// One for each possible partition, so that references stay valid across splits.
    slots: OnceLock<Vec<Link>>,
    /// How many of them are in use.
    created: AtomicUsize,
    /// By the name of the server, this one included.
    pub heard: Mutex<BTreeMap<String, Heard>>,
    /// The other servers' zones, and when each was reported. Also kept while the store is undivided.
    pub zones: watch::Sender<BTreeMap<String, (Option<String>, Instant)>>,
    /// For the commands to all partitions.
    pub batch_limit: BatchLimit,
    /// What this server's split tasks report.
    pub splits: Mutex<SplitReport>,
    /// Why replicas that should run here do not.
    pub unstarted: Mutex<BTreeMap<u16, String>>,
    /// By the ticket of the request that began them.
    pub scans: Mutex<BTreeMap<u64, Scan>>,
    /// This node's own watches, also while the store is undivided. Locked before those of a link or the store.
    pub watches: watch::Sender<RoutedWatches>,
    /// Counts the demands that local reads catch up.
    pub catch_ups: AtomicU64,
    /// Snapshots being exported for backups.
    pub exports: Exports,
    /// Held while this server writes a backup, which takes as much disk as all the data.
    pub saving: tokio::sync::Mutex<()>,
}

impl Links {
    /// For a node that is configured with this layout.
    pub fn new(configured: Option<Layout>) -> Links {
        let links = Links { configured, ..Links::default() };
        if let Some(layout) = &links.configured {
            links.create(layout.partitions().into());
            links.routes.send_modify(|routes| *routes = Arc::new(Routes::of(layout)));
        }
        links
    }

    fn create(&self, count: usize) {
        let link = |number| Link { number, pending: Pending::with_tickets(ticket_of(number, 0)), ..Link::default() };
        let slots = self.slots.get_or_init(|| (1..=PARTITIONS_MAX as u16).map(link).collect());
        self.created.fetch_max(count.min(slots.len()), Ordering::AcqRel);
    }

    /// Adopts the partitions and routes of `map`, unless this node's configuration contradicts it.
    pub fn follow(&self, map: &Map) {
        if self.configured.as_ref() != map.configured() {
            return;
        }
        self.create(map.partitions.len());
        let new = map.splits.published.get(self.routes().splits().len()..).unwrap_or_default();
        for (split, child) in new.iter().filter_map(|split| Some((split, self.to(split.child)?))) {
            // A replica that is still importing must not serve local reads.
            child.advance_read_floor(split.opened);
        }
        if !new.is_empty() {
            let routes = Arc::new(map.routes());
            self.routes.send_modify(|known| *known = routes);
        }
    }

    /// The current routes.
    pub fn routes(&self) -> Arc<Routes> {
        self.routes.borrow().clone()
    }

    /// Follows the routes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Routes>> {
        self.routes.subscribe()
    }

    /// The links to the partitions that serve keys, by number.
    pub fn all(&self) -> &[Link] {
        let serving = usize::from(self.routes.borrow().partitions());
        &self.created()[..serving]
    }

    /// [`Links::all`], and the link to the child of an unpublished split.
    pub fn created(&self) -> &[Link] {
        self.slots.get().map_or(&[], |slots| &slots[..self.created.load(Ordering::Acquire)])
    }

    /// The link to partition `number`; `None` for the root group.
    pub fn to(&self, number: u16) -> Option<&Link> {
        self.created().get(usize::from(number).checked_sub(1)?)
    }
}
